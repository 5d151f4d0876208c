"""The tumour regions of the BraTS challenge, and whether a job's scores follow its conventions."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

NAMES = {"wt": "whole tumour", "tc": "tumour core", "et": "enhancing tumour"}
LABELS = NAMES | {"et_present": "enhancing tumour, where present"}
"""The readable name for each suffix of a BraTS score, such as the wt of dice_wt."""


def is_brats(regions: Iterable[str]) -> bool:
    """Return whether a job's regions are those of BraTS, whether it lists them or leaves them out.

    A region that is neither in the truth nor in the prediction then has a Dice of 1. In other jobs it has no score.
    """
    return set(regions) == set(NAMES)


def spelt_out(regions: Sequence[str]) -> list[str]:
    """Return the region names to show to people, with BraTS abbreviations such as "wt" written out."""
    return [NAMES[region] for region in regions] if is_brats(regions) else list(regions)
