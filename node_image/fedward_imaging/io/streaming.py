"""Go through a volume slice by slice, without holding it in memory."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.io.formats import NIFTI, ending_of
from fedward_imaging.io.image_file import ImageFile, unreadable
from fedward_imaging.io.nifti import read_nifti_slices, read_volume_header
from fedward_imaging.io.reading import read_grid


@dataclass(frozen=True, slots=True)
class Slice:
    """The voxels (X, Y, Z) at one `position` along an `axis` of a volume on RAS axes."""

    values: NDArray[Any]
    axis: int
    position: int

    def spans(self) -> Iterator[tuple[int, slice, tuple[int, ...]]]:
        """Yield each axis of the volume, the part of it that the slice covers, and the two other axes."""
        for axis, others in enumerate(((1, 2), (0, 2), (0, 1))):
            yield axis, slice(self.position, self.position + 1) if axis == self.axis else slice(None), others

    def copy_planes(self, planes: Sequence[NDArray[np.intp]], target: NDArray[Any]) -> None:
        """Do this slice's part of `target[...] = volume[np.ix_(*planes)]`."""
        is_here = planes[self.axis] == self.position
        own = list(planes)
        own[self.axis] = planes[self.axis][is_here] - self.position
        np.moveaxis(target, self.axis, 0)[is_here] = np.moveaxis(self.values[np.ix_(*own)], self.axis, 0)

    def copy_points(self, points: Sequence[NDArray[np.intp]], target: NDArray[Any]) -> None:
        """Do this slice's part of `target[...] = volume[points]`."""
        here = np.flatnonzero(points[self.axis] == self.position)
        own = [each[here] for each in points]
        own[self.axis] -= self.position
        target[here] = self.values[tuple(own)]


class StreamedVolume:
    """A volume whose file is read again for each iteration. `header` has no voxels, and `shape` is on RAS axes."""

    def __init__(self, path: Path, header: ImageFile) -> None:
        self._path = path
        self.header = header
        self.shape = header.grid.to_ras(np.broadcast_to(np.uint8(0), header.grid.shape)).shape

    def as_file(self, piece: Slice) -> ImageFile:
        """Return the header with the voxels of one slice, laid flat, for functions that convert a file's values."""
        return replace(self.header, values=piece.values.squeeze(piece.axis)[..., None, None])

    def __iter__(self) -> Iterator[Slice]:
        grid = self.header.grid
        positions = grid.to_ras(np.arange(grid.shape[2]).reshape(1, 1, -1))
        axis = int(np.argmax(positions.shape))
        try:
            for values, position in zip(read_nifti_slices(self._path), positions.ravel().tolist(), strict=True):
                yield Slice(grid.to_ras(values), axis, position)
        except Exception as error:  # a damaged file makes its reader raise anything
            raise unreadable("a file is truncated or damaged", "copy or export it again") from error


def stream_volume(path: Path) -> StreamedVolume | None:
    """Open a NIfTI file that has a sound header and one volume of real numbers. Return None for any other file."""
    header = read_volume_header(path) if ending_of(path.name) in NIFTI and read_grid(path) else None
    return StreamedVolume(path, header) if header else None
