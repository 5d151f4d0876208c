"""The images and shapes that the readers of all annotation formats return."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

import numpy as np
from numpy.typing import ArrayLike, NDArray
from PIL import Image, ImageDraw
from pydantic import BaseModel, ConfigDict, ValidationError

from fedward_imaging.datasets import read_json
from fedward_protocol.reasons import Reason

MOST_BYTES = 512 << 20
UNCLASSIFIED = ""
BOXES_FILLED = "rectangles are filled; if they only frame an object, they are not masks"
LINES_LEFT_OUT = "a line has no area, and is left out; to draw it, give --line-width in pixels"

Size = tuple[int, int]
"""Width and height."""


class AnnotationError(Exception):
    """A file or an image cannot be imported; the message has the cause and the remedy."""


class Record(BaseModel):
    """The base of the pydantic models for the objects in an annotation tool's files. Unknown fields are ignored."""

    model_config = ConfigDict(allow_inf_nan=False, coerce_numbers_to_str=True, str_strip_whitespace=True)


R = TypeVar("R", bound=Record)


class Patch(NamedTuple):
    """A shape's pixels (rows, columns), with their top left corner in the image. They may reach beyond it."""

    pixels: NDArray[np.bool_]
    left: int = 0
    top: int = 0
    note: str = ""


@dataclass(frozen=True, slots=True)
class Shape:
    """One annotated object in an image.

    Attributes:
        draw: rasterises the shape for an image of the given size, or raises AnnotationError.
        layer: the painting order: a higher layer covers a lower one. Within a layer, smaller shapes are on top.
        name: what a person has called an object without a class.
        is_detection: the object is a QuPath detection, which a program has found within an outline.
    """

    label: str
    draw: Callable[[Size], Patch]
    layer: int = 0
    name: str = ""
    is_detection: bool = False


@dataclass(frozen=True, slots=True)
class Picture:
    """The annotations of one image.

    Attributes:
        name: the image's path as the file gives it.
        size: the width and height of the annotated image, if the file gives them.
        labels: the labels that the file defines, whether or not they are drawn.
        subset: a name that may be that of the image's split.
        embedded: the image's own file, if the annotations hold it.
        is_annotated: False if the file only lists the image, as that of a challenge's test set does.
        notes: warnings for the import's report.
    """

    name: str
    shapes: Sequence[Shape]
    size: Size | None = None
    labels: Sequence[str] = ()
    subset: str = ""
    embedded: bytes | None = None
    is_annotated: bool = True
    notes: Sequence[str] = ()


def read_document(path: Path) -> Any:
    """Read a tool's JSON file."""
    return read_json(path, Reason.DATASET_FORMAT_UNKNOWN, MOST_BYTES)


def parse(model: type[R], content: Any, place: str = "") -> R:
    """Validate `content` from an annotation file against a pydantic model, and return the parsed object.

    Raise AnnotationError with the first faulty field. `place` is the dotted path of `content` within the file.
    """
    try:
        return model.model_validate(content)
    except ValidationError as error:
        first = error.errors()[0]
        steps = [str(step) for step in first["loc"] if isinstance(step, int) or step.isidentifier()]
        field = ".".join(filter(None, [place, *steps])) or "the file"
        raise AnnotationError(f"{field} is faulty ({first['msg']}); export the annotations again") from None


def checked_points(coordinates: ArrayLike, size: Size) -> NDArray[np.float64]:
    """Return the coordinates of an outline as an array (N, 2) of x and y.

    Raise AnnotationError if they are not pairs of numbers, or lie far outside an image of this `size`.
    """
    flat = np.asarray(coordinates, np.float64).ravel()
    if not flat.size or flat.size % 2:
        raise AnnotationError("an outline does not consist of pairs of x and y; export the annotations again")
    points = flat.reshape(-1, 2)
    if not ((points >= -max(size)) & (points <= 2 * max(size))).all():
        raise AnnotationError("an outline reaches far beyond its image; give the image that it was drawn on")
    return points


class Band:
    """A canvas of only those rows of an image that a shape reaches, so that a small shape on a slide is drawn quickly.

    Args:
        points: the shape's points (N, 2) in the image.
        reach: how far the shape extends beyond them.
        size: the size of the image.

    Attributes:
        points: the shape's points on the canvas.
    """

    def __init__(self, points: NDArray[np.float64], reach: float, size: Size) -> None:
        width, height = size
        self._top = min(max(math.floor(points[:, 1].min() - reach) - 1, 0), height - 1)
        bottom = min(math.ceil(points[:, 1].max() + reach) + 2, height)
        self._canvas = Image.new("1", (width, max(bottom - self._top, 1)))
        self.pen = ImageDraw.Draw(self._canvas)
        self.points = [(x, y - self._top) for x, y in points.tolist()]

    def patch(self) -> Patch:
        """Return what `pen` has drawn."""
        left, top, right, bottom = self._canvas.getbbox() or (0, 0, 1, 1)
        return Patch(np.asarray(self._canvas.crop((left, top, right, bottom)).convert("L")) > 0, left, self._top + top)


def draw_line(coordinates: ArrayLike, width: int, size: Size) -> Patch:
    """Draw a line through points, with a width in pixels."""
    band = Band(checked_points(coordinates, size), width, size)
    band.pen.line(band.points, fill=1, width=width, joint="curve")
    return band.patch()
