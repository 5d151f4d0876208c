"""Read TIFF images and stacks with tifffile."""

from __future__ import annotations

import json
import math
import re
from collections.abc import Set
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import tifffile
from numpy.typing import NDArray
from PIL import Image, ImageSequence

from fedward_imaging.io.formats import without_ending
from fedward_imaging.io.grids import Grid
from fedward_imaging.io.image_file import ImageFile, check_size, millimetres, unreadable
from fedward_imaging.io.itk import read_itk
from fedward_imaging.io.pictures import read_picture, without_alpha
from fedward_protocol.datasets.unopened import is_present, why_unopened


def read_tiff(path: Path, labels: Set[int] | None) -> ImageFile:
    """Read a TIFF file. For a mask, `labels` has the values that it may hold, which decide how a palette is read."""
    with tifffile.TiffFile(path) as tiff:
        page = tiff.pages.first
        shape, axes = _dimensions(tiff)
        check_size(shape)
        _check_complete(tiff, shape)
        is_colour = page.photometric == tifffile.PHOTOMETRIC.RGB
        is_plain = is_colour or page.photometric == tifffile.PHOTOMETRIC.MINISBLACK or page.bitspersample == 1
        is_upright = page.tags.valueof("Orientation", 1) == 1
        if shape == page.shape and not (is_plain and is_upright):
            file = read_picture(path, labels)
            return replace(file, values=_as_shown(file.values, page, is_from_pillow=True)) if labels is None else file
        if not is_upright:
            raise unreadable("a TIFF stack has an orientation tag", "save it upright")
        values = _arrange(_decode(tiff, path, shape), axes)
        if labels is None:
            values = _as_shown(values, page, is_from_pillow=page.compression not in tifffile.TIFF.DECOMPRESSORS)
        is_picture = values.shape[2] == 1
        spacing = [1.0, 1.0, 1.0] if is_picture else _spacing(tiff, path)
        if any(page.extrasamples):
            values = without_alpha(values, is_label=labels is not None)
    grid = Grid(values.shape[:3], np.diag([*spacing, 1.0]), is_picture)
    return ImageFile(values, grid, is_raster=True, is_colour=is_colour and values.shape[3] == 3)


def read_tiff_grid(path: Path) -> Grid:
    """Return the shape and affine of a TIFF file without reading its pixels."""
    with tifffile.TiffFile(path) as tiff:
        shape, axes = _dimensions(tiff)
        check_size(shape)
        _check_complete(tiff, shape)
        sides = _arrange(np.broadcast_to(np.uint8(0), shape), axes).shape[:3]
        is_picture = sides[2] == 1
        spacing = [1.0, 1.0, 1.0] if is_picture else _spacing(tiff, path)
    return Grid(sides, np.diag([*spacing, 1.0]), is_picture)


def spacing_file(path: Path) -> Path | None:
    """Return the CASE.json in which nnU-Net keeps the spacing of CASE_0000.tif, if it exists."""
    stem = without_ending(path.name)
    candidates = [path.with_name(f"{name}.json") for name in (stem, re.sub(r"_\d{4}$", "", stem))]
    return next(filter(is_present, candidates), None)


def _as_shown(values: NDArray[Any], page: Any, *, is_from_pillow: bool) -> NDArray[Any]:
    """Invert the values of a TIFF image in which 0 stands for white, and return any other image unchanged.

    Pillow inverts images of up to 8 bits itself, so those are not inverted again if `is_from_pillow` is set.
    """
    is_inverted = page.photometric == tifffile.PHOTOMETRIC.MINISWHITE and page.bitspersample > 1
    if not is_inverted or (is_from_pillow and page.bitspersample <= 8):
        return values
    white = 2**page.bitspersample - 1 if values.dtype.kind == "u" else values.max()
    return np.asarray(white - (values if values.dtype.kind == "u" else values.astype(np.float32)))


