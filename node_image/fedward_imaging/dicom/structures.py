"""Masks by name, from a DICOM-SEG or an RTSTRUCT."""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.dicom.attributes import read_attributes
from fedward_imaging.dicom.errors import DicomError, parsing
from fedward_imaging.dicom.headers import Header
from fedward_imaging.dicom.interpolation import is_same_grid, regrid
from fedward_imaging.dicom.references import Images
from fedward_imaging.dicom.references import References as References
from fedward_imaging.dicom.rtstruct import RtStruct
from fedward_imaging.dicom.sections import lies_beyond, paint
from fedward_imaging.dicom.seg import Seg
from fedward_imaging.dicom.stacks import Stack
from fedward_imaging.io.grids import Grid


class Structures:
    """The structures of one file.

    Attributes:
        names: each once.
        is_automatic: the file marks all of them as made by an algorithm.
        notes: what deserves a warning about the masks read so far.
    """

    def __init__(self, file: Seg | RtStruct) -> None:
        self._file = file
        self.names = file.names
        self.references: References = file.references
        self.is_automatic = file.is_automatic
        self.notes: set[str] = set()

    def drawn_on(self, name: str) -> frozenset[Images]:
        """Return the source images of each contour or frame of a structure."""
        with parsing():
            return frozenset(self._file.drawn_on(name))

    def mask(self, name: str, stack: Stack, grid: Grid | None = None) -> NDArray[np.bool_]:
        """Return a structure (X, Y, Z).

        Args:
            name: one of `names`.
            stack: the scan that it was drawn on, or another in the same frame of reference.
            grid: of the result; by default the stack's.

        Raises:
            DicomError: it is damaged, marks no voxel although it is not empty, or lies on slices that are missing.
        """
        with parsing():
            self._check_volume(name, stack)
            drawing = self._file.draw(name, stack)
            painted = paint(drawing, stack.layout)
            mask = stack.layout.to_grid(painted)
            if stack.layout.crop and np.count_nonzero(mask) < np.count_nonzero(painted):
                raise DicomError("a structure reaches beyond the image region; set crop: false for its channel")
            if grid is not None and not is_same_grid(stack.grid, grid):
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

    def _check_volume(self, name: str, stack: Stack) -> None:
        """Keep the outlines of different time points, such as systole and diastole, from merging."""
        positions = {
            (header.sop_uid, frame.index): frame.position for header in stack.series.headers for frame in header.frames
        }
        if len(positions) <= len(stack.slices):
            return
        sources = [known for images in self._file.drawn_on(name) if (known := positions.keys() & images)]
        distinct = set(map(min, sources))
        if len({positions[image] for image in distinct}) < len(distinct):
            raise DicomError("a structure is drawn on several volumes of its series; export each under its own name")
        if sources and all(map(stack.images.isdisjoint, sources)):
            self.notes.add("a structure was drawn on another volume of its series than the selected one")


def read_structures(header: Header) -> Structures:
    """Open a file of the kind "seg" or "rtstruct".

    Raises:
        DicomError: it is damaged.
    """
    if header.damage:
        raise DicomError(header.damage)
    with parsing():
        file = read_attributes(header.source, pixels=True)
        return Structures(Seg(file) if header.info.kind == "seg" else RtStruct(file))
