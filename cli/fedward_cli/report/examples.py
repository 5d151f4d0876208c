"""The report's pictures: slices of validation cases with the outlines of truth and prediction."""

from __future__ import annotations

import base64
import math
import zipfile
import zlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from io import BytesIO
from pathlib import Path
from typing import TYPE_CHECKING, Any

from fedward_cli.records import EXAMPLES
from fedward_protocol.scores import brats

if TYPE_CHECKING:
    from numpy.typing import NDArray

BRATS_NAMES = brats.NAMES
_OUTLINE = 3
"""Width in pixels; a page shows slices at about two thirds of their size."""
_DARKEST_TISSUE = 0.1
"""On a scale from 0 to 1. Darker pixels are taken for the air around the body."""
_MARGIN = 0.05
"""The border that is kept around the body, as a share of its size."""
_LARGEST = 512
"""Pixels along an edge; larger slices are thinned out."""
_MOST_STRETCH = 32
"""This limits the size of a picture whose spacing is wrong."""


@dataclass(frozen=True, slots=True)
class Example:
    """A slice of a validation case as data URLs: the scan, with the truth, and with the prediction."""

    site: str
    label: str
    regions: list[str]
    images: list[str]
    dice: float | None
    legend: Mapping[str, tuple[int, ...]] = field(default_factory=dict)
    """The colour of each region that the slice shows."""


def read_examples(out: Path, *, is_2d: bool = False) -> list[Example]:
    """Read `examples/SITE.npz`; damaged files are left out."""
    found: list[Example] = []
    for path in sorted((out / EXAMPLES).glob("*.npz")):
        import numpy as np

        try:
            with np.load(path, allow_pickle=False) as arrays:
                labels = arrays["labels"].tolist()
                found += [_example(path.stem, str(label), index, arrays, is_2d) for index, label in enumerate(labels)]
        except (OSError, ValueError, KeyError, EOFError, zipfile.BadZipFile, zlib.error):
            continue
    return found


def _example(site: str, label: str, index: int, arrays: Any, is_2d: bool) -> Example:
    """Convert a slice [x, y] or [region, x, y] to images; of a volume with the front up and the right on the left."""
    import numpy as np

    from fedward_imaging.outlines import as_viewed, colour

    scan, truth, prediction = (
        as_viewed(np.nan_to_num(arrays[f"{name}_{index}"]), is_2d=is_2d) for name in ("image", "truth", "prediction")
    )
    regions = [BRATS_NAMES.get(name, name) for name in arrays["regions"].tolist()]
    if truth.shape != prediction.shape or truth.shape != (len(regions), *scan.shape):
        raise ValueError(f"slices of {scan.shape}, {truth.shape} and {prediction.shape}")
    rows, columns = _view(scan, np.logical_or(truth, prediction))
    scan, truth, prediction = (each[..., rows, columns] for each in (scan, truth, prediction))
    width, height = arrays.get(f"spacing_{index}", (1, 1))
    scan, truth, prediction = (_with_square_pixels(each, height, width) for each in (scan, truth, prediction))
    images = [_png(scan, truth[:0]), _png(scan, truth), _png(scan, prediction)]
    dice = arrays.get(f"dice_{index}")
    legend = {name: colour(row) for row, name in enumerate(regions) if truth[row].any() or prediction[row].any()}
    return Example(site, label, regions, images, None if dice is None or np.isnan(dice) else float(dice), legend)


def _view(scan: NDArray[Any], regions: NDArray[Any]) -> tuple[slice, ...]:
    """Return the rows and columns to show: the body and every outline, even one that lies outside the body."""
    from fedward_imaging.boxes import bounding_box, shape_of, whole

    body = scan > _DARKEST_TISSUE
    box = (bounding_box(body | regions.any(axis=0)) if body.any() else None) or whole(scan.shape)
    length = max(shape_of(box))
    margin = round(_MARGIN * length)
    stride = math.ceil(length / _LARGEST)
    return tuple(slice(max(0, extent.start - margin), extent.stop + margin, stride) for extent in box)


def _with_square_pixels(values: NDArray[Any], height: float, width: float) -> NDArray[Any]:
    """Repeat rows or columns, given a pixel's size, so that a cut across thick slices keeps the body's proportions."""
    import numpy as np

    if not (height > 0 and width > 0):
        return values
    axis = -2 if height > width else -1
    stretch = min(max(height / width, width / height), _MOST_STRETCH)
    count = round(stretch * values.shape[axis])
    return np.asarray(values.take(np.arange(count) * values.shape[axis] // count, axis=axis))


def _png(scan: NDArray[Any], regions: NDArray[Any]) -> str:
    """Return a PNG of at least 480 pixels with the outline of each region, as a data URL."""
    import numpy as np
    from PIL import Image

    from fedward_imaging.outlines import colour, outline

    scale = np.ones((math.ceil(480 / max(scan.shape)),) * 2, np.uint8)
    grey = np.kron((np.clip(scan, 0, 1) * 255).astype(np.uint8), scale)
    pixels = np.stack([grey] * 3, axis=-1)
    for row, region in enumerate(regions):
        if region.any():
            pixels[outline(np.kron(region > 0, scale).astype(bool), _OUTLINE)] = colour(row)
    buffer = BytesIO()
    Image.fromarray(pixels).save(buffer, "PNG", optimize=True)
    return "data:image/png;base64," + base64.b64encode(buffer.getvalue()).decode()
