"""Convert the values or colours that a case's mask files store into the values of the dataset's labels."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Set
from dataclasses import replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.datasets.cases import MOST_LABELS, Strays, Volume
from fedward_imaging.datasets.checking.census import VISIBLE, Census, is_near, take_census
from fedward_imaging.datasets.checking.shades import (
    WHITES,
    colours_of,
    distinct_values,
    is_almost_black_and_white,
    is_in_colour,
    numbers_of,
)
from fedward_imaging.datasets.checking.strays import foreign_shades, without_strays
from fedward_imaging.datasets.parsing.labels import colour_text
from fedward_imaging.datasets.refusals import UnnamedLabelError
from fedward_imaging.io.alignment import align
from fedward_imaging.io.image_file import ImageFile, unreadable
from fedward_imaging.io.reading import read_file
from fedward_protocol.findings import Code
from fedward_protocol.reasons import Reason, RefusedError

_NAMED_SHADES = 5


class Decoder:
    """Reads the mask files of one case, and converts their pixel values or colours into label values.

    Args:
        known: the values of the labels, including 0. None if each file is the mask of one label, whatever value or
            colour marks it.

    Attributes:
        findings: the codes of the warnings that reading has raised so far.
    """

    def __init__(self, known: frozenset[int] | None) -> None:
        self.findings: set[Code] = set()
        self._known = known
        self._is_binary = known is None or len(known) == 2
        self._stray_pixels: Counter[str] = Counter()
        self._stray_numbers: set[int] = set()

    @property
    def strays(self) -> Strays:
        """The pixels whose value or colour belonged to no label, in all files read so far."""
        commonest = tuple(shade for shade, _ in self._stray_pixels.most_common(_NAMED_SHADES))
        return Strays(self._stray_pixels.total(), commonest, tuple(sorted(self._stray_numbers)))

    def read(self, volume: Volume) -> ImageFile:
        """Read a mask file. A palette image gives its indices, unless the labels are declared as colours."""
        if volume.legend.colours:
            return read_file(volume.path)
        stored = {*(self._known or (0, 1)), volume.background, *(WHITES if self._is_binary else ())}
        return read_file(volume.path, stored)

    def decode(self, file: ImageFile, volume: Volume) -> NDArray[Any]:
        """Return a mask file's label values (X, Y, Z), with 0 as the background.

        Further masks of the same label, such as that of a second lesion, are merged in.
        """
        values = self._values(file, volume)
        for path in volume.further:
            further = replace(volume, path=path, further=())
            other = self.read(further)
            other = replace(other, values=self._values(other, further)[..., None])
            added = align(other, file, ("a mask", "another mask"), self.findings)[..., 0]
            if self._is_binary and values.any():  # one file may be of 1 bit, and the other of 8
                added = (added > 0) * values.max()
            values = np.maximum(values, added)
        return values

    def _values(self, file: ImageFile, volume: Volume) -> NDArray[Any]:
        legend = volume.legend
        if legend.colours:
            remedy = 'correct it, or give the colour under "labels" in dataset.json'
            return self._translated(colours_of(file), dict(legend.colours), file, remedy)
        is_colour = is_in_colour(file)
        shades = colours_of(file) if is_colour else self._numbers(file, volume)
        if legend.joins_objects:
            return (shades > 0).astype(np.uint8)
        if self._known is None:
            if not is_colour:
                shades = _with_background_as_zero(shades, file, volume.background)
            return self._one_label(shades, file)
        if is_colour:
            raise unreadable("a label map is in colour", 'in dataset.json, give "labels" such as {"tumour": "#ff0000"}')
        if legend.numbers:
            return self._translated(shades, dict(legend.numbers), file, "export it again with its names")
        values = self._cleaned(shades, self._known | {volume.background}, file, volume)
        return _with_background_as_zero(values, file, volume.background)

    def _numbers(self, file: ImageFile, volume: Volume) -> NDArray[Any]:
        values = numbers_of(file, volume)
        if file.is_lossy and (not self._is_binary or 0 < values.max() < 128):
            raise unreadable("JPEG changes the values of labels, and suits only black and white masks", "export PNG")
        may_be_soft = self._is_binary and file.is_raster and not volume.legend.joins_objects
        if file.is_lossy or (may_be_soft and is_almost_black_and_white(values)):
            return (values >= 128) * np.uint8(255)
        return values

    def _cleaned(self, values: NDArray[Any], known: Set[int], file: ImageFile, volume: Volume) -> NDArray[Any]:
        """Replace stray pixels, whose value is not in `known`, by the values around them.

        A map in which an unknown value covers a real area is returned unchanged, so that the later check of all label
        maps can report it.
        """
        present = distinct_values(values)
        may_be_white = self._is_binary and file.is_raster
        if len(known) == 1 or present <= known or (may_be_white and is_black_and_white(present)):
            return values
        census = take_census(values, is_raster=file.is_raster, is_lossy=False, known=() if may_be_white else known)
        if may_be_white and not volume.background:
            known = {0, _shade_of_only_label(census, max(known))}
        return values if foreign_shades(census, known) else self._without_strays(values, census, known)

    def _one_label(self, shades: NDArray[Any], file: ImageFile) -> NDArray[Any]:
        if len(distinct_values(shades) - {0}) > 1:
            census = take_census(shades, is_raster=file.is_raster, is_lossy=file.is_lossy)
            drawn = [shade for shade in census.areas if shade and not (census.is_blurred and is_near(shade, [0]))]
            # Without an area, the label is the brightest shade of a painted mask, or else the commonest number.
            drawn += [max(census.counts)] if census.is_painted else [shade for shade in census.counts if shade]
            known = {0, drawn[0]}
            if foreign_shades(census, known):
                cause = "the mask of one label has areas of several values"
                remedy = "save it with one value on a background of 0"
                raise RefusedError(Reason.LABEL_CONVENTION, cause, remedy)
            shades = self._without_strays(shades, census, known)
        return (shades > 0).view(np.uint8)

    def _translated(self, shades: NDArray[Any], table: Mapping[int, int], file: ImageFile, remedy: str) -> NDArray[Any]:
        if not distinct_values(shades) <= table.keys():
            census = take_census(shades, is_raster=file.is_raster, is_lossy=file.is_lossy, known=table)
            if foreign := foreign_shades(census, table.keys()):
                shown = [_text(shade, shades) for shade in sorted(foreign[:_NAMED_SHADES])]
                raise UnnamedLabelError(f"a label map holds {', '.join(shown)}, which no label has", remedy, shown)
            shades = self._without_strays(shades, census, table.keys())
        stored = sorted(table)
        return np.array([table[shade] for shade in stored], np.uint16)[np.searchsorted(stored, shades)]

    def _without_strays(self, shades: NDArray[Any], census: Census, known: Set[int]) -> NDArray[Any]:
        strays = {shade: count for shade, count in census.counts.items() if shade not in known}
        self._stray_pixels.update({_text(shade, shades): count for shade, count in strays.items()})
        if not census.is_painted and self._known:
            self._stray_numbers.update(strays)
        return without_strays(shades, census, known)


def is_black_and_white(present: Set[int]) -> bool:
    """Return whether an image's values are only black and white, at a depth of 1, 8 or 16 bits."""
    return present - {0} <= WHITES or present <= {0, 1}


def _shade_of_only_label(census: Census, declared: int) -> int:
    """Return the pixel value that marks the label in a mask with only one label.

    Such a mask may use 1 or white, although the dataset has `declared` another value for the label.
    """
    usual = 255 if census.is_painted and declared < VISIBLE else declared
    if census.is_blurred:
        return usual
    return next((shade for shade in census.areas if shade in {declared, 1, *WHITES}), usual)


def _with_background_as_zero(values: NDArray[Any], file: ImageFile, background: int) -> NDArray[Any]:
    if not background:
        return values
    if file.is_raster and background in WHITES and values.max() == 1:  # an image of 1 bit
        background = 1
    swapped = np.arange(MOST_LABELS, dtype=np.uint16)
    swapped[[0, background]] = background, 0
    return np.asarray(swapped[values])


def _text(shade: int, shades: NDArray[Any]) -> str:
    return colour_text(shade) if shades.dtype == np.uint32 else str(shade)
