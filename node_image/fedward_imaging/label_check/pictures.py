"""Draw the most doubtful cases large enough for a person to judge their labels."""

from __future__ import annotations

import base64
import io
import logging
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray
from PIL import Image

from fedward_imaging.boxes import bounding_box, whole
from fedward_imaging.datasets.dataset import Listed, Scan, read_case, wanted_channels
from fedward_imaging.datasets.incomplete import lacking_channels
from fedward_imaging.datasets.voxels.colours import COLOURS
from fedward_imaging.outlines import as_viewed, colour, outline
from fedward_imaging.survey.slices import PLANES, grey_picture
from fedward_protocol.label_check.findings import Picture
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import RefusedError

MOST_CASES = 24
"""So many cases get pictures."""
_EDGE = 512
_MOST_CHANNELS = 4
_LEGEND = "blue is drawn, orange is the model's outline"

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Section:
    """One slice of a scan, with a label's drawn and predicted mask in it if the task has masks."""

    axis: int
    position: int
    label: str = ""
    masks: tuple[NDArray[np.bool_], ...] = ()


def draw_case(case: Listed[Any], plan: Plan, sections: Sequence[Section] = ()) -> tuple[Picture, ...]:
    """Draw sections of a case, or else its middle slices. The scan is read again, at its own resolution."""
    channels = wanted_channels(plan.data)
    try:
        scan = read_case(case.folder, case.case, channels)
    except RefusedError as refused:
        _log.warning("a doubtful case gets no picture, because it can no longer be read: %s", refused)
        return ()
    shape = scan.image.shape[1:]
    is_flat = shape[2] == 1
    sections = sections or [Section(axis, shape[axis] // 2) for axis in ((2,) if is_flat else PLANES)]
    present = [name for name in channels if name not in lacking_channels(case.case, channels)]
    views = {name: [channels.index(name)] for name in present[:_MOST_CHANNELS]}
    if tuple(channels) == COLOURS:
        views = {"colour": [0, 1, 2]}
    pictures = []
    for section in (each for each in sections if _fits(each, shape)):
        place = "" if is_flat else f", {PLANES[section.axis]}, slice {section.position + 1} of {shape[section.axis]}"
        legend = f". {section.label}: {_LEGEND}." if section.masks else ""
        for name, indices in views.items():
            pictures.append(Picture(jpeg=_draw(scan, indices, section), caption=f"{name}{place}{legend}"))
    return tuple(pictures)


def _fits(section: Section, shape: tuple[int, ...]) -> bool:
    """Return whether the scan still has the size that it had when it was prepared."""
    in_plane = shape[: section.axis] + shape[section.axis + 1 :]
    return section.position < shape[section.axis] and all(mask.shape == in_plane for mask in section.masks)


def _draw(scan: Scan, channels: Sequence[int], section: Section) -> str:
    """Return a slice as a JPEG in Base64: to scale, and without the blank margin around the body."""
    is_flat = scan.image.shape[3] == 1
    planes = [as_viewed(scan.image[each].take(section.position, section.axis), is_2d=is_flat) for each in channels]
    masks = [as_viewed(mask, is_2d=is_flat) for mask in section.masks]
    is_shown = np.any([planes[0] > planes[0].min(), *masks], axis=0)
    box = bounding_box(is_shown) or whole(is_shown.shape)
    spacing = np.delete(np.linalg.norm(scan.affine[:3, :3], axis=0), section.axis)
    lengths = spacing * is_shown[box].shape[::-1]
    width, height = np.maximum(1, np.rint(_EDGE * lengths / lengths.max())).astype(int).tolist()
    values = np.stack([plane[box] for plane in planes], axis=-1) if len(planes) > 1 else planes[0][box]
    pixels = np.array(grey_picture(values).resize((width, height), Image.Resampling.BICUBIC).convert("RGB"))
    # The drawn outline is wider, so that it shows where the model's lies on top of it.
    for number, (mask, thickness) in enumerate(zip(masks, (3, 2), strict=False)):
        scaled = np.array(Image.fromarray(mask[box]).resize((width, height), Image.Resampling.NEAREST))
        pixels[outline(scaled, thickness)] = colour(number)
    file = io.BytesIO()
    Image.fromarray(pixels).save(file, "JPEG", quality=88, subsampling=0)
    return base64.b64encode(file.getvalue()).decode()
