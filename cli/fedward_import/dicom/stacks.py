"""Select the slices of a series that form one volume, or give the reason why there is none."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace

import numpy as np

from fedward_imaging.io.grids import Grid
from fedward_import.dicom.dimensions import DIMENSIONS, Parts, by_position
from fedward_import.dicom.errors import DicomError, parsing
from fedward_import.dicom.geometry import Layout, lay_out, lay_out_radiograph
from fedward_import.dicom.references import Images
from fedward_import.dicom.series import Series, Slice, stored_values
from fedward_protocol.datasets.identifiers import loose

SELECTORS = tuple(DIMENSIONS)
DRAWN = "drawn"
"""The value in a rule's `select` that chooses whichever volume of a series has contours."""

Address = tuple[tuple[str, str | float], ...]
"""Identifies one volume of a series by pairs of a dimension, such as "timePoint", and its value."""

_PLURALS = {"bValue": "b-values", "echo": "echoes", "timePoint": "time points"}


@dataclass(frozen=True, slots=True)
class Stack:
    """The DICOM slices that form one volume, sorted by position, or a single 2D image.

    Attributes:
        notes: messages for the user on what was corrected or left out.
        colour: the channel of a colour image to read (0, 1 or 2 for red, green or blue); None reads the brightness.
    """

    series: Series
    slices: tuple[Slice, ...]
    layout: Layout
    notes: tuple[str, ...]
    colour: int | None = None

    @property
    def grid(self) -> Grid:
        """The grid of the volume."""
        return self.layout.grid

    @property
    def images(self) -> Images:
        """The UID and frame index of each slice, by which a SEG or RTSTRUCT references it."""
        return _images(list(self.slices))


def select_stack(
    series: Series,
    select: Mapping[str, str | float] | None = None,
    *,
    drawn: Images = frozenset(),
    crop: bool = True,
    use_captures: bool = False,
) -> Stack:
    """Find the one volume of a series. Pixels are read only to confirm that two files are copies.

    Args:
        series: a series of any kind; one without images is refused.
        select: values by the names in `SELECTORS`. Echoes, acquisitions and time points count from 1; -1 is the last.
        drawn: the images that have contours, for the value `DRAWN`.
        crop: keep only the part of an ultrasound image that shows the patient.
        use_captures: read a secondary capture as a photograph, although it may be a screenshot.

    Raises:
        DicomError: there is no volume, more than one, or an incomplete one.
    """
    select = select or {}
    if unknown := sorted(set(select) - set(SELECTORS)):
        raise DicomError(f"images cannot be selected by {unknown[0]}; use {', '.join(SELECTORS)}")
    slices, notes = _candidates(series)
    if series.is_picture:
        return _picture(series, slices, crop, use_captures)

    for name, split in DIMENSIONS.items():
        if str(select.get(name)).lower() == DRAWN:
            slices, note = _choose_drawn(name, split(slices), drawn)
            notes += note
        elif name in select:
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
    """Return the dimensions, such as echo or time point, in which a series has several volumes, with their values."""
    found: dict[str, list[str | float]] = {}
    if series.is_picture:
        return found
    with suppress(DicomError):
        slices, _ = _candidates(series)
        for name, split in DIMENSIONS.items():
            if not _is_time(name, slices) and len(parts := split(slices)) > 1:
                found[name] = list(parts)
                slices = max(parts.values(), key=len)
    return found


def addresses(series: Series) -> dict[tuple[str, int], set[Address]]:
    """Map each image of a series, as (SOP instance UID, frame index), to the volumes that it belongs to.

    That is one volume, unless files share a UID.
    """
    volumes: dict[Address, list[Slice]] = {(): _candidates(series)[0]}
    for name, split in DIMENSIONS.items():
        for address, slices in list(volumes.items()):
            with suppress(DicomError):  # a part that is incomplete cannot be selected either
                if not _is_time(name, slices) and len(parts := split(slices)) > 1:
                    del volumes[address]
                    volumes |= {(*address, (name, value)): part for value, part in parts.items()}
    found = defaultdict(set)
    for address, slices in volumes.items():
        for image in _images(slices):
            found[image].add(address)
    return dict(found)


