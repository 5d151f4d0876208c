"""Read an image file of any supported format.

To add a format, write a reader that returns an `ImageFile`, and add its ending to `formats.ENDINGS`. Call it from
`_read`, and read only the header in `_read_grid`. If an image is several files, list them in `companions`.
"""

from __future__ import annotations

import re
from collections.abc import Set
from pathlib import Path

from fedward_imaging.io import formats
from fedward_imaging.io.grids import Grid, VoxelSizeError, is_invertible
from fedward_imaging.io.image_file import ImageFile, check_size, unreadable
from fedward_imaging.io.itk import read_itk, read_itk_grid
from fedward_imaging.io.nifti import is_minc1, read_minc1, read_minc1_grid, read_nifti, read_nifti_grid
from fedward_imaging.io.nrrd_files import MAX_HEADER_BYTES, read_nrrd, read_nrrd_grid
from fedward_imaging.io.palettes import PaletteError
from fedward_imaging.io.pictures import picture_has_colours, read_picture, read_picture_grid
from fedward_imaging.io.tiff import is_tiff, read_tiff, read_tiff_grid, spacing_file, tiff_has_colours
from fedward_protocol.reasons import RefusedError


def read_file(path: Path, labels: Set[int] | None = None) -> ImageFile:
    """Read a file by its ending.

    Args:
        path: the file.
        labels: if it is a label map, the values that it may hold. They decide how a palette is read.

    Raises:
        RefusedError: CASE_UNREADABLE, without the file's name.
    """
    ending = formats.ending_of(path.name)
    if not ending:
        raise unreadable(
            "a file has an unknown extension",
            "convert it to NIfTI, NRRD, MetaImage, PNG, TIFF or JPEG, or for DICOM run `fedward data import`",
        )
    try:
        file = _read(path, ending, labels)
    except RefusedError:
        raise
    except PaletteError as error:
        raise unreadable(str(error), 'give the "labels" in dataset.json as colours') from error
    except VoxelSizeError as error:
        raise unreadable(str(error), "convert it again from its DICOM, or write the right size into both") from error
    except PermissionError as error:
        raise unreadable("permission to read a file was denied", "correct its permissions") from error
    except MemoryError as error:
        raise unreadable("a file does not fit into memory", "crop it, or allow more memory") from error
    except Exception as error:  # a damaged file makes its reader raise anything, with the file's name in it
        kind = "NIfTI" if ending in formats.NIFTI else ending
        cause = f"a file is truncated, damaged or not a valid {kind} image ({type(error).__name__})"
        remedy = "copy or export it again"
        raise unreadable(cause, remedy) from error
    if file.values.dtype.kind not in "biuf":
        raise unreadable("a file holds no real numbers", "for complex values, save the magnitude")
    if not is_invertible(file.grid.affine):
        raise unreadable("a file's header gives its voxels no size or direction", "export it again")
    return file


def _read(path: Path, ending: str, labels: Set[int] | None) -> ImageFile:
    if not path.is_file():  # opening a pipe would block
        raise FileNotFoundError
    if ending in formats.NIBABEL:
        return read_nifti(path)
    if ending in formats.NRRD:
        return read_nrrd(path)
    if ending in formats.PICTURES:
        return read_tiff(path, labels) if is_tiff(path) else read_picture(path, labels)
    if ending in formats.MINC and is_minc1(path):
        return read_minc1(path)
    return read_itk(path)


def read_grid(path: Path) -> Grid | None:
    """Return an image's voxel grid from its file's header alone; None if it is unreadable or invalid."""
    try:
        grid = _read_grid(path, formats.ending_of(path.name))
        check_size(grid.shape)
    except Exception:  # noqa: BLE001 - a damaged file makes its reader raise anything
        return None
    is_sound = len(grid.shape) == 3 and (grid.is_picture or is_invertible(grid.affine))
    return grid if is_sound else None


def _read_grid(path: Path, ending: str) -> Grid:
    if not ending or not path.is_file():
        raise FileNotFoundError
    if ending in formats.NIBABEL:
        return read_nifti_grid(path)
    if ending in formats.NRRD:
        return read_nrrd_grid(path)
    if ending in formats.PICTURES:
        return read_tiff_grid(path) if is_tiff(path) else read_picture_grid(path)
    if ending in formats.MINC and is_minc1(path):
        return read_minc1_grid(path)
    return read_itk_grid(path)


def may_have_colours(path: Path) -> bool:
    """Return whether a file is a 2D image with colour channels or a palette, by its header."""
    if formats.ending_of(path.name) not in formats.PICTURES or not path.is_file():
        return False
    try:
        return tiff_has_colours(path) if is_tiff(path) else picture_has_colours(path)
    except Exception:  # noqa: BLE001 - a damaged file makes its reader raise anything
        return False


def companions(path: Path) -> list[Path]:
    """List the files that must be copied with an image: the voxels of a detached header, or a TIFF's spacing."""
    ending = formats.ending_of(path.name)
    found: list[Path | None] = []
    if ending in formats.TIFF:
        found = [spacing_file(path)]
    elif ending in (".hdr", ".hdr.gz"):
        stem = formats.without_ending(path.name)
        found = [path.with_name(stem + other) for other in (".img", ".img.gz", ".mat")]
    elif ending.endswith((".mhd", ".nhdr")):
        with path.open(errors="replace") as header:
            names = re.findall(r"(?m)^(?:ElementDataFile *=|data ?file:)(.+)$", header.read(MAX_HEADER_BYTES))
        found = [path.parent / name.strip() for name in names]
    return [each for each in found if each is not None and each.is_file()]
