"""Read a case into memory: all channels and the labels on one grid, by default that of the first channel."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward_autoconfig.footprint import ScanSize
from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import IGNORE, MOST_LABELS, Case, Labels, Volume
from fedward_imaging.datasets.checking.drawn_slices import DrawnSlices, find_drawn_slices
from fedward_imaging.datasets.checking.incomplete import lacking_channels
from fedward_imaging.datasets.checking.label_maps import LabelMap, read_label_map
from fedward_imaging.datasets.checking.lesion_box import Lesion, largest_lesion
from fedward_imaging.datasets.checking.resampling import (
    can_resample,
    has_wrong_header,
    is_slightly_shifted,
    resample_channel,
    resample_labels,
)
from fedward_imaging.datasets.names import colour_index, plain_channel
from fedward_imaging.datasets.refusals import UnnamedLabelError
from fedward_imaging.io.alignment import align, restore_cropped
from fedward_imaging.io.grids import Affine, Grid
from fedward_imaging.io.image_file import LUMA, ImageFile, unreadable
from fedward_imaging.io.palettes import border_of
from fedward_imaging.io.reading import read_file, read_grid
from fedward_imaging.io.regridding import choose_grid_channel, reaches_beyond
from fedward_protocol.datasets.channels import is_ct
from fedward_protocol.findings import Code
from fedward_protocol.reasons import Reason, RefusedError

_MAX_SHARE_OF_BORDER = 0.9
_RESAMPLE = (
    'If their positions are right, add "resampleTo": "CHANNEL" to a dataset.json in the folder instead, '
    "with the channel on which the masks for training are drawn"
)


@dataclass(frozen=True, slots=True)
class Scan:
    """A case in memory, on the right-anterior-superior axes closest to its own. A 2D image has Z = 1.

    Attributes:
        image: float32 (channels, X, Y, Z).
        labels: uint16 (X, Y, Z).
        affine: voxel indices to millimetres, 4 × 4.
        legend: the values in `labels` by label. Where masks overlap, a value belongs to several labels.
        findings: the codes of the warnings about this case.
        is_turned: `Grid.is_turned` of the first channel's file.
        slices: the slices whose labels are known, if the dataset has undrawn slices. The others have the label
            `IGNORE`.
        lesion: the place of the lesion, if the case is read for a classifier of lesions and has one.
        has_position: whether the header contains the position of the voxels.
    """

    image: NDArray[np.float32]
    labels: NDArray[np.uint16]
    affine: Affine
    legend: Labels = field(default_factory=dict)
    findings: frozenset[Code] = frozenset()
    is_turned: bool = False
    slices: DrawnSlices | None = None
    lesion: Lesion | None = None
    has_position: bool = True


@dataclass(frozen=True, slots=True)
class Images:
    """All channels of a scan in memory, without labels.

    `grid` is the voxel grid of the channel that "resampleTo" in dataset.json names, or else of the first channel.
    """

    image: NDArray[np.float32]
    affine: Affine
    grid: Grid
    findings: frozenset[Code] = frozenset()

    @property
    def is_turned(self) -> bool:
        return self.grid.is_turned

    @property
    def has_position(self) -> bool:
        return self.grid.has_position


def read_case(table: CaseTable, case: Case, channels: Sequence[str]) -> Scan:
    """Read a case's images and labels. For a classifier of whole scans, the label map is empty.

    Raises:
        RefusedError: LABEL_MISSING, LABEL_CONVENTION, MODALITY_MISSING, CASE_UNREADABLE, AFFINE_MISMATCH.
    """
    if not table.has_masks:
        return read_lesion(case, channels) if case.lesion else _without_labels(read_images(case, channels))
    home = table.home_of(case)
    return with_images(read_label_map(case, home.labels, home.undrawn), case, channels)


def read_lesion(case: Case, channels: Sequence[str]) -> Scan:
    """Read the images and the mask of a case that has `lesion`, and find its largest lesion, if it has any.

    Raises:
        RefusedError: LABEL_CONVENTION, MODALITY_MISSING, CASE_UNREADABLE, AFFINE_MISMATCH.
    """
    assert case.lesion is not None
    if not (case.label or case.masks):
        scan = _without_labels(read_images(case, channels))
        return replace(scan, findings=scan.findings | {Code.LESION_ABSENT})
    label_map = read_label_map(case, case.lesion.labels)
    if unnamed := label_map.present.difference({0}, *case.lesion.labels.values()):
        cause = f"a mask contains the value {min(unnamed)}, which is not a declared label"
        raise UnnamedLabelError(cause, 'name every value under "labels" in dataset.json', unnamed)
    scan = with_images(label_map, case, channels)
    del label_map
    labels = scan.slices.filled(scan.labels) if scan.slices else scan.labels
    mask = np.zeros_like(labels, bool)
    for value in {value for name in case.lesion.names for value in scan.legend[name]}:
        mask |= labels == value
    lesion = largest_lesion(mask)
    findings = scan.findings - {Code.SEGMENTS_ABSENT}
    if lesion is None:
        findings |= {Code.LESION_ABSENT}
    elif lesion.has_others:
        findings |= {Code.SEVERAL_LESIONS}
    return replace(scan, legend={}, slices=None, findings=findings, lesion=lesion)


def _without_labels(images: Images) -> Scan:
    labels = np.zeros(images.image.shape[1:], np.uint16, order="F")
    return Scan(
        images.image,
        labels,
        images.affine,
        findings=images.findings,
        is_turned=images.is_turned,
        has_position=images.has_position,
    )


def size_of(case: Case, channels: Sequence[str]) -> ScanSize:
    """Return the size of a case by the header of the channel that gives its grid; one voxel if that cannot be read."""
    volume = case.images.get(_grid_channel(case, channels))
    grid = read_grid(volume.path) if volume and not case.fault else None
    if grid is None:
        return ScanSize((1, 1, 1), (1.0, 1.0, 1.0))
    if grid.is_picture:
        return ScanSize(grid.shape, (1.0, 1.0, 1.0))
    shape = grid.to_ras(np.broadcast_to(np.uint8(0), grid.shape)).shape
    return ScanSize(shape, tuple(np.linalg.norm(grid.ras_affine[:3, :3], axis=0).tolist()))


def read_images(case: Case, channels: Sequence[str]) -> Images:
    """Read a case's images exactly as training does.

    Raises:
        RefusedError: MODALITY_MISSING, CASE_UNREADABLE, AFFINE_MISMATCH.
    """
    if case.fault and case.fault[0] not in (Reason.LABEL_MISSING, Reason.LABEL_CONVENTION):
        raise RefusedError(*case.fault)
    findings: set[Code] = set()
    image, reference, _ = _read_channels(case, channels, findings)
    return Images(image, reference.affine, reference.grid, frozenset(findings))


def with_images(label_map: LabelMap, case: Case, channels: Sequence[str]) -> Scan:
    """Read a case's images, and place its labels on their grid."""
    findings = set(label_map.findings)
    image, reference, resampled_from = _read_channels(case, channels, findings)
    aligned = _aligned_labels(label_map.file, reference, case, findings)
    if resampled_from:
        drawn = ~np.isin(aligned, [0, *label_map.legend.get(IGNORE, ())])
        if any(reaches_beyond(drawn, reference.grid, grid) for grid in resampled_from):
            findings.add(Code.LABEL_OUTSIDE_CHANNEL)
    labels = np.asfortranarray(reference.grid.to_ras(aligned), np.uint16)
    if min(labels.strides) < 0 or not labels.flags.writeable:  # torch takes neither
        labels = labels.copy(order="F")
    if _has_label_for_background(labels, label_map.legend):
        findings.add(Code.LABEL_COVERS_MOST)
    scan = Scan(
        image,
        labels,
        reference.affine,
        label_map.legend,
        frozenset(findings),
        reference.grid.is_turned,
        has_position=reference.has_position,
    )
    has_undrawn_slices = case.skips_slices and labels.shape[2] > 1 and not case.is_blank
    return _ignoring_undrawn_slices(scan, label_map.present) if has_undrawn_slices else scan


