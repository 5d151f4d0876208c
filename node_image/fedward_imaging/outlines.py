"""Draw a slice with the outlines of its regions. Every picture on a page is made here."""

from __future__ import annotations

import base64
import colorsys
import io
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import NDArray
from PIL import Image

from fedward_imaging.boxes import Box, bounding_box, shape_of, whole
from fedward_imaging.datasets import colour_index
from fedward_imaging.hounsfield import Scale, in_ct_windows, scale_of
from fedward_imaging.io.grids import is_on_body_axes
from fedward_protocol.ct_windows import BRAIN, CT_WINDOWS, LUNG_AND_BONE, SOFT_TISSUE

if TYPE_CHECKING:
    from fedward_imaging.datasets.checking import Images, Scan

Colour = tuple[int, int, int]

PLANES = {2: "axial, R to L", 1: "coronal, R to L", 0: "sagittal, A to P"}
"""By the axis that a slice cuts: its plane, and the direction from its left to its right edge."""
EDGE = 512
"""Pixels along the longer edge of a picture."""
_FIRST_COLOURS = ((0, 205, 255), (255, 230, 0), (255, 95, 225), (60, 235, 120), (255, 145, 40), (170, 150, 255))
"""The outline colours of the first regions, beginning with those that tissue and stains are least likely to have."""
HEAT_COLOURS = ((230, 30, 30), (255, 235, 0))
"""The colours of weak and of strong evidence in a heat map."""
_HEAT_OPACITY = 0.65
_HEAT_BACKGROUND = 0.8
"""The brightness of the picture under a heat map. Yellow would not show on white."""
_DARKEST_TISSUE = 25
"""The brightness, out of 255, up to which a pixel counts as the air around the body."""
_MARGIN = 0.05
"""The border that is kept around the body, as a share of its size."""
_LUNG = (-950, -400)
"""The Hounsfield units of an aerated lung. The air around the body is lower."""
_LUNG_SHARE = 0.2
"""The share of lung, around a region or in a body, from which a slice is shown in the widest window."""
_BRAIN_SHARE = 0.7
"""The share of the soft tissue that the narrowest window must show. Fat or contrast agent rules it out."""


@dataclass(frozen=True, slots=True)
class Outline:
    """A region in a slice (X, Y), with the colour of its line and the line's width in pixels of the picture."""

    mask: NDArray[np.bool_]
    colour: Colour
    width: int = 3


def colour(number: int) -> Colour:
    """Return the RGB colour in which the region with this index is outlined."""
    if number < len(_FIRST_COLOURS):
        return _FIRST_COLOURS[number]
    hue = number * 0.618034 % 1  # the golden ratio keeps neighbours apart
    red, green, blue = colorsys.hsv_to_rgb(hue, 0.5 + 0.2 * (number % 3), 1)
    return round(255 * red), round(255 * green), round(255 * blue)


def has_body_axes(scan: Scan | Images) -> bool:
    """Return whether a scan's axes point to the patient's right and front or head, and not along a picture's edges."""
    return is_on_body_axes(scan.image, scan.affine)


def as_viewed(values: NDArray[Any], *, on_body_axes: bool) -> NDArray[Any]:
    """Turn slices (..., x, y) into rows and columns: a 2D image upright, an RAS slice as radiologists view it."""
    rows = values.swapaxes(-1, -2)
    return rows[..., ::-1, ::-1] if on_body_axes else rows


def views_of(channels: Sequence[str]) -> dict[str, list[int]]:
    """Group a scan's channels into the pictures to show, and return each picture's name with its channel indices.

    Red, green and blue form one picture, named "colour". Every other channel is a picture of its own.
    """
    positions = {colour_index(name): index for index, name in enumerate(channels)}
    rgb = [positions[each] for each in range(3) if each in positions]
    if len(rgb) < 3:
        return {name: [index] for index, name in enumerate(channels)}
    return {"colour": rgb} | {name: [index] for index, name in enumerate(channels) if index not in rgb}


def clearest_view(planes: NDArray[Any], channels: Sequence[str], region: NDArray[np.bool_]) -> str:
    """Return the name of the channel, or of the colour picture, in which a region stands out most from other tissue.

    `planes` is one slice as (channels, X, Y).
    """
    views = views_of(channels)

    def contrast(name: str) -> float:
        values = planes[views[name]].mean(axis=0)
        is_tissue = values > values.min()
        if not is_tissue.any():
            return -1.0  # a scan may lack a channel
        others = values[is_tissue & ~region]
        if not (region.any() and others.size):
            return 0.0
        return float(abs(values[region].mean() - others.mean()) / (values[is_tissue].std() or 1))

    return max(views, key=contrast) if len(views) > 1 else next(iter(views))


