"""Read the annotations in an XML file of the format "CVAT for images 1.1".

Polygons are filled with pycocotools, as CVAT itself fills them.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Annotated
from xml.etree import ElementTree

import numpy as np
from numpy.typing import NDArray
from pydantic import BeforeValidator, NonNegativeInt, PositiveInt

from fedward_imaging.datasets import read_text
from fedward_import.importing.annotations.coco import expand_runs, fill_polygons
from fedward_import.importing.annotations.shapes import (
    BOXES_FILLED,
    LINES_LEFT_OUT,
    MOST_BYTES,
    AnnotationError,
    Patch,
    Picture,
    Record,
    Shape,
    Size,
    checked_points,
    draw_line,
    parse,
)
from fedward_protocol.reasons import Reason

_ELLIPSE_CORNERS = 360
_LISTED = BeforeValidator(re.compile("[,;]").split)


class _Image(Record):
    name: str
    width: int
    height: int
    subset: str = ""


class _Object(Record):
    label: str
    z_order: int = 0


class _Polygon(Record):
    points: Annotated[list[float], _LISTED]


class _Box(Record):
    xtl: float
    ytl: float
    xbr: float
    ybr: float
    rotation: float = 0


class _Ellipse(Record):
    cx: float
    cy: float
    rx: float
    ry: float
    rotation: float = 0


class _Mask(Record):
    rle: Annotated[list[NonNegativeInt], _LISTED]
    left: int
    top: int
    width: PositiveInt
    height: PositiveInt


def read_cvat(path: Path, line_width: int | None = None) -> list[Picture]:
    """Return the annotated images that a CVAT XML file lists. Polylines are drawn only if `line_width` is given."""
    text = read_text(path, Reason.DATASET_FORMAT_UNKNOWN, most_bytes=MOST_BYTES)
    if "<!DOCTYPE" in text:  # its entities could fill the memory
        raise AnnotationError("the file has a DOCTYPE, which CVAT does not write; export the annotations again")
    try:
        root = ElementTree.fromstring(text.strip())  # noqa: S314 - without a DOCTYPE there are no entities
    except ElementTree.ParseError as error:
        raise AnnotationError(f"the file is invalid XML ({error}); export the annotations again") from None
    if root.find("track") is not None:
        raise AnnotationError('the file has the tracks of a video; export it as "CVAT for images 1.1"')
    labels = [name.text.strip() for name in root.iterfind("meta//labels/label/name") if name.text]
    return [_annotated(element, labels, line_width) for element in root.iterfind("image")]


def _annotated(element: ElementTree.Element, labels: list[str], line_width: int | None) -> Picture:
    image = parse(_Image, element.attrib, "image")
    drawn = [child for child in element if child.tag != "tag"]
    drawers = dict(_DRAWERS)
    if line_width:
        drawers["polyline"] = partial(_draw_polyline, line_width)
    areas = [child for child in drawn if child.tag in drawers]
    notes = [
        LINES_LEFT_OUT if child.tag == "polyline" else f"a shape of the kind {child.tag} has no area, and is left out"
        for child in drawn
        if child.tag not in drawers
    ]
    notes += [BOXES_FILLED for child in areas if child.tag == "box"]
    shapes = []
    for child in areas:
        found = parse(_Object, child.attrib, child.tag)
        shapes.append(Shape(found.label, partial(drawers[child.tag], child.attrib), found.z_order))
    return Picture(image.name, shapes, (image.width, image.height), labels, image.subset, notes=notes)


def _draw_polygon(attributes: Mapping[str, str], size: Size) -> Patch:
    return fill_polygons([parse(_Polygon, attributes, "polygon").points], size)


def _draw_polyline(width: int, attributes: Mapping[str, str], size: Size) -> Patch:
    return draw_line(parse(_Polygon, attributes, "polyline").points, width, size)


def _draw_box(attributes: Mapping[str, str], size: Size) -> Patch:
    box = parse(_Box, attributes, "box")
    corners = np.array([(box.xtl, box.ytl), (box.xbr, box.ytl), (box.xbr, box.ybr), (box.xtl, box.ybr)])
    return fill_polygons([_turned(corners, box.rotation)], size)


def _draw_ellipse(attributes: Mapping[str, str], size: Size) -> Patch:
    ellipse = parse(_Ellipse, attributes, "ellipse")
    angles = np.linspace(0, 2 * np.pi, _ELLIPSE_CORNERS, endpoint=False)
    rim = np.column_stack([ellipse.cx + ellipse.rx * np.cos(angles), ellipse.cy + ellipse.ry * np.sin(angles)])
    return fill_polygons([_turned(rim, ellipse.rotation)], size)


def _draw_mask(attributes: Mapping[str, str], size: Size) -> Patch:
    mask = parse(_Mask, attributes, "mask")
    checked_points([mask.left, mask.top, mask.left + mask.width, mask.top + mask.height], size)
    return Patch(expand_runs(mask.rle, mask.height, mask.width), mask.left, mask.top)


def _turned(points: NDArray[np.float64], degrees: float) -> NDArray[np.float64]:
    """Turn points clockwise, as seen on the screen, around their centre."""
    if not degrees:
        return points
    cosine, sine = np.cos(np.radians(degrees)), np.sin(np.radians(degrees))
    centre = points.mean(axis=0)
    return np.asarray(centre + (points - centre) @ np.array([[cosine, sine], [-sine, cosine]]))


_DRAWERS: dict[str, Callable[[Mapping[str, str], Size], Patch]] = {
    "polygon": _draw_polygon,
    "box": _draw_box,
    "ellipse": _draw_ellipse,
    "mask": _draw_mask,
}
