"""Read 2D images with Pillow. X runs across and Y down, as a viewer shows them."""

from __future__ import annotations

from collections.abc import Set
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray
from PIL import ExifTags, Image, ImageOps

from fedward_imaging.io.grids import Grid
from fedward_imaging.io.image_file import ImageFile, unreadable, with_four_axes
from fedward_imaging.io.itk import read_itk
from fedward_imaging.io.palettes import mask_numbers, palette_of

_FORMATS = ("PNG", "JPEG", "BMP", "GIF")


def read_picture(path: Path, labels: Set[int] | None) -> ImageFile:
    """Read a 2D image such as a PNG or JPEG file.

    `labels` is None for a scan. For a mask it holds the allowed values, which decide how a palette is interpreted.
    """
    with _open(path) as picture:
        # A camera's further frames (MPO) are previews.
        if picture.format in ("PNG", "GIF") and getattr(picture, "n_frames", 1) > 1:
            raise unreadable("an image is an animation", "save each frame as a file")
        has_palette = picture.mode == "P"
        is_lossy = picture.format in ("JPEG", "MPO")
        orientation = picture.getexif().get(ExifTags.Base.Orientation) or 1
        if picture.format == "PNG" and _has_deep_colour(path):
            if orientation != 1:
                raise unreadable("a 16-bit colour image has an EXIF orientation", "save it upright")
            values = read_itk(path).values  # Pillow drops the lower 8 bits
        else:
            ImageOps.exif_transpose(picture, in_place=True)
            values = with_four_axes(_pixels(picture, labels).swapaxes(0, 1), 2)
    values = without_alpha(values, is_label=labels is not None)
    grid = Grid(values.shape[:3], np.eye(4), is_picture=True)
    return ImageFile(
        values,
        grid,
        is_raster=True,
        is_colour=values.shape[3] == 3,
        is_lossy=is_lossy,
        exif_orientation=orientation,
        has_palette=has_palette,
    )


def read_picture_grid(path: Path) -> Grid:
    """Return the size of a 2D image as a grid with an identity affine, reading only the file's header."""
    with _open(path) as picture:
        return Grid((*picture.size, 1), np.eye(4), is_picture=True)


def exif_orientation(path: Path) -> int:
    """Return the EXIF orientation of a 2D image, which is 1 if it is stored upright."""
    with _open(path) as picture:
        orientation = picture.getexif().get(ExifTags.Base.Orientation, 1)
    return int(orientation) if orientation in range(2, 9) else 1


def as_stored(values: NDArray[Any], orientation: int) -> NDArray[Any]:
    """Turn upright values (X, Y, ...) back to how a 2D image with this EXIF orientation stores its pixels."""
    if orientation in (2, 3, 6, 7):
        values = values[::-1]
    if orientation in (3, 4, 7, 8):
        values = values[:, ::-1]
    return values.swapaxes(0, 1) if orientation in (5, 6, 7, 8) else values


def as_upright(values: NDArray[Any], orientation: int) -> NDArray[Any]:
    """Undo `as_stored`."""
    # The two quarter turns undo each other, and every other orientation undoes itself.
    return as_stored(values, {6: 8, 8: 6}.get(orientation, orientation))


def picture_has_colours(path: Path) -> bool:
    """Return whether a 2D image has colour channels or a palette, by its header."""
    with _open(path) as picture:
        return Image.getmodebase(picture.mode) != "L"


def without_alpha(values: NDArray[Any], *, is_label: bool) -> NDArray[Any]:
    """Drop the alpha channel of a 2D image with two or four channels.

    If a mask is drawn only in its alpha channel, return that channel instead.
    """
    if values.shape[3] not in (2, 4):
        return values
    colours = values[..., :-1]
    is_visible = values[..., -1] > 0
    if is_label and not is_visible.all() and not np.array_equal(is_visible, colours.any(axis=3)):
        if (colours == colours[0, 0, 0]).all():
            return values[..., -1:]
        raise unreadable("a label map is drawn with transparency", "save it as a greyscale image with background 0")
    return colours


def _open(path: Path) -> Image.Image:
    try:
        return Image.open(path, formats=_FORMATS)
    except Image.DecompressionBombError as error:
        raise unreadable("an image has more than 178 million pixels", "cut it into tiles") from error


def _has_deep_colour(path: Path) -> bool:
    with path.open("rb") as stream:
        bit_depth, colour_type = stream.read(26)[24:]
    return bit_depth == 16 and colour_type != 0


def _pixels(picture: Image.Image, labels: Set[int] | None) -> NDArray[Any]:
    if picture.mode == "P" and labels is not None:
        return mask_numbers(np.asarray(picture), palette_of(picture), labels)
    if picture.mode == "1":
        return np.asarray(picture).astype(np.uint8)
    if picture.mode in ("P", "PA", "CMYK", "YCbCr"):
        return np.asarray(picture.convert("RGBA"))
    return np.asarray(picture)