def _aligned_labels(file: ImageFile, reference: ImageFile, case: Case, findings: set[Code]) -> NDArray[Any]:
    width, height, pages = file.grid.shape
    if file.is_raster and pages > 1 and reference.grid.shape == (width, height, 1):
        remedy = (
            'if each page shows one label, save each as a file of its own, and set "maskPath" in dataset.json to a '
            'pattern such as "masks/{label}/{case}.png"; if the pages are slices, export all slices of the scan too'
        )
        raise unreadable("the mask is a TIFF with several pages, but its scan is a 2D image", remedy)
    try:
        return align(file, reference, ("the mask", "its scan"), findings)[..., 0]
    except RefusedError as refused:
        is_misplaced = has_wrong_header(file.grid, case.image_files)
        restored = file if is_misplaced else restore_cropped(file, reference.grid)
        if restored is not file:
            return restored.values[..., 0]
        if not can_resample(file, reference):
            raise
        if not case.grid_channel:
            has_copied_header = np.allclose(file.grid.affine, reference.grid.affine)
            if is_misplaced or has_copied_header:
                raise  # resampling would trust a position that is probably wrong
            raise RefusedError(refused.reason, refused.cause, f"{refused.remedy}. {_RESAMPLE}") from None
    if is_misplaced:
        cause = "the mask has the shape of a channel but another position, so its header is probably wrong"
        remedy = "copy that channel's affine if they fit voxel by voxel, else resample the mask onto it"
        raise RefusedError(Reason.AFFINE_MISMATCH, cause, remedy)
    if case.skips_slices and not case.is_blank:  # on another grid, a slice would be drawn only in part
        cause = "a mask with undrawn slices cannot be resampled"
        remedy = 'give "resampleTo" the channel on which it was drawn'
        raise RefusedError(Reason.AFFINE_MISMATCH, cause, remedy)
    if reaches_beyond(file.values[..., 0], file.grid, reference.grid):
        findings.add(Code.LABEL_CUT_OFF)
    return resample_labels(file.values[..., 0], file.grid, reference.grid)


