"""Read DICOM slices into a volume, with values in their physical unit and on a rectangular grid.

The libraries fall short here: SimpleITK distorts tilted CT, dcm2niix mis-scales a PET with a slope for each slice, and
highdicom refuses a series without a frame of reference.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.io.grids import Grid, is_same_grid
from fedward_imaging.io.image_file import LUMA
from fedward_imaging.io.regridding import background_of, resample_image
from fedward_import.dicom.attributes import read_attributes
from fedward_import.dicom.errors import DicomError, parsing
from fedward_import.dicom.files import Source
from fedward_import.dicom.interpolation import straighten
from fedward_import.dicom.pet import decay_reference, is_uncorrected, stored_unit, suv_factor
from fedward_import.dicom.series import Slice, stored_colours, stored_values
from fedward_import.dicom.stacks import Stack

_GREY_RANGE = 32
"""The most by which compression and tinted maps make the red, green and blue of a grey pixel differ."""
_MARKS_SHARE = 0.005
"""The largest share of a grey image that coloured callipers and logos cover."""


@dataclass(frozen=True, slots=True)
class Volume:
    """A scan.

    Attributes:
        values: (X, Y, Z) in Fortran order; 16-bit integers where they hold the values, otherwise float32.
        unit: "HU", "SUVbw", the stored unit of a PET, or "".
        notes: what was corrected or assumed.
    """

    values: NDArray[Any]
    grid: Grid
    unit: str
    notes: tuple[str, ...] = ()


def read_volume(stack: Stack, *, suv: bool = True) -> Volume:
    """Decode the DICOM slices of one scan into a volume, rescale its values, and correct tilt and uneven slice gaps.

    With `suv`, a PET is converted to standardised uptake values.

    Raises:
        DicomError: a file is damaged, or a PET cannot be converted although `suv` is set.
    """
    with parsing():
        if not stack.slices[0].header.format.is_grey:
            return read_colour_channels([stack])[0]
        unit, factors, notes = _unit(stack, suv)
        values: NDArray[Any] = np.zeros((*stack.layout.size, len(stack.slices)), np.int16, order="F")
        for index, stored in _decode(stack):
            image = _physical(stored, stack.slices[index], factors[index])
            values = _widened(values, image)
            values[:, :, index] = image.T
        if stack.layout.crop:
            values = stack.layout.to_grid(values)
        elif not stack.layout.is_regular:
            values = straighten(values, stack.layout, background_of(values, is_ct=unit == "HU"))
    return Volume(values, stack.grid, unit, stack.notes + notes)


def read_colour_channels(stacks: Sequence[Stack]) -> list[Volume]:
    """Decode a colour image once, and return a volume for each of `stacks`, which differ only in their `colour`.

    Raises:
        DicomError: the file is damaged.
    """
    first = stacks[0]
    with parsing():
        colours = first.layout.to_grid(stored_colours(first.slices[0].header).swapaxes(0, 1))
        return [_colour_channel(colours, stack) for stack in stacks]


def resample(volume: Volume, grid: Grid) -> Volume:
    """Interpolate a volume linearly on another grid in the same frame of reference.

    Raises:
        DicomError: the two do not overlap.
    """
    if is_same_grid(volume.grid, grid):
        return Volume(volume.values, grid, volume.unit, volume.notes)
    values, coverage, is_padded = resample_image(volume.values, volume.grid, grid, is_ct=volume.unit == "HU")
    if not coverage:
        raise DicomError("the channels show different parts of the body; select series that overlap")
    notes = (f"a channel covers only {coverage:.0%} of the scan; the rest is background",) if is_padded else ()
    return Volume(values, grid, volume.unit, volume.notes + notes)


def _colour_channel(colours: NDArray[Any], stack: Stack) -> Volume:
    notes = stack.notes
    if stack.colour is not None:
        values = colours[..., stack.colour]
    else:
        values = np.rint(colours @ LUMA)
        if np.mean(np.ptp(colours, axis=-1) > _GREY_RANGE) > _MARKS_SHARE:
            notes += ("a colour image is read as greyscale; for colour, name the channels red, green and blue",)
    stored_type = np.int16 if colours.itemsize == 1 else np.uint16
    return Volume(np.asfortranarray(values[..., None], stored_type), stack.grid, "", notes)


def _unit(stack: Stack, suv: bool) -> tuple[str, list[float], tuple[str, ...]]:
    """Return the unit of a volume's values, a conversion factor for each slice, and warnings for the user.

    The unit is "HU", "SUVbw", a PET's stored unit, or "". A factor converts a slice to that unit after its rescale
    slope and intercept were applied. With `suv`, a PET is converted to standardised uptake values.
    """
    info = stack.series.info
    count = len(stack.slices)
    ones = [1.0] * count
    if info.modality == "CT":
        return "HU" if info.content == "image" else "", ones, ()
    if info.modality != "PT":
        is_doubtful = stack.slices[0].header.format.has_doubtful_polarity
        note = "the header both asks and declines to invert the image; it was inverted, so look at it"
        return "", ones, (note,) if is_doubtful else ()
    first = read_attributes(stack.slices[0].header.source)
    declared = first.integer("NumberOfSlices")
    notes = (f"the series has {count} of the {declared} slices that it declares",) if count < declared else ()
    if not suv:
        return stored_unit(first), ones, notes
    acquired = [frame.moment.acquired for header in stack.series.headers for frame in header.frames]
    if is_uncorrected(first):
        files = {source: read_attributes(source) for source in {each.header.source for each in stack.slices}}
        return "SUVbw", [suv_factor(files[each.header.source], acquired) for each in stack.slices], notes
    last = read_attributes(stack.slices[-1].header.source)
    reference = decay_reference([first, last], acquired)
    factor = suv_factor(first, acquired, reference)
    of_last = suv_factor(last, acquired, decay_reference([last, first], acquired))
    if not np.isclose(of_last, factor, rtol=0.01, atol=0):
        raise DicomError("the slices of the PET differ in unit, dose or start time; export each scan as its own series")
    return "SUVbw", [factor] * count, notes + reference.notes


def _decode(stack: Stack) -> Iterator[tuple[int, NDArray[Any]]]:
    """Yield the position in `stack` and the raw pixel values of each DICOM slice.

    Each file is read only once, with its frames in ascending order.
    """
    files: dict[Source, list[int]] = defaultdict(list)
    for index, each in sorted(enumerate(stack.slices), key=lambda pair: pair[1].frame.index):
        files[each.header.source].append(index)
    for indices in files.values():
        frames = [stack.slices[index].frame.index for index in indices]
        yield from zip(indices, stored_values(stack.slices[indices[0]].header, frames), strict=True)


def _physical(stored: NDArray[Any], each: Slice, factor: float) -> NDArray[Any]:
    pixels = each.header.format
    # CT and PET have units; there MONOCHROME1 only asks for a white background on the screen.
    inverts = pixels.is_inverted and each.header.info.modality not in ("CT", "PT")
    if pixels.has_lookup_table:
        values, highest = _look_up(stored, each)
        return highest - values if inverts else values
    if inverts:
        stored = (2**pixels.bits_stored - 1 if pixels.kind == "u" else -1) - stored
    slope = float(each.frame.slope * factor)
    intercept = float(each.frame.intercept * factor)
    if slope == 1 and intercept == 0:
        return stored
    is_whole = slope.is_integer() and intercept.is_integer()
    if is_whole and stored.itemsize <= 2 and max(abs(slope), abs(intercept)) < 2**14:
        return stored.astype(np.int32) * int(slope) + int(intercept)
    return stored * slope + intercept


def _look_up(stored: NDArray[Any], each: Slice) -> tuple[NDArray[Any], int]:
    """Apply the modality LUT; return the values and the highest possible one."""
    file = read_attributes(each.header.source)
    item = file.first("ModalityLUTSequence").dataset
    count, first, bits = item.LUTDescriptor
    table = item.LUTData
    if isinstance(table, bytes):
        words = "<u2" if file.dataset.original_encoding[1] else ">u2"
        table = np.frombuffer(table, "u1" if len(table) == count else words)
    if each.header.format.kind == "i" and first >= 2**15:
        first -= 2**16
    return np.asarray(table, np.int32).take(stored.astype(np.int64) - first, mode="clip"), 2**bits - 1


def _widened(values: NDArray[Any], image: NDArray[Any]) -> NDArray[Any]:
    """Return the volume `values`, converted if necessary to a dtype that can also hold the slice `image`."""
    if values.dtype.kind == "f" or np.can_cast(image.dtype, values.dtype):
        return values
    if image.dtype.kind != "f":
        lowest = int(image.min())
        highest = int(image.max())
        limits = np.iinfo(values.dtype)
        if limits.min <= lowest and highest <= limits.max:
            return values
        if lowest >= 0 and highest < 2**16 and values.min() >= 0:
            return values.view(np.uint16)
    return values.astype(np.float32)
