"""Read LabelMe's file of one image. Pillow draws the shapes, as it does in LabelMe's own export."""

from __future__ import annotations

import io
import math
from functools import partial
from pathlib import Path

import numpy as np
from PIL import Image
from pydantic import Base64Bytes, Field

from fedward_import.importing.annotations.shapes import (
    BOXES_FILLED,
    AnnotationError,
    Band,
    Patch,
    Picture,
    Record,
    Shape,
    Size,
    checked_points,
    parse,
    read_document,
)

_STROKE = 10
"""The default width of a line or a point, in pixels."""
_STROKED = f"lines and points are drawn {_STROKE} pixels wide, as LabelMe does"
_NOTES = {"rectangle": BOXES_FILLED, "line": _STROKED, "linestrip": _STROKED, "point": _STROKED}


class _Shape(Record):
    label: str
    points: list[tuple[float, float]]
    shape_type: str | None = None
    mask: Base64Bytes | None = None


class _File(Record):
    shapes: list[_Shape]
    path: str | None = Field(None, alias="imagePath")
    data: Base64Bytes | None = Field(None, alias="imageData")
    width: int | None = Field(None, alias="imageWidth")
    height: int | None = Field(None, alias="imageHeight")


def read_labelme(path: Path, line_width: int | None = None) -> list[Picture]:
    """Return the file's image. A later shape covers an earlier one."""
    file = parse(_File, read_document(path))
    shapes = [
        Shape(shape.label, partial(_draw, shape, line_width or _STROKE), layer)
        for layer, shape in enumerate(file.shapes)
    ]
    size = (file.width, file.height) if file.width and file.height else None
    notes = [_NOTES[shape.shape_type] for shape in file.shapes if shape.shape_type in _NOTES]
    if line_width:
        notes = [note for note in notes if note != _STROKED]
    return [Picture(file.path or path.stem, shapes, size, embedded=file.data, notes=notes)]


def _draw(shape: _Shape, stroke: int, size: Size) -> Patch:
    points = checked_points(shape.points, size)
    kind = shape.shape_type or "polygon"
    radius = math.dist(points[0], points[-1]) if kind == "circle" else 0
    band = Band(points, radius + stroke, size)
    pen = band.pen
    match kind, band.points:
        case "polygon" | "oriented_rectangle", [_, _, _, *_]:
            pen.polygon(band.points, fill=1, outline=1)
        case "rectangle", [_, _] | [_, _, _, _]:
            pen.rectangle([*np.min(band.points, axis=0), *np.max(band.points, axis=0)], fill=1)
        case "circle", [centre, _]:
            pen.circle(centre, radius, fill=1)
        case "point", [centre]:
            pen.circle(centre, stroke / 2, fill=1)
        case "line" | "linestrip", _:
            pen.line(band.points, fill=1, width=stroke, joint="curve")
        case "mask", [_, _] if shape.mask:
            left, top = shape.points[0]
            return _stored_mask(shape.mask, int(left), int(top))
        case _:
            raise AnnotationError(f"a {kind[:32]} with {len(points)} points cannot be filled; redraw it as a polygon")
    return band.patch()


def _stored_mask(content: bytes, left: int, top: int) -> Patch:
    try:
        with Image.open(io.BytesIO(content), formats=["PNG"]) as picture:
            return Patch(np.asarray(picture.convert("L")) > 0, left, top)
    except (OSError, SyntaxError, Image.DecompressionBombError):
        raise AnnotationError("the mask of a shape is damaged; save the annotations again") from None