def _ignoring_undrawn_slices(scan: Scan, present: frozenset[int]) -> Scan:
    ignored = scan.legend.get(IGNORE, frozenset())
    is_unlabelled = np.isin(scan.labels, [0, *ignored])
    slices = find_drawn_slices(~is_unlabelled, np.linalg.norm(scan.affine[:3, :3], axis=0).tolist())
    taken = present.union(*scan.legend.values())
    value = min(ignored) if ignored else next(each for each in range(1, MOST_LABELS) if each not in taken)
    labels = scan.labels.copy(order="F")
    np.moveaxis(labels, slices.axis, 0)[~slices.is_known] = value
    return replace(scan, labels=labels, legend={**scan.legend, IGNORE: ignored | {value}}, slices=slices)


def _has_label_for_background(labels: NDArray[np.uint16], legend: Labels) -> bool:
    """Return whether one label covers most of a scan and nearly all of its border, as in an inverted mask."""
    counts = np.bincount(border_of(labels))
    value = int(counts.argmax())
    if not value or value in legend.get(IGNORE, ()) or counts[value] < _MAX_SHARE_OF_BORDER * counts.sum():
        return False
    return bool(2 * np.count_nonzero(labels == value) > labels.size)


def _read_channels(
    case: Case, channels: Sequence[str], findings: set[Code]
) -> tuple[NDArray[np.float32], ImageFile, list[Grid]]:
    """Read a case's channels into one array. A channel that the case is allowed to lack is filled with zeros.

    Returns:
        The array (channels, X, Y, Z), the file that defines its grid without that file's voxels, and the original
        grids of the channels that were resampled.
    """
    channels = [channel if channel in case.images else plain_channel(channel) for channel in channels]
    missing = lacking_channels(case, channels)
    if missing and not (case.may_lack_channels and len(missing) < len(channels)):
        raise _without(case, missing)
    first = _grid_channel(case, channels)
    path = case.images[first].path
    file = read_file(path)
    reference = replace(file, values=np.empty(0))
    shape = file.grid.to_ras(file.values).shape[:3]
    # X varies fastest, as in the files: reordering a large scan takes longer than reading it.
    image = np.moveaxis(np.empty((*shape, len(channels)), np.float32, order="F"), 3, 0)
    resampled_from = []
    for channel, target in zip(channels, image, strict=True):
        if channel in missing:
            target[...] = 0
            continue
        volume = case.images[channel]
        if volume.path != path:
            path = volume.path
            file = read_file(path)
        if file.segments:
            raise unreadable(f"{channel} is a segmentation", "give the scan that it was drawn on")
        with np.errstate(over="ignore"):
            values = _aligned_channel(file, reference, case, (channel, first), findings)
            if values is None:
                values = _channel(file, volume, channel, findings).astype(np.float32)
                _fill(values, channel, findings)  # interpolation would spread NaN
                values = resample_channel(values, file.grid, reference.grid, channel, findings)
                resampled_from.append(file.grid)
            target[...] = reference.grid.to_ras(values)
            del values  # before the next file is read
        if file.values.dtype.kind == "f":
            _fill(target, channel, findings)
    if not image.any():
        raise unreadable("all images of a case are empty", "export them again")
    return image, reference, resampled_from


