"""Read TIFF images and stacks with tifffile."""

from __future__ import annotations

import math
import re
from collections.abc import Set
from pathlib import Path
from typing import Any

import numpy as np
import tifffile
from numpy.typing import NDArray
from PIL import Image

from fedward_imaging.io.formats import without_ending
from fedward_imaging.io.grids import Grid
from fedward_imaging.io.image_file import ImageFile, check_size, millimetres, unreadable
from fedward_imaging.io.palettes import mask_numbers
from fedward_imaging.io.pictures import as_upright, without_alpha
from fedward_protocol.datasets.unopened import is_present, why_unopened
from fedward_protocol.parsing.json_text import JsonError, parse_json
from fedward_protocol.parsing.text import NotTextError, decode_text

_PHOTOMETRIC = tifffile.PHOTOMETRIC
_GREY = (_PHOTOMETRIC.MINISBLACK, _PHOTOMETRIC.MINISWHITE)
_COLOUR_MODES = {_PHOTOMETRIC.SEPARATED: "CMYK", _PHOTOMETRIC.YCBCR: "YCbCr", _PHOTOMETRIC.CIELAB: "LAB"}
"""Pillow's names of the colour spaces that are converted to RGB."""
_JPEG = (tifffile.COMPRESSION.OJPEG, tifffile.COMPRESSION.JPEG, tifffile.COMPRESSION.JPEG_LOSSY)
_MAX_SPACING_BYTES = 32 << 20
_SIGNATURES = (b"II*\0", b"MM\0*", b"II+\0", b"MM\0+")


def is_tiff(path: Path) -> bool:
    """Return whether a file is a TIFF file, whatever its ending."""
    with path.open("rb") as stream:
        return stream.read(4) in _SIGNATURES


def read_tiff(path: Path, labels: Set[int] | None) -> ImageFile:
    """Read a scan as a viewer shows it, or a mask's stored numbers.

    `labels` is None for a scan. For a mask it holds the allowed values, which decide how a palette is interpreted.
    """
    with tifffile.TiffFile(path) as tiff:
        page = tiff.pages.first
        shape, axes = _dimensions(tiff)
        check_size(shape)
        _check_complete(tiff, shape)
        for each in tiff.pages:
            _check_strips(each)
        values = _arrange(_decode(tiff, shape), axes)
        is_picture = values.shape[2] == 1
        orientation = int(page.tags.valueof("Orientation") or 1)
        if orientation != 1 and not is_picture:
            raise unreadable("a TIFF stack has an orientation tag", "save it upright")
        if any(page.extrasamples) and page.photometric not in _COLOUR_MODES:
            values = without_alpha(values, is_label=labels is not None)
        # The palette of a stack, or of several channels, is only the table with which ImageJ displays them.
        has_palette = page.photometric == _PHOTOMETRIC.PALETTE and values.shape[2:] == (1, 1)
        is_colour = _has_colour_channels(page) or (has_palette and labels is None)
        if has_palette:
            values = _by_palette(values, page, labels)
        elif is_colour:
            values = _in_rgb(values, page)
        if page.photometric == _PHOTOMETRIC.MINISWHITE and page.bitspersample > 1 and labels is None:
            values = _inverted(values, page.bitspersample)
        spacing = [1.0, 1.0, 1.0] if is_picture else _spacing(tiff, path)
    values = as_upright(values, orientation)
    return ImageFile(
        values,
        Grid(values.shape[:3], np.diag([*spacing, 1.0]), is_picture),
        is_raster=True,
        is_colour=is_colour and values.shape[3] == 3,
        is_lossy=page.compression in _JPEG,
        exif_orientation=orientation,
        has_palette=has_palette,
    )


def tiff_has_colours(path: Path) -> bool:
    """Return whether a TIFF file has colour channels or a palette, by its header."""
    with tifffile.TiffFile(path) as tiff:
        return tiff.pages.first.photometric not in _GREY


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


def _has_colour_channels(page: Any) -> bool:
    return page.photometric == _PHOTOMETRIC.RGB or (page.photometric in _COLOUR_MODES and page.samplesperpixel > 1)


def _by_palette(indices: NDArray[Any], page: Any, labels: Set[int] | None) -> NDArray[Any]:
    # The format asks for 16 bits. As in libtiff, a table without a value above 255 has 8.
    palette = (page.colormap.T >> (8 if page.colormap.max() > 255 else 0)).astype(np.uint8)
    if labels is None:
        return np.asarray(palette[indices[..., 0]])
    return mask_numbers(indices[:, :, 0, 0], palette, labels)[:, :, None, None]


def _in_rgb(values: NDArray[Any], page: Any) -> NDArray[Any]:
    mode = _COLOUR_MODES.get(page.photometric)
    # JPEG's decoder has converted its YCbCr.
    if mode is None or (mode == "YCbCr" and page.compression in _JPEG):
        return values
    if values.dtype != np.uint8 or page.extrasamples:
        raise unreadable(f"a TIFF file has {mode} colours of more than 8 bits, or further channels", "save it as RGB")
    row = Image.frombytes(mode, (math.prod(values.shape[:3]), 1), values.tobytes())
    return np.asarray(row.convert("RGB")).reshape(*values.shape[:3], 3)


def _inverted(values: NDArray[Any], bits: int) -> NDArray[Any]:
    if values.dtype.kind == "u":
        return np.asarray(2**bits - 1 - values)
    return np.asarray(values.max() - values.astype(np.float32))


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
    # OME's metadata can declare slices that no file has.
    lacks_slices = tiff.is_ome and any(page is None for page in tiff.series[0])
    if points_to_lost_page or lacks_slices or math.prod(shape) < declared_pages * math.prod(tiff.pages.first.shape[:2]):
        raise EOFError


def _check_strips(page: Any) -> None:
    """Raise a RefusedError if a page declares pixels that its file lacks, which tifffile would fill with zeros."""
    layout = page.keyframe
    ends = (start + count for start, count in zip(page.dataoffsets, page.databytecounts, strict=False))
    is_cut = max(ends, default=0) > page.parent.filehandle.size
    lacks_strips = min(len(page.dataoffsets), len(page.databytecounts)) < math.prod(layout.chunked)
    if is_cut or lacks_strips:
        raise unreadable(
            f"a file is truncated: it is too small for its {layout.size:,} pixels", "copy or export it again"
        )


def _decode(tiff: Any, shape: tuple[int, ...]) -> NDArray[Any]:
    compression = tiff.pages.first.compression
    if compression not in tifffile.TIFF.DECOMPRESSORS:
        raise unreadable(f"a TIFF file has the unknown compression {compression:d}", "save it with LZW")
    try:
        values = np.asarray(tiff.asarray(key=None if shape == tiff.series[0].shape else slice(None)))
    except NotImplementedError as error:
        cause = "a TIFF file has a rare encoding, such as subsampled colours without JPEG"
        raise unreadable(cause, "save it as a grey or RGB image with LZW") from error
    return values.astype(np.uint8) if values.dtype == bool else values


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
    if file.stat().st_size > _MAX_SPACING_BYTES:
        raise unreadable(f"{title} is larger than {_MAX_SPACING_BYTES >> 20} MiB", remedy)
    try:
        z, y, x = map(float, parse_json(decode_text(file.read_bytes()))["spacing"])
    except (JsonError, NotTextError) as error:
        raise unreadable(f"{title} {error}", remedy) from error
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