def _picture(series: Series, slices: list[Slice], crop: bool, use_captures: bool) -> Stack:
    if series.may_be_screenshot and not use_captures:
        raise DicomError("the image may be a screenshot; for a photograph in colour or grey, set useCaptures: true")
    if len(slices) > 1:
        raise DicomError("different images have the same UID; export them with distinct UIDs")
    [picture] = slices
    layout = lay_out_radiograph(picture.frame, _size(picture), picture.header.region if crop else None)
    return Stack(series, (picture,), layout, layout.notes)


def _images(slices: list[Slice]) -> Images:
    return frozenset((each.header.sop_uid, each.frame.index) for each in slices)


def _choose_drawn(name: str, parts: Parts, drawn: Images) -> tuple[list[Slice], tuple[str, ...]]:
    """Among the volumes along the dimension `name`, return the slices of the one with contours, or else of the first.

    Also return notes for the user. Raise a DicomError if several volumes have contours.
    """
    found = {value: slices for value, slices in parts.items() if drawn & _images(slices)}
    if len(found) > 1:
        raise DicomError(
            f"labels are drawn on several volumes of the series; select one in the rules with {name}: {_listed(found)}"
        )
    is_guessed = not found and len(parts) > 1
    notes = (f"no contours refer to a volume of the series, so its first {name} is read",) if is_guessed else ()
    return next(iter((found or parts).values())), notes


def _is_time(name: str, slices: list[Slice]) -> bool:
    """Return whether a series' volumes differ by "acquisition" (`name`) and repeat the same slice positions.

    Such volumes are treated as time points rather than as acquisitions.
    """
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
    if wanted == "none" and 0 in parts and all(each.frame.b_value is None for each in parts[0]):
        wanted = 0
    if wanted not in parts:
        shown = str(wanted).removesuffix(".0")
        raise DicomError(f"the series has no {name} {shown}, only {_listed(parts)}; correct the rules")
    return parts[wanted]


def _listed(parts: Parts) -> str:
    values = list(map(str, parts))
    return ", ".join(values if len(values) <= 8 else [*values[:3], "...", values[-1]])


def _candidates(series: Series) -> tuple[list[Slice], tuple[str, ...]]:
    """Return a series' slices without scouts, screenshots and duplicates, and messages on what was changed."""
    _check_files(series)
    everything = [Slice(header, frame) for header in series.headers for frame in header.frames]
    if series.is_photograph:
        return everything, ()
    if series.headers[0].is_ultrasound:
        if not series.is_picture:
            raise DicomError("the file is an ultrasound loop; export the frames that are needed as single images")
        return everything, ()
    slices = [each for each in everything if each.header.format.is_grey]
    if not slices:
        raise DicomError("the images are in colour, like screenshots; export the original series")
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
    notes: tuple[str, ...] = (
        (f"scouts or other images outside the stack were left out: {left_out}",) if left_out else ()
    )
    if len(series.series_uids) > 1:
        notes += ("each slice was filed as a series of its own; they were joined by their positions",)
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
    if len({loose(header.info.patient_id) for header in series.headers}) > 1:
        raise DicomError("images of several patients have the same series UID; export them with distinct UIDs")


def _size(each: Slice) -> tuple[int, int]:
    return each.header.format.columns, each.header.format.rows


def _kind(each: Slice) -> tuple[object, ...]:
    return each.header.sop_class, each.frame.image_type, _size(each)


def _are_close(first: tuple[float, ...], second: tuple[float, ...], tolerance: float) -> bool:
    return len(first) == len(second) and all(abs(a - b) <= tolerance for a, b in zip(first, second, strict=True))


def _fits(each: Slice, other: Slice) -> bool:
    """Return whether two slices have the same orientation, spacing and size."""
    is_parallel = _are_close(each.frame.orientation, other.frame.orientation, 1e-3)
    has_same_spacing = _are_close(each.frame.spacing, other.frame.spacing, 1e-3 * min(other.frame.spacing, default=0))
    return is_parallel and has_same_spacing and _size(each) == _size(other)


def _without_strays(slices: list[Slice]) -> list[Slice]:
    """Drop up to three images whose size, orientation or type does not fit the other slices.

    Scanners put such overview images before a reformatted stack without marking them.
    """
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
    # One for each slice, or for each slice's own series, is the work of an anonymiser.
    series_uids = {each.header.info.series_uid for each in slices}
    if len(frames_of_reference) not in (0, 1, len(slices), len(series_uids)):
        raise DicomError("the slices lie in several frames of reference; export each scan as its own series")