def fullest_slice(mask: NDArray[np.bool_], axis: int) -> int:
    """Return the position of the slice that has most of a mask (X, Y, Z); of several, the middle one."""
    counts = mask.sum(axis=tuple(other for other in range(3) if other != axis))
    fullest = np.flatnonzero(counts == counts.max())
    return int(fullest[len(fullest) // 2])


def show_slice(shape: Sequence[int], axis: int, position: int) -> str:
    """Return the plane and number of a slice for its caption; "" for a 2D image."""
    return "" if shape[2] == 1 else f", {PLANES[axis]}, slice {position + 1} of {shape[axis]}"


def grey_picture(values: NDArray[np.float32]) -> Image.Image:
    """Stretch the values of a slice to the range of a picture."""
    # The lowest value is often padding, far below all others.
    measured = values[values > values.min()]
    lower, upper = np.percentile(measured if measured.size else values, [1, 99.5])
    if lower == upper:
        lower = values.min()
    scaled = (values - lower) / ((upper - lower) or 1)
    return Image.fromarray((255 * scaled.clip(0, 1)).astype(np.uint8))


def clearest_window(planes: NDArray[Any], region: NDArray[np.bool_] | None = None) -> str | None:
    """Return which of `CT_WINDOWS` shows a region of a slice (1 or 3, X, Y), or else its body; None if it is no CT."""
    values = planes[0]
    if len(planes) > 1 or scale_of(values) is not Scale.HOUNSFIELD:
        return None
    tissue = around = values[values > _LUNG[0]]
    if region is not None and region.any():
        tissue = values[region]
        around = values[_widened(_widened(region)) & ~region]

    def count(among: NDArray[Any], limits: tuple[int, int]) -> int:
        return int(np.count_nonzero((among >= limits[0]) & (among <= limits[1])))

    is_in_lung = count(around, _LUNG) > _LUNG_SHARE * around.size
    if is_in_lung or count(tissue, CT_WINDOWS[SOFT_TISSUE]) < tissue.size / 2:
        return LUNG_AND_BONE
    is_even = count(values, CT_WINDOWS[BRAIN]) > _BRAIN_SHARE * count(values, CT_WINDOWS[SOFT_TISSUE])
    if is_even and count(tissue, CT_WINDOWS[BRAIN]) > _BRAIN_SHARE * count(tissue, CT_WINDOWS[SOFT_TISSUE]):
        return BRAIN
    return SOFT_TISSUE


def show_window(window: str | None) -> str:
    """Return the limits of a CT window for a caption; "" without a window."""
    if window is None:
        return ""
    black, white = CT_WINDOWS[window]
    return f", {black} to {white} HU".replace("-", "−")


def as_pixels(planes: NDArray[Any], window: str | None = None) -> NDArray[np.uint8]:
    """Convert a grey or RGB slice (1 or 3, X, Y) to 8 bits.

    A CT is shown in its `window`, from `clearest_window`. Other grey values are stretched, and colours are kept.
    """
    if window is not None:
        return np.asarray(np.rint(255 * in_ct_windows(planes)[list(CT_WINDOWS).index(window)]), np.uint8)
    if len(planes) == 1:
        return np.asarray(grey_picture(planes[0]), np.uint8)[None]
    brightest = float(planes.max())
    white = 1.0 if brightest <= 1 else max(brightest, 255.0)
    return np.asarray(np.rint(planes.clip(0) * (255 / white)), np.uint8)


def body_box(pixels: NDArray[np.uint8], masks: Sequence[NDArray[np.bool_]]) -> Box:
    """Return the part of a slice to show: the body and every mask, even one that lies outside the body."""
    body = pixels.max(axis=0) > _DARKEST_TISSUE
    shown = np.asarray(np.any([body, *masks], axis=0))
    box = (bounding_box(shown) if body.any() else None) or whole(body.shape)
    margin = round(_MARGIN * max(shape_of(box)))
    return tuple(slice(max(0, side.start - margin), side.stop + margin) for side in box)


def draw(
    pixels: NDArray[np.uint8],
    outlines: Sequence[Outline],
    spacing: Sequence[float],
    *,
    on_body_axes: bool = False,
    box: Box = (slice(None), slice(None)),
    edge: int = EDGE,
) -> Image.Image:
    """Draw a slice to scale. Each line has a dark border, so that it shows on tissue of any colour.

    Args:
        pixels: (1 or 3, X, Y), from `as_pixels`.
        outlines: the regions to outline; a later outline covers an earlier one.
        spacing: the size of a voxel along X and Y.
        on_body_axes: `has_body_axes` of the scan.
        box: the part to show.
        edge: the length of the picture's longer edge.
    """
    shown = pixels[:, box[0], box[1]]
    has_spacing = all(0 < each < np.inf for each in spacing)
    lengths = np.multiply(shown.shape[1:], spacing if has_spacing else 1)
    width, height = np.maximum(1, np.rint(edge * lengths / lengths.max())).astype(int).tolist()
    rows = as_viewed(shown, on_body_axes=on_body_axes)
    scan = Image.fromarray(rows[0] if len(rows) == 1 else np.moveaxis(rows, 0, -1))
    picture = np.array(scan.resize((width, height), Image.Resampling.BICUBIC).convert("RGB"))

    present = [each for each in outlines if each.mask.any()]
    masks = [_resized(as_viewed(each.mask[box], on_body_axes=on_body_axes), width, height) for each in present]
    lines = [outline(mask, each.width) for mask, each in zip(masks, present, strict=True)]
    if lines:
        picture[_widened(np.asarray(np.any(lines, axis=0)))] //= 4
    for each, line in zip(present, lines, strict=True):
        picture[line] = each.colour
    return Image.fromarray(picture)


def with_heat(picture: Image.Image, heat: NDArray[Any]) -> Image.Image:
    """Lay a coarse heat map (X, Y) from 0 to 1 over a 2D picture, which turns grey so that no stain looks like heat."""
    coarse = Image.fromarray(np.ascontiguousarray(heat.T, np.float32))
    smooth = np.asarray(coarse.resize(picture.size, Image.Resampling.BICUBIC)).clip(0, 1)[..., None]
    weak, strong = np.array(HEAT_COLOURS)
    opacity = _HEAT_OPACITY * np.minimum(1, 1.5 * smooth) ** 1.5
    grey = _HEAT_BACKGROUND * np.asarray(picture.convert("L"))[..., None]
    return Image.fromarray(((1 - opacity) * grey + opacity * (weak + smooth * (strong - weak))).astype(np.uint8))


def outline(mask: NDArray[np.bool_], width: int = 1) -> NDArray[np.bool_]:
    """Return the pixels of a 2D mask that have the background, or the picture's edge, at most `width` pixels away."""
    outside = np.pad(~mask, 1, constant_values=True)
    for _ in range(width):
        outside = _widened(outside)
    return mask & outside[1:-1, 1:-1]


def as_jpeg(picture: Image.Image) -> str:
    """Return a picture as a JPEG in Base64."""
    file = io.BytesIO()
    picture.save(file, "JPEG", quality=85, subsampling=0)  # subsampling would wash out thin lines
    return base64.b64encode(file.getvalue()).decode()


def data_url(picture: Image.Image) -> str:
    """Return the address by which a page embeds a picture."""
    return f"data:image/jpeg;base64,{as_jpeg(picture)}"


def _resized(mask: NDArray[np.bool_], width: int, height: int) -> NDArray[np.bool_]:
    """Scale a mask. A region that is smaller than a pixel of the result still gets one."""
    smaller = (min(width, mask.shape[1]), min(height, mask.shape[0]))
    shrunk = np.asarray(Image.fromarray(mask.astype(np.float32)).resize(smaller, Image.Resampling.BOX)) > 0
    is_enlarged = min(width / smaller[0], height / smaller[1]) >= 2
    method = Image.Resampling.BILINEAR if is_enlarged else Image.Resampling.NEAREST
    return np.asarray(Image.fromarray(shrunk.astype(np.float32)).resize((width, height), method)) >= 0.5


def _widened(mask: NDArray[np.bool_]) -> NDArray[np.bool_]:
    padded = np.pad(mask, 1)
    return mask | padded[:-2, 1:-1] | padded[2:, 1:-1] | padded[1:-1, :-2] | padded[1:-1, 2:]