def _dimensions(tiff: Any) -> tuple[tuple[int, ...], str]:
    first, *others = tiff.series
    if all(series.keyframe.is_reduced for series in others):
        return first.shape, first.axes
    # A stack that was written slice by slice.
    if all(series.shape == first.keyframe.shape for series in tiff.series):
        return (len(tiff.series), *first.shape), f"Z{first.axes}"
    raise unreadable("a TIFF file holds several images", "save each as a file")


def _check_complete(tiff: Any, shape: tuple[int, ...]) -> None:
    """Raise EOFError if a TIFF stack is truncated. tifffile itself just returns the slices that are left."""
    tiff.filehandle.seek(tiff.pages.next_page_offset)
    points_to_lost_page = tiff.filehandle.read(tiff.tiff.offsetsize) != bytes(tiff.tiff.offsetsize)
    declared_pages = (tiff.imagej_metadata or {}).get("images", 1)
    if points_to_lost_page or math.prod(shape) < declared_pages * math.prod(tiff.pages.first.shape[:2]):
        raise EOFError


def _decode(tiff: Any, path: Path, shape: tuple[int, ...]) -> NDArray[Any]:
    page = tiff.pages.first
    if page.compression in tifffile.TIFF.DECOMPRESSORS:
        pages = None if shape == tiff.series[0].shape else slice(None)
        return np.asarray(tiff.asarray(key=pages))
    # tifffile alone decodes neither LZW nor JPEG, and Pillow no colours of more than 8 bits.
    if page.samplesperpixel > 1 and page.bitspersample > 8:
        frames = read_itk(path).values.swapaxes(0, 2)
    else:
        with Image.open(path, formats=["TIFF"]) as picture:
            frames = np.stack([np.asarray(each) for each in ImageSequence.Iterator(picture)])
    if page.axes.startswith("S"):
        frames = np.moveaxis(frames, -1, 1)
    return frames.reshape(shape)


def _arrange(values: NDArray[Any], axes: str) -> NDArray[Any]:
    """Order tifffile's axes as (X, Y, Z, channels)."""
    channels = [index for index, axis in enumerate(axes) if axis in "CS"]
    slices = [index for index, axis in enumerate(axes) if axis not in "XYCS"]
    depths = [values.shape[index] for index in slices if values.shape[index] > 1]
    if len(depths) > 1:
        raise unreadable("a TIFF file holds a series of stacks", "save each stack as a file")
    values = values.transpose(axes.index("X"), axes.index("Y"), *slices, *channels)
    return values.reshape(*values.shape[:2], max(depths, default=1), -1)


def _read_spacing_file(file: Path) -> list[float]:
    # The file is named after its case, so the error can only say which file of the case it is.
    title = "the file CASE.json with the spacing of a TIFF stack"
    if cause := why_unopened(file):
        raise unreadable(f"{title} {cause}", "restore it")
    remedy = 'write {"spacing": [z, y, x]} into it'
    try:
        z, y, x = map(float, json.loads(file.read_bytes())["spacing"])
    except json.JSONDecodeError as error:
        raise unreadable(f"{title} is invalid JSON at line {error.lineno}", remedy) from error
    except (ValueError, KeyError, TypeError) as error:
        raise unreadable(f"{title} does not give three numbers", remedy) from error
    return [x, y, z]


def _spacing(tiff: Any, path: Path) -> list[float]:
    if file := spacing_file(path):
        return _read_spacing_file(file)
    if tiff.is_ome:
        pixels = tifffile.xml2dict(tiff.ome_metadata)["OME"]["Image"]["Pixels"]
        if "PhysicalSizeX" in pixels:
            keys = [f"PhysicalSize{axis}" for axis in "XYZ"]
            return [float(pixels.get(key, 1)) * millimetres(pixels.get(f"{key}Unit", "um")) for key in keys]
    if imagej := tiff.imagej_metadata:
        across, down = tiff.pages.first.resolution
        sizes = {"unit": 1 / across, "yunit": 1 / down, "zunit": imagej.get("spacing", 1)}
        return [size * millimetres(imagej.get(key, imagej.get("unit", ""))) for key, size in sizes.items()]
    return [1.0, 1.0, 1.0]
