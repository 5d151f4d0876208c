"""Read NIfTI, Analyze, MINC 1 and FreeSurfer's MGH with nibabel."""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import nibabel
import numpy as np
from numpy.lib.recfunctions import structured_to_unstructured
from numpy.typing import NDArray

from fedward_imaging.io.grids import Grid, nifti_affine, nifti_unit, qform_of, scaled
from fedward_imaging.io.image_file import ImageFile, check_size, unreadable, with_four_axes
from fedward_protocol.findings import Code

_BEST_COMPRESSION = 1032
"""The highest compression ratio that deflate can reach."""
_CHUNK_VOXELS = 1 << 19


def read_nifti(path: Path) -> ImageFile:
    """Read the voxels and geometry of a NIfTI, Analyze or MGH file."""
    stored: Any = nibabel.load(path)
    check_size(stored.shape)
    values = _read_voxels(stored)
    is_colour = values.dtype.names is not None
    if is_colour:
        values = structured_to_unstructured(values)[..., :3]
    values = with_four_axes(values, min(stored.ndim, 3))
    return replace(_geometry(stored), values=values, is_colour=is_colour)


def read_nifti_grid(path: Path) -> Grid:
    """Return the shape and affine of a NIfTI, Analyze or MGH file, without loading its voxels."""
    stored: Any = nibabel.load(path)
    _check_length(stored)
    return _geometry(stored).grid


def read_volume_header(path: Path) -> ImageFile | None:
    """Return a NIfTI file without its voxels, or None unless these are one volume of real numbers."""
    stored: Any = nibabel.load(path)
    header = _geometry(stored)
    is_one_volume = min(header.grid.shape) > 1 and math.prod(stored.shape[3:]) == 1
    return header if is_one_volume and stored.dataobj.dtype.kind in "iuf" else None


def read_nifti_slices(path: Path) -> Iterator[NDArray[Any]]:
    """Yield the slices (X, Y, 1) of a NIfTI file in their stored order, with the values that `read_nifti` gives."""
    stored: Any = nibabel.load(path)
    width, height = map(int, stored.shape[:2])
    for chunk in _read_chunks(stored, width * height):
        yield chunk.reshape((width, height, 1), order="F")


def is_minc1(path: Path) -> bool:
    """Return whether a MINC file is of the first version, which ITK cannot read."""
    with path.open("rb") as stream:
        return stream.read(3) == b"CDF"


def read_minc1(path: Path) -> ImageFile:
    """Read the voxels and geometry of a MINC 1 file. Its time points, if it has any, become channels."""
    stored: Any = nibabel.load(path)
    check_size(stored.shape)
    values = np.moveaxis(stored.get_fdata(dtype=np.float32), (-3, -2, -1), (0, 1, 2))
    return ImageFile(with_four_axes(values, 3), Grid(values.shape[:3], stored.affine))


def read_minc1_grid(path: Path) -> Grid:
    """Return the shape and affine of a MINC 1 file, from its header."""
    stored: Any = nibabel.load(path)
    return Grid(tuple(map(int, stored.shape[-3:])), stored.affine)


def _geometry(stored: Any) -> ImageFile:
    """Return all that the header of an image says about its voxels, without the voxels."""
    shape = (*map(int, stored.shape), 1)[:3]
    proxy = stored.dataobj
    step = abs(float(proxy.slope)) if _is_scaled(proxy) and proxy.dtype.kind != "f" else 0.0
    if not isinstance(stored.header, nibabel.Nifti1Header):
        return ImageFile(np.empty(0), Grid(shape, stored.affine.astype(np.float64)), step=step)
    header: Any = stored.header
    unit = nifti_unit(header)
    affine, deciding_field = nifti_affine(header)
    file = ImageFile(np.empty(0), Grid(shape, scaled(affine, unit), header=header), unit, step=step)
    if header["sform_code"] and (qform := qform_of(header)) is not None:
        file = replace(file, qform=scaled(qform, unit))
    if deciding_field is None:
        return file
    finding = Code.QFORM_USED if deciding_field == "qform" else Code.VOXEL_SIZE_ASSUMED
    return replace(file, sform=scaled(stored.affine, unit), findings=frozenset({finding}))


def _check_length(stored: Any) -> None:
    count = math.prod(map(int, stored.dataobj.shape))
    length = Path(stored.file_map["image"].filename).stat().st_size
    if count * stored.dataobj.dtype.itemsize > _BEST_COMPRESSION * length:
        raise unreadable(f"a file is truncated: it is too small for its {count:,} voxels", "copy or export it again")


def _read_voxels(stored: Any) -> NDArray[Any]:
    """Return the voxels of an image that nibabel has opened, reading them in chunks.

    nibabel's own reader would hold two copies in memory, allocate whatever size the header claims, and stop before it
    reaches gzip's checksum.
    """
    proxy = stored.dataobj
    _check_length(stored)
    values = np.empty(math.prod(map(int, proxy.shape)), _type_of(proxy))
    for number, chunk in enumerate(_read_chunks(stored, _CHUNK_VOXELS)):
        values[number * _CHUNK_VOXELS : (number + 1) * _CHUNK_VOXELS] = chunk
    return values.reshape(proxy.shape, order="F")


def _read_chunks(stored: Any, voxels: int) -> Iterator[NDArray[Any]]:
    proxy = stored.dataobj
    count = math.prod(map(int, proxy.shape))
    with stored.file_map["image"].get_prepare_fileobj("rb") as stream:
        stream.seek(proxy.offset)
        for start in range(0, count, voxels):
            size = min(voxels, count - start)
            chunk = np.frombuffer(stream.read(size * proxy.dtype.itemsize), proxy.dtype, size)
            if _is_scaled(proxy):
                chunk = chunk * np.float64(proxy.slope) + proxy.inter
            yield chunk.astype(_type_of(proxy), copy=False)
        stream.read(1)  # reaching the end verifies the checksum


def _is_scaled(proxy: Any) -> bool:
    return (proxy.slope, proxy.inter) != (1, 0) and proxy.dtype.kind in "iuf"


def _type_of(proxy: Any) -> Any:
    return np.float32 if _is_scaled(proxy) else proxy.dtype.newbyteorder("=")
