"""Read COCO's instances: run lengths, and polygons, which the format's own library pycocotools fills."""

from __future__ import annotations

import re
import warnings
from collections import defaultdict
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray
from pycocotools import mask as coco_masks
from pydantic import NonNegativeInt

from fedward_import.importing.annotations.shapes import (
    AnnotationError,
    Patch,
    Picture,
    Record,
    Shape,
    Size,
    checked_points,
    parse,
    read_document,
)

_COMPRESSED_RUNS = re.compile("([P-o]{0,6}[0-O])+")
"""Matches valid compressed run lengths."""
_HOLE_FILLED = "a polygon lies within others of its object, and is filled; to keep holes, export run lengths"
_WRONG_RUNS = "the run lengths of a mask do not add up to its size; export the annotations again"


class _Image(Record):
    id: str
    file_name: str
    width: int | None = None
    height: int | None = None


class _Category(Record):
    id: str
    name: str


class _Runs(Record):
    size: tuple[int, int]
    counts: list[NonNegativeInt] | str


class _Annotation(Record):
    image_id: str
    category_id: str
    segmentation: list[list[float]] | _Runs | None = None


class _File(Record):
    images: list[_Image]
    categories: list[_Category]
    annotations: Sequence[_Annotation] = ()


def read_coco(path: Path) -> list[Picture]:
    """Return the images of a file."""
    file = parse(_File, read_document(path))
    names = {category.id: category.name for category in file.categories}
    images = {image.id: image for image in file.images}
    if len(images) < len(file.images) or len(names) < len(file.categories):
        raise AnnotationError("two images or two categories have the same id; give each its own")
    shapes = defaultdict(list)
    for index, annotation in enumerate(file.annotations):
        if annotation.image_id not in images or annotation.category_id not in names:
            raise AnnotationError(f"annotations.{index} has an unknown image_id or category_id; correct or remove it")
        shapes[annotation.image_id].append(Shape(names[annotation.category_id], partial(_draw, annotation)))
    labels = list(names.values())
    return [
        Picture(image.file_name, shapes[image.id], _size(image), labels, path.stem, is_annotated=bool(file.annotations))
        for image in file.images
    ]


def fill_polygons(polygons: Sequence[ArrayLike], size: Size) -> Patch:
    """Return the union of the filled polygons as a mask. Polygons with fewer than three points are skipped."""
    outlines = [points for polygon in polygons if len(points := checked_points(polygon, size)) > 2]
    if not outlines:
        return Patch(np.zeros((0, 0), bool))
    # Only the outlines' bounding box is filled, because a slide has thousands of small objects.
    every = np.concatenate(outlines)
    corner = np.clip(np.floor(every.min(axis=0)) - 1, 0, np.subtract(size, 1))
    width, height = (np.clip(np.ceil(every.max(axis=0)) + 2, corner + 1, size) - corner).astype(int).tolist()
    runs = coco_masks.frPyObjects([(_on_grid(points) - corner).ravel().tolist() for points in outlines], height, width)
    pixels = _decode(coco_masks.merge(runs))
    areas = [area for each in runs if (area := int(coco_masks.area(each)))]
    may_have_hole = len(areas) > 1 and sum(areas) - np.count_nonzero(pixels) >= min(areas)
    left, top = corner.astype(int).tolist()
    return Patch(pixels, left, top, _HOLE_FILLED if may_have_hole else "")


def _on_grid(points: NDArray[np.float64]) -> NDArray[np.float64]:
    """Round points to fifths of a pixel as pycocotools does, so that a shift cannot change how they are rounded."""
    return np.where(points < 0, points, np.floor(5 * points + 0.5) / 5)


def expand_runs(counts: Sequence[int], lines: int, length: int) -> NDArray[np.bool_]:
    """Decode a run-length encoding into a mask of the shape (lines, length).

    `counts` holds the lengths of alternating runs of background and foreground, beginning with background.
    """
    if sum(counts) != lines * length:
        raise AnnotationError(_WRONG_RUNS)
    return np.repeat(np.arange(len(counts)) % 2 == 1, counts).reshape(lines, length)


def _size(image: _Image) -> Size | None:
    return (image.width, image.height) if image.width and image.height else None


def _draw(annotation: _Annotation, size: Size) -> Patch:
    segmentation = annotation.segmentation
    if not segmentation:
        raise AnnotationError('an object has a box but no "segmentation"; segment it, or remove it')
    if isinstance(segmentation, list):
        return fill_polygons(segmentation, size)
    if segmentation.size != size[::-1]:
        raise AnnotationError("a mask and its image differ in size; give the image that it was drawn on")
    counts = segmentation.counts
    return _patch_of_runs(_unpacked(counts) if isinstance(counts, str) else counts, size)


def _patch_of_runs(counts: Sequence[int], size: Size) -> Patch:
    """Decode only those columns of a mask that its object covers."""
    width, height = size
    if sum(counts) != width * height or min(counts) < 0:
        raise AnnotationError(_WRONG_RUNS)
    if len(counts) == 1:
        return Patch(np.zeros((0, 0), bool))
    left, first = divmod(counts[0], height)
    # The last run is background if the number of runs is odd.
    runs = [first, *counts[1 : len(counts) // 2 * 2]]
    runs.append(-sum(runs) % height)
    return Patch(expand_runs(runs, sum(runs) // height, height).T, left)


def _unpacked(text: str) -> list[int]:
    """Return the run lengths in a compressed text. pycocotools only turns it into a mask of the whole image."""
    if not _COMPRESSED_RUNS.fullmatch(text):
        raise AnnotationError(_WRONG_RUNS)
    counts: list[int] = []
    for digits in re.findall("[P-o]*[0-O]", text):
        # Each character has five bits of a signed number, the lowest first.
        bits = 5 * len(digits)
        number = sum(((ord(digit) - ord("0")) & 31) << 5 * place for place, digit in enumerate(digits))
        if number >> bits - 1:
            number -= 1 << bits
        # From the fourth run on, the number is the difference to the run before last.
        counts.append(number + (counts[-2] if len(counts) > 2 else 0))
    return counts


def _decode(runs: dict[str, Any]) -> NDArray[np.bool_]:
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):  # of NumPy 2, about pycocotools
        return np.asarray(coco_masks.decode(runs) > 0)