def _grid_channel(case: Case, channels: Sequence[str]) -> str:
    """Return the channel whose grid the case is read on: that of "resampleTo" if it is among `channels`.

    Otherwise it is the first of `channels` that the case has, or "" if it has none.
    """
    names = (channel if channel in case.images else plain_channel(channel) for channel in channels)
    present = [name for name in names if name in case.images]
    return choose_grid_channel(present, case.grid_channel)


def _aligned_channel(
    file: ImageFile, reference: ImageFile, case: Case, names: tuple[str, str], findings: set[Code]
) -> NDArray[Any] | None:
    """Return a channel's voxels on the axes of `reference`, or None if "resampleTo" requires resampling them.

    `names` has the channel names of `file` and of `reference`.
    """
    name, _ = names
    try:
        aligned = replace(file, values=align(file, reference, names, findings))
    except RefusedError as refused:
        if not can_resample(file, reference):
            raise
        if not case.grid_channel:
            raise RefusedError(refused.reason, refused.cause, f"{refused.remedy}. {_RESAMPLE}") from None
        return None
    if case.grid_channel and can_resample(file, reference) and is_slightly_shifted(file.grid, reference.grid):
        return None
    return _channel(aligned, case.images[name], name, findings)


def _without(case: Case, missing: Sequence[str]) -> RefusedError:
    cause = f"a case has no {', '.join(missing)}"
    if case.has_short_list:
        cause = "a case lists fewer images than there are channels"
        remedy = "list a path for each, also for a missing file"
        return RefusedError(Reason.MODALITY_MISSING, cause, remedy)
    if not case.unread_images:
        return RefusedError(Reason.MODALITY_MISSING, cause, "add or rename the file")
    remedy = "if it is the missing scan, name it like the other files, and otherwise move it out of the folder"
    return RefusedError(Reason.MODALITY_MISSING, f"{cause}, but it has an image file that is not read", remedy)


def _channel(file: ImageFile, volume: Volume, name: str, findings: set[Code]) -> NDArray[Any]:
    values = file.values
    count = values.shape[3]
    expected = 1 if volume.channel is None else volume.channels
    colour = colour_index(name)
    is_grey_picture = file.is_raster and count == 1
    if colour is not None and (file.is_colour or is_grey_picture):
        return values[..., colour if file.is_colour else 0]
    if file.is_colour and expected == 1:
        if (values == values[..., :1]).all():
            return values[..., 0]
        findings.add(Code.COLOUR_DROPPED)
        return np.asarray(values @ LUMA)
    if expected is not None and count > expected:
        remedy = f"save each time point as a file; if they are channels, keep only {expected} or name them all"
        raise unreadable(f"{name} has {count} volumes instead of {expected}", remedy)
    if (volume.channel or 0) >= count:
        raise RefusedError(Reason.MODALITY_MISSING, f"an image has {count} channels, too few to hold {name}")
    return values[..., volume.channel or 0]


def _fill(values: NDArray[np.float32], name: str, findings: set[Code]) -> None:
    """Replace NaN by the background, which is 0 except in CT, and infinity by the extreme values."""
    if np.isfinite([values.min(), values.max()]).all():
        return
    is_finite = np.isfinite(values)
    if not is_finite.any():
        raise unreadable(f"all {values.size} voxels of {name} are NaN or infinite", "export it again")
    lowest = float(values.min(where=is_finite, initial=np.inf))
    highest = float(values.max(where=is_finite, initial=-np.inf))
    np.nan_to_num(values, copy=False, nan=lowest if is_ct(name) else 0, neginf=lowest, posinf=highest)
    findings.add(Code.VALUES_FILLED)
