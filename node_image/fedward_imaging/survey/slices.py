"""Draw slices of a scan with the outlines of its labels."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import numpy as np
from PIL import Image

from fedward_imaging.datasets.checking import Scan
from fedward_imaging.outlines import (
    PLANES,
    Colour,
    Outline,
    as_pixels,
    clearest_window,
    draw,
    fullest_slice,
    has_body_axes,
    show_window,
)
from fedward_imaging.survey.measurements import mask_of

EDGE = 320
"""Pixels along the longer edge of a slice."""


@dataclass(frozen=True, slots=True)
class Slice:
    """A drawn slice of a scan, with the names of the labels that it shows.

    `plane` is a caption that names the anatomical plane and the direction from the picture's left edge to its right,
    and the window of a CT.
    """

    picture: Image.Image
    plane: str
    labels: tuple[str, ...]


def draw_slices(scan: Scan, channel: int | Sequence[int], colours: Mapping[str, Colour]) -> list[Slice]:
    """Draw the slice with the most labelled voxels along each axis, to scale and as radiologists view it.

    Args:
        scan: a volume, or a 2D image, which gives one slice.
        channel: its index, or those of red, green and blue.
        colours: the colour of each label to outline, by the label's name.
    """
    spacing = np.linalg.norm(scan.affine[:3, :3], axis=0)
    is_flat = scan.labels.shape[2] == 1
    is_labelled = mask_of(scan, colours)
    slices = []
    for axis, plane in ({2: "2D"} if is_flat else PLANES).items():
        position = fullest_slice(is_labelled, axis)
        planes = np.moveaxis(scan.image, axis + 1, 0)[position][np.atleast_1d(channel)]
        labels = np.moveaxis(scan.labels, axis, 0)[position]
        present = set(np.unique(labels).tolist())
        shown = tuple(name for name in colours if not present.isdisjoint(scan.legend.get(name, ())))
        outlines = [Outline(np.isin(labels, list(scan.legend[name])), colours[name]) for name in shown]
        window = clearest_window(planes, np.moveaxis(is_labelled, axis, 0)[position])
        in_plane = np.delete(spacing, axis).tolist()
        picture = draw(as_pixels(planes, window), outlines, in_plane, on_body_axes=has_body_axes(scan), edge=EDGE)
        slices.append(Slice(picture, plane + show_window(window), shown))
    return slices
