"""Paint the shapes of an image into one label map."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.boxes import Box, bounding_box, intersection, relative, whole
from fedward_import.importing.annotations.shapes import AnnotationError, Patch, Picture, Size
from fedward_protocol.datasets.labels import label_name


class _Area(NamedTuple):
    layer: int
    value: int
    box: Box
    pixels: NDArray[np.bool_]


def paint(picture: Picture, size: Size, values: Mapping[str, int], note: Callable[[str], None]) -> NDArray[Any]:
    """Return the label map (rows, columns).

    Args:
        picture: the annotations whose shapes are painted.
        size: the width and height of the image's file.
        values: the value of each label, by `label_name`. Unclassified shapes may have none.
        note: receives each warning.

    Raises:
        AnnotationError: the shapes do not belong to an image of this size, or none of them can be painted.
    """
    if picture.size not in (None, size):
        raise AnnotationError("an image and its annotations differ in size; give the one that was annotated")
    areas = _areas(picture, size, values, note)
    if not areas and (picture.shapes or picture.notes):  # an empty mask would say that there is nothing to find
        raise AnnotationError("no shape of an image has a label and covers a pixel; segment its objects, in pixels")
    if not areas:
        note("an image has no shape, so its mask is empty; remove it unless it shows nothing to segment")
    labels = np.zeros(size[::-1], np.min_scalar_type(max(values.values())))
    for area in sorted(areas, key=lambda area: (area.layer, -int(area.pixels.sum()))):
        if area.value and (labels[area.box][area.pixels] == area.value).all():
            note("a shape lies within another of its label; if that is a frame or this a hole, label it background")
        labels[area.box][area.pixels] = area.value
    for area in areas:
        shown = labels[area.box][area.pixels]
        if not (shown == area.value).any():
            note("a shape is wholly covered by those of other labels; correct their order in the tool")
        elif area.value and ((shown != area.value) & (shown != 0)).any():
            note('labels overlap, and the upper one counts; if one includes another, give it both values in "labels"')
    return labels


def _areas(picture: Picture, size: Size, values: Mapping[str, int], note: Callable[[str], None]) -> list[_Area]:
    areas = []
    for shape in picture.shapes:
        if label_name(shape.label) not in values:
            note("objects without a class are left out")
            continue
        patch = shape.draw(size)
        if patch.note:
            note(patch.note)
        if visible := _within(patch, size):
            areas.append(_Area(shape.layer, values[label_name(shape.label)], *visible))
        elif picture.size is None and patch.pixels.any():  # nothing else shows that the image is a crop or shrunk
            raise AnnotationError("an outline lies outside its image; give the image that it was drawn on")
        else:
            note("a shape covers no pixel of its image")
    return areas


def _within(patch: Patch, size: Size) -> tuple[Box, NDArray[np.bool_]] | None:
    """Crop a rasterised shape to the bounding box of its pixels, as far as that box lies in an image of this size.

    Return the box in the image and the cropped pixels, or None if the shape has no pixel in the image.
    """
    rows, columns = patch.pixels.shape
    place = (slice(patch.top, patch.top + rows), slice(patch.left, patch.left + columns))
    frame = relative(whole(size[::-1]), place)
    drawn = bounding_box(patch.pixels)
    box = intersection(drawn, frame) if drawn else None
    return (relative(box, frame), patch.pixels[box].copy()) if box and patch.pixels[box].any() else None
