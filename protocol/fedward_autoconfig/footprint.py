"""Estimate the main memory, disk space and time that one scan takes.

Trainers apply this to the headers of their scans, and `fedward plan` to the sites' statistics. The factors follow the
arrays that are held at once; `python -m bench large_scans` compares them with a measurement.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

from fedward_protocol.plan import Network, Plan

TRAINER_BYTES = 600 * 2**20
"""The memory of a trainer and its program before the first scan is read, without the network."""
MOST_VOXELS_AT_ONCE = 2**20
"""A scan with more voxels than this is preprocessed block by block, to limit memory."""
CACHE_SHARE = 0.5
"""The share of a trainer's volume that preprocessed scans may take. The rest is for models and checkpoints."""
PREPARATION_SHARE = 0.6
"""The share of a pod's free memory for scans that are preprocessed before training. The cache may take a quarter."""

_MAX_EXACT_FEATURE_BYTES = 128 << 20
"""A site keeps features up to this size in single precision, in which its scores have the digits of a prediction."""
_FILE_SYSTEM = 1.1
"""A volume must be this much larger than its files."""
_IMAGE = 4
"""The bytes for each voxel of one channel."""
_TILED_IMAGE = 2
"""The same in the tiles of the cache. Labels add next to nothing there, and tiles of air take no space."""
_MAX_UNTILED_VOXELS = 128**3
_MAX_UNTILED_VOXELS_FOR_SLICES = 256**3
_BESIDE_IMAGE = 5
"""The bytes for each voxel besides the image: first raw values and labels, later masks such as the foreground."""
_MEASURING = 7
"""The bytes for each voxel that masks and connected components take while a scan's statistics are computed."""
_AT_ONCE = 70
"""The bytes for each voxel that MONAI's transforms take, which resample in double precision."""
_SCORING = 20
"""The bytes for each voxel that a region's masks and a distance transform take, if the prediction is scattered."""
_RESIZING = 5
"""The pixels that resizing writes for each output pixel: itself, and four of an intermediate image of double size."""
_READING_S = 100e-9
_WRITING_S = 70e-9
"""The seconds on one slow core to write a voxel of a preprocessed scan.

`_READING_S` is for a voxel of a compressed file.
"""


@dataclass(frozen=True, slots=True)
class ScanSize:
    """The voxels of a scan along its two or three RAS axes, and the millimetres between them."""

    shape: tuple[int, ...]
    spacing: tuple[float, ...]

    @property
    def voxels(self) -> int:
        return math.prod(self.shape)


@dataclass(frozen=True, slots=True)
class Footprint:
    """The memory, disk space and CPU time that one case takes.

    Attributes:
        preparing: The bytes of memory while the case is read and preprocessed.
        scoring: The bytes of memory while the case is scored.
        disk: The bytes of the preprocessed case in the cache.
        cpu_s: The seconds to read and preprocess the case.
    """

    preparing: int
    scoring: int = 0
    disk: int = 0
    cpu_s: float = 0.0

    @property
    def memory(self) -> int:
        """The peak memory for the case, in bytes."""
        return max(self.preparing, self.scoring)


def volume_gib(cached_bytes: float) -> int:
    """Return the size in GiB of a trainer's volume whose cache holds so many bytes of preprocessed scans."""
    return math.ceil(_FILE_SYSTEM * cached_bytes / CACHE_SHARE / 2**30)


def checking_bytes(scan: ScanSize, channels: int) -> int:
    """Return the bytes of memory needed to read a scan and compute its statistics."""
    return scan.voxels * (_IMAGE * channels + _BESIDE_IMAGE + _MEASURING)


def scoring_bytes(voxels: int) -> int:
    """Return the memory for comparing the prediction for a scan with its labels."""
    return _SCORING * voxels


def classification_footprint(scan: ScanSize, plan: Plan) -> Footprint:
    """Return the memory and time for turning a scan into a classifier's 2D images. Disk space is not estimated."""
    channels = len(plan.data.modalities)
    return Footprint(scan.voxels * (_IMAGE * channels + _BESIDE_IMAGE), cpu_s=channels * _READING_S * scan.voxels)


def segmentation_footprint(scan: ScanSize, plan: Plan, nonzero_fraction: float = 1.0) -> Footprint:
    """Estimate the memory, disk space and CPU time that one case of a segmentation job takes.

    `nonzero_fraction` is the share of the scan that is left after its border of zeros is cropped.
    """
    channels = len(plan.data.modalities)
    resampled = round(nonzero_fraction * resampled_voxels(scan, plan))
    kept = math.prod(shape) if (shape := plan.training.resized_shape) else resampled
    prepared_voxel = _IMAGE * channels + 1
    written = resampled + (_RESIZING * kept if plan.training.resize else 0)
    held = scan.voxels * (_IMAGE * channels + _BESIDE_IMAGE) + written * prepared_voxel
    tiles = kept * _TILED_IMAGE * channels if is_tiled(kept, plan) else 0
    return Footprint(
        preparing=held + tiles + _AT_ONCE * min(max(scan.voxels, resampled), MOST_VOXELS_AT_ONCE),
        scoring=scoring_bytes(scan.voxels),
        disk=tiles or kept * prepared_voxel,
        cpu_s=channels * (_READING_S * scan.voxels + _WRITING_S * written),
    )


def is_tiled(voxels: int, plan: Plan) -> bool:
    """Return whether a preprocessed scan is cached in tiles. 2D images and small volumes crop faster without them."""
    patch = plan.training.patch
    most = _MAX_UNTILED_VOXELS_FOR_SLICES if 1 in patch else _MAX_UNTILED_VOXELS
    return len(patch) == 3 and voxels > most


def target_spacing(plan: Plan) -> list[float | None]:
    """Return the spacing of preprocessed scans along three axes; None where a scan keeps its own."""
    spacing: list[float | None] = [*(plan.training.spacing or ()), None, None, None][:3]
    across = (plan.model.network or Network()).slice_axis(len(plan.training.patch))
    if across is not None:
        spacing[across] = None  # interpolated slices would only be blurred
    return spacing


def resampled_voxels(scan: ScanSize, plan: Plan) -> int:
    """Return about how many voxels a scan has at the plan's spacing."""
    return math.prod(resampled_shape(scan, plan))


def resampled_shape(scan: ScanSize, plan: Plan) -> tuple[int, ...]:
    """Return about the shape that a scan has at the plan's spacing."""
    axes = zip(scan.shape, scan.spacing, target_spacing(plan), strict=False)
    return tuple(max(1, round(length * own / (target or own))) for length, own, target in axes)


def halves_features(cases: int, features: int, *, is_private: bool) -> bool:
    """Return whether a trainer holds the `features` of each of its `cases` for a linear head in half precision."""
    if is_private:
        # One patient more must not change what all others contribute.
        return False
    return 4 * cases * features > _MAX_EXACT_FEATURE_BYTES
