"""Keep GPUs from waiting for the transfers of a large model: choose the encoding, and limit the number of rounds.

A plan is made before any link or GPU is measured, and is the same everywhere. So these rules assume both speeds.
"""

from __future__ import annotations

from fedward_autoconfig.segmentation.geometry import Geometry
from fedward_autoconfig.spec.draft import Draft

ASSUMED_STEP_S = 0.2
"""The assumed seconds for a training step at full effort. It is an estimate, and was not measured on a GPU."""
ASSUMED_MBPS = 20
"""The assumed speed of a hospital's link in each direction, in Mbit/s."""
_LARGE_MODEL = 2_500_000
"""The number of parameters from which updates are quantised. Fewer take under four seconds to send in float32."""
_TRANSFER_SHARE = 0.1
"""Model transfers should take at most this share of the time that training steps take."""
FEWEST_ROUNDS = 60
"""Transfers never limit a job to fewer rounds than this, because the sites' models drift apart in long rounds."""
_EXACT_BYTES = 4
_ROUNDED_BYTES = {"int8": 1.02, "bf16": 2, "fp16": 2}


def weight_bytes(encoding: str) -> float:
    """Return the bytes that one changed weight takes in an encoding."""
    return _ROUNDED_BYTES.get(encoding, _EXACT_BYTES)


def transfer_seconds(nbytes: float) -> float:
    """Return the time in which a hospital's link is assumed to carry so many bytes."""
    return 8 * nbytes / (ASSUMED_MBPS * 1e6)


def choose_encoding(draft: Draft, geometry: Geometry) -> None:
    """Set `transport.encoding` to int8 for a large model. Every site that can run an automatic job supports that."""
    parameters = _large_model(draft, geometry)
    if not parameters:
        return
    size = f"an exact update has {_EXACT_BYTES * parameters / 1e6:.0f} MB"
    reason = f"{size}; rounding each round's change leaves a quarter of that, or half with secure aggregation"
    draft.choose("transport.encoding", "int8", reason)


def affordable_rounds(draft: Draft, geometry: Geometry, site_steps: float) -> int | None:
    """Return the largest number of rounds for which model transfers stay short compared with the training time.

    `site_steps` is the busiest site's number of steps over all rounds. The result is None if no such limit applies.
    It assumes int8, so that neither the encoding nor secure aggregation changes the training.
    """
    parameters = _large_model(draft, geometry)
    if not parameters:
        return None
    transfer_s = transfer_seconds(2 * weight_bytes("int8") * parameters)
    return max(FEWEST_ROUNDS, int(_TRANSFER_SHARE * site_steps * ASSUMED_STEP_S / transfer_s))


def _large_model(draft: Draft, geometry: Geometry) -> int | None:
    """Return the model's number of parameters if the job's transfers are worth reducing; otherwise None.

    They are if the model is large, all of its layers are trained, the effort is `full`, and the job has no noise.
    """
    sends_less = draft.only_evaluates or draft.get("model.trainable") is not None
    if draft.is_quick or draft.has_noise or sends_less or (geometry.parameters or 0) < _LARGE_MODEL:
        return None
    return geometry.parameters
