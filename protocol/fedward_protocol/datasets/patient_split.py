"""The seed and the expected size of a job's split."""

from __future__ import annotations


def seed_of_split(job_seed: int, split_seed: int | None) -> int:
    """Return the seed that draws a job's validation and test patients: `data.splitSeed`, or else the job's `seed`."""
    return job_seed if split_seed is None else split_seed


def estimate_training(size: int, held_out: float) -> int:
    """Estimate how many of `size` patients or cases are left for training if the share `held_out` is held out."""
    return max(1, round(size * (1 - held_out)))
