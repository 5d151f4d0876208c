"""Select the slices of a series that form one volume, or give the reason why there is none."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace

import numpy as np

from fedward_imaging.dicom.dimensions import DIMENSIONS, Parts, by_position
from fedward_imaging.dicom.errors import DicomError, parsing
from fedward_imaging.dicom.geometry import Layout, lay_out, lay_out_radiograph
from fedward_imaging.dicom.series import Series, Slice, stored_values
from fedward_imaging.io.grids import Grid

SELECTORS = tuple(DIMENSIONS)

_PLURALS = {"bValue": "b-values", "echo": "echoes", "timePoint": "time points"}


@dataclass(frozen=True, slots=True)
class Stack:
    """The slices of one volume in ascending position, or one radiograph; `notes` lists what was corrected."""

    series: Series
    slices: tuple[Slice, ...]
    layout: Layout
    notes: tuple[str, ...]

    @property
    def grid(self) -> Grid:
        """The grid of the volume."""
        return self.layout.grid


def select_stack(series: Series, select: Mapping[str, str | float] | None = None) -> Stack:
    """Find the one volume of a series. Pixels are read only to confirm that two files are copies.

    Args:
        series: of any kind.
        select: values by the names in `SELECTORS`. Echoes, acquisitions and time points count from 1; -1 is the last.

    Raises:
        DicomError: there is no volume, more than one, or an incomplete one.
    """
    select = select or {}
    if unknown := sorted(set(select) - set(SELECTORS)):
        raise DicomError(f"images cannot be selected by {unknown[0]}; use {', '.join(SELECTORS)}")
    slices, notes = _candidates(series)
    if series.is_radiograph:
        if len(slices) > 1:
            raise DicomError("different radiographs have the same UID; export them with distinct UIDs")
        layout = lay_out_radiograph(slices[0].frame, _size(slices[0]))
        return Stack(series, tuple(slices), layout, layout.notes)

    for name, split in DIMENSIONS.items():
        if name in select:
            slices = _choose(name, split(slices), select[name])
        elif not _is_time(name, slices) and len(parts := split(slices)) > 1:
            raise DicomError(
                f"the series has {len(parts)} {_PLURALS.get(name, name + 's')}; "
                f"select one in the rules with {name}: {_listed(parts)}"
            )
        if name == "orientation":
            _check_one_stack(slices)
    slices = [only for (only,) in by_position(slices)]
    is_rescaled = any((each.frame.slope, each.frame.intercept) != (1, 0) for each in slices)
    if is_rescaled and len({each.frame.has_rescale for each in slices}) > 1:
        raise DicomError("some slices lack the rescale values that the others have; export the series again")
    layout = lay_out([each.frame for each in slices], _size(slices[0]))
    if series.info.modality == "CT" and not slices[0].frame.has_rescale:
        notes += ("the CT has no rescale values, so it may not be in Hounsfield units",)
    return Stack(series, tuple(slices), layout, notes + layout.notes)


def choices(series: Series) -> dict[str, list[str | float]]:
    """Return the selectors that a series needs, and their values."""
    found: dict[str, list[str | float]] = {}
    if series.is_radiograph:
        return found
    with suppress(DicomError):
        slices, _ = _candidates(series)
        for name, split in DIMENSIONS.items():
            if not _is_time(name, slices) and len(parts := split(slices)) > 1:
                found[name] = list(parts)
                slices = max(parts.values(), key=len)
    return found


def _is_time(name: str, slices: list[Slice]) -> bool:
    """Return whether a dimension can be left to timePoint: acquisitions that repeat the same positions."""
    if name != "acquisition":
        return False
    counts = {len(group) for group in by_position(slices)}
    return len(counts) == 1 and counts != {1}


def _choose(name: str, parts: Parts, wanted: str | float) -> list[Slice]:
    try:
        wanted = float(wanted)
    except ValueError:
        wanted = str(wanted).lower()
    if wanted == -1:
        wanted = max((value for value in parts if not isinstance(value, str)), default=-1)
    if wanted not in parts:
        shown = str(wanted).removesuffix(".0")
        raise DicomError(f"the series has no {name} {shown}, only {_listed(parts)}; correct the rules")
    return parts[wanted]


def _listed(parts: Parts) -> str:
    values = list(map(str, parts))
    return ", ".join(values if len(values) <= 8 else [*values[:3], "...", values[-1]])


def _candidates(series: Series) -> tuple[list[Slice], tuple[str, ...]]:
    """Return the slices without scouts, screenshots and copies, and notes."""
    _check_files(series)
    everything = [Slice(header, frame) for header in series.headers for frame in header.frames]
    slices = [each for each in everything if each.header.format.is_grey]
    if not slices:
        raise DicomError("the images are in colour, like screenshots; only grey CT, MR, PET and radiographs are read")
    if series.is_radiograph:
        return slices, ()
    slices = [each for each in slices if each.frame.is_cross_section]
    if not slices:
        raise DicomError("the images have no position in the patient, like screenshots; export the original series")
    kinds = {_kind(each) for each in slices}
    if any(not each.frame.has_position and _kind(each) in kinds for each in everything):
        raise DicomError("a slice has no position or orientation; export the series again")
    if any(len(each.header.frames) != each.header.format.frames for each in slices):
        raise DicomError("a multi-frame file lacks the position of each frame; export the series as single slices")
    slices = _without_strays(slices)
    left_out = len(everything) - len(slices)
    notes = (f"scouts or other images outside the stack were left out: {left_out}",) if left_out else ()
    return _without_copies(slices), notes


def _check_files(series: Series) -> None:
    if series.info.kind != "image":
        raise DicomError("the series has no images; use the series of the scan")
    if series.is_scout:
        raise DicomError("the series is a scout; use the series of the scan")
    for header in series.headers:
        if header.damage:
            raise DicomError(header.damage)
        if header.is_mosaic:
            raise DicomError("each image is a mosaic of slices; export single slices, or convert it with dcm2niix")
    if len({header.info.patient_id for header in series.headers}) > 1:
        raise DicomError("images of several patients have the same series UID; export them with distinct UIDs")


def _size(each: Slice) -> tuple[int, int]:
    return each.header.format.columns, each.header.format.rows


def _kind(each: Slice) -> tuple[object, ...]:
    return each.header.sop_class, each.frame.image_type, _size(each)


def _are_close(first: tuple[float, ...], second: tuple[float, ...], tolerance: float) -> bool:
    return len(first) == len(second) and all(abs(a - b) <= tolerance for a, b in zip(first, second, strict=True))


def _fits(each: Slice, other: Slice) -> bool:
    """Return whether two slices have the same pixels but for a translation."""
    is_parallel = _are_close(each.frame.orientation, other.frame.orientation, 1e-3)
    has_same_spacing = _are_close(each.frame.spacing, other.frame.spacing, 1e-3 * min(other.frame.spacing, default=0))
    return is_parallel and has_same_spacing and _size(each) == _size(other)


def _without_strays(slices: list[Slice]) -> list[Slice]:
    """Drop the few unmarked overview images that scanners put before a reformatted stack."""
    shapes = [(_size(each), *(round(value, 2) for value in each.frame.orientation)) for each in slices]
    [(usual, _)] = Counter(shapes).most_common(1)
    typical = slices[shapes.index(usual)]
    kept = []
    for each in slices:
        is_similar = _are_close(each.frame.orientation, typical.frame.orientation, 0.5)
        if _fits(each, typical) or (is_similar and each.frame.image_type == typical.frame.image_type):
            kept.append(each)
    strays = len(slices) - len(kept)
    return kept if strays <= min(3, len(kept) / 3) else slices


def _without_copies(slices: list[Slice]) -> list[Slice]:
    """Drop images that were exported twice under different UIDs."""
    repeats = Counter(each.frame.position for each in slices)
    is_time_series = len(set(repeats.values())) == 1
    originals: dict[object, Slice] = {}
    kept = []
    for each in sorted(slices, key=lambda each: each.frame.moment):
        frame = each.frame
        if not is_time_series:  # where it is one, only their numbers may distinguish two empty slices
            frame = replace(frame, number=0, moment=frame.moment._replace(instance=0))
        original = originals.setdefault(frame, each)
        if original is each or not _have_equal_pixels(original, each):
            kept.append(each)
    return kept


def _have_equal_pixels(first: Slice, second: Slice) -> bool:
    with parsing():
        [these] = stored_values(first.header, [first.frame.index])
        [those] = stored_values(second.header, [second.frame.index])
    return np.array_equal(these, those)


def _check_one_stack(slices: list[Slice]) -> None:
    if not all(_fits(each, slices[0]) for each in slices):
        raise DicomError("the slices differ in orientation, size or pixel spacing; export each stack as its own series")
    frames_of_reference = {each.header.info.frame_of_reference for each in slices} - {""}
    if 1 < len(frames_of_reference) < len(slices):  # one for each slice is the work of an anonymiser
        raise DicomError("the slices lie in several frames of reference; export each scan as its own series")
