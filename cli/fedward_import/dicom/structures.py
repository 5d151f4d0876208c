"""Read the masks of the named structures in a DICOM-SEG or an RTSTRUCT."""

from __future__ import annotations

from collections.abc import Collection

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.io.grids import Grid, is_same_grid
from fedward_imaging.io.regridding import reaches_beyond, regrid
from fedward_import.dicom.attributes import read_attributes
from fedward_import.dicom.errors import DicomError, parsing
from fedward_import.dicom.headers import Header
from fedward_import.dicom.references import Images, References
from fedward_import.dicom.rtstruct import RtStruct
from fedward_import.dicom.sections import Drawing, lies_beyond, paint
from fedward_import.dicom.seg import Seg
from fedward_import.dicom.stacks import Stack

_SEVERAL_VOLUMES = "a structure is drawn on several volumes of its series; export each under its own name"


class Structures:
    """The structures of one file.

    Attributes:
        names: the distinct names of the structures.
        is_automatic: whether the file marks all structures as made by an algorithm.
        is_prediction: that algorithm is a model of Fedward.
        notes: what deserves a warning about the masks read so far.
    """

    def __init__(self, file: Seg | RtStruct) -> None:
        self._file = file
        self.names = file.names
        self.references: References = file.references
        self.is_automatic = file.is_automatic
        self.is_prediction = file.is_automatic and any(maker.startswith("Fedward") for maker in file.makers)
        self.notes: set[str] = set()

    def drawn_on(self, name: str) -> frozenset[Images]:
        """Return for each contour or SEG frame of the structure `name` the set of scan images that it references."""
        with parsing():
            return frozenset(self._file.drawn_on(name))

    def mask(self, name: str, stack: Stack, grid: Grid | None = None) -> NDArray[np.bool_]:
        """Return the mask (X, Y, Z) of a structure.

        Args:
            name: one of `names`.
            stack: the scan that the structure was drawn on, or another in the same frame of reference.
            grid: the grid of the returned mask; by default the stack's.

        Raises:
            DicomError: the structure is damaged, marks no voxel although it is not empty, or lies on slices that are
                missing.
        """
        with parsing():
            drawing = self._draw(name, stack)
            painted = paint(drawing, stack.layout)
            mask = stack.layout.to_grid(painted)
            if stack.layout.crop and np.count_nonzero(mask) < np.count_nonzero(painted):
                raise DicomError("a structure reaches beyond the image region; set crop: false for its channel")
            if grid is not None and not is_same_grid(stack.grid, grid):
                if reaches_beyond(mask, stack.grid, grid):
                    self.notes.add("a structure reaches beyond the first channel, and was cut off there")
                mask = regrid(mask, stack.grid, grid)
        self.notes.update(drawing.notes)
        if drawing.sections and not mask.any():
            raise DicomError(
                "a structure lies outside the scan or is smaller than a voxel; "
                "export the series that it was drawn on, or leave the structure out"
            )
        if any(lies_beyond(section, stack.layout) for section in drawing.sections):
            referenced = self.references.sop_uids
            if referenced & stack.series.sop_uids and referenced - stack.series.sop_uids:
                raise DicomError("slices are missing on which a structure was drawn; export the whole series again")
            self.notes.add("a structure reaches beyond the first or last slice, and was cut there")
        return mask

    def _draw(self, name: str, stack: Stack) -> Drawing:
        if len(_positions(stack)) <= len(stack.slices):  # the sources of contours are slow to read
            return self._file.draw(name, stack)
        if not is_redrawn(self._file.drawn_on(name), stack):
            self._check_volume(name, stack)
            return self._file.draw(name, stack)
        drawing = self._file.draw(name, stack, only=stack.images)
        if not drawing.sections:  # a SEG may store empty frames
            raise DicomError(_SEVERAL_VOLUMES)
        self.notes.add("a structure is drawn on several volumes; only its contours on the selected one are read")
        return drawing

    def _check_volume(self, name: str, stack: Stack) -> None:
        """Raise if a structure has contours on several volumes of its series, such as systole and diastole.

        Add a note if it was drawn on another volume than the selected one.
        """
        positions = _positions(stack)
        sources = [known for images in self._file.drawn_on(name) if (known := positions.keys() & images)]
        distinct = set(map(min, sources))
        if len({positions[image] for image in distinct}) < len(distinct):
            raise DicomError(_SEVERAL_VOLUMES)
        if sources and all(map(stack.images.isdisjoint, sources)):
            self.notes.add("a structure was drawn on another volume of its series than the selected one")


def is_redrawn(sources: Collection[Images], stack: Stack) -> bool:
    """Return whether a structure was drawn on the selected volume and again on other volumes of the same series.

    An example is a ventricle segmented in systole and diastole. The result is False if the outlines share fewer than
    half of their slice positions, because they may then be parts of one outline.

    Args:
        sources: the source images of each contour or frame of the structure.
        stack: the selected volume.
    """
    positions = _positions(stack)
    selected = stack.images
    here = set()
    elsewhere = set()
    for images in sources:
        known = positions.keys() & images
        if not known:
            return False
        if known & selected:
            here.add(positions[min(known & selected)])
        else:
            elsewhere.add(positions[min(known)])
    return bool(here) and 2 * len(here & elsewhere) >= len(here | elsewhere)


def _positions(stack: Stack) -> dict[tuple[str, int], tuple[float, ...]]:
    """Return the position of each image of a stack's series."""
    return {(header.sop_uid, frame.index): frame.position for header in stack.series.headers for frame in header.frames}


def read_structures(header: Header) -> Structures:
    """Open a file of the kind "seg" or "rtstruct".

    Raises:
        DicomError: the file is damaged.
    """
    if header.damage:
        raise DicomError(header.damage)
    with parsing():
        file = read_attributes(header.source, pixels=True)
        return Structures(Seg(file) if header.info.kind == "seg" else RtStruct(file))
