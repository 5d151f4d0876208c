"""Draw slices of a scan with the outlines of its labels."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray
from PIL import Image

from fedward_imaging.datasets.dataset import Scan
from fedward_imaging.outlines import Colour as Colour
from fedward_imaging.outlines import as_viewed, outline
from fedward_imaging.outlines import colour as colour
from fedward_imaging.survey.measurements import mask_of

EDGE = 320
"""Pixels along the longer edge of a slice."""
PLANES = {2: "axial, R to L", 1: "coronal, R to L", 0: "sagittal, A to P"}


@dataclass(frozen=True, slots=True)
class Slice:
    """A picture, its plane with the direction from its left to its right edge, and the labels in it."""

    picture: Image.Image
    plane: str
    labels: tuple[str, ...]


def draw_slices(scan: Scan, channel: int, colours: Mapping[str, Colour]) -> list[Slice]:
    """Draw the slice with the most labelled voxels along each axis, to scale and as radiologists view it.

    Args:
        scan: a volume, or a 2D image, which gives one slice.
        channel: its index.
        colours: of the labels to outline, by name.
    """
    spacing = np.linalg.norm(scan.affine[:3, :3], axis=0)
    is_flat = scan.labels.shape[2] == 1
    is_labelled = mask_of(scan, colours)
    slices = []
    for axis, plane in ({2: "2D"} if is_flat else PLANES).items():
        others = [other for other in range(3) if other != axis]
        counts = is_labelled.sum(axis=tuple(others))
        fullest = np.flatnonzero(counts == counts.max())
        position = fullest[len(fullest) // 2]
        values = as_viewed(np.moveaxis(scan.image[channel], axis, 0)[position], is_2d=is_flat)
        labels = as_viewed(np.moveaxis(scan.labels, axis, 0)[position], is_2d=is_flat)
        lengths = (spacing * scan.labels.shape)[others]
        width, height = np.maximum(1, np.rint(EDGE * lengths / lengths.max())).astype(int).tolist()
        pixels = np.array(grey_picture(values).resize((width, height), Image.Resampling.BILINEAR).convert("RGB"))
        scaled = np.array(Image.fromarray(labels.astype(np.int32)).resize((width, height), Image.Resampling.NEAREST))
        present = set(np.unique(scaled).tolist())
        shown = tuple(name for name in colours if not present.isdisjoint(scan.legend.get(name, ())))
        for name in shown:
            mask = np.isin(scaled, list(scan.legend[name]))
            pixels[outline(mask)] = colours[name]
        slices.append(Slice(Image.fromarray(pixels), plane, shown))
    return slices


def grey_picture(values: NDArray[np.float32]) -> Image.Image:
    """Stretch the values of a slice to the range of a picture."""
    # The lowest value is often padding, far below all others.
    measured = values[values > values.min()]
    lower, upper = np.percentile(measured if measured.size else values, [1, 99.5])
    if lower == upper:
        lower = values.min()
    scaled = (values - lower) / ((upper - lower) or 1)
    return Image.fromarray((255 * scaled.clip(0, 1)).astype(np.uint8))
