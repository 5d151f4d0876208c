"""Draw the most doubtful cases large enough for a person to judge their labels."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.datasets import wanted_channels
from fedward_imaging.datasets.checking import Scan, lacking_channels, read_case
from fedward_imaging.datasets.job_cases import Listed
from fedward_imaging.outlines import (
    PLANES,
    Outline,
    as_jpeg,
    as_pixels,
    body_box,
    clearest_view,
    clearest_window,
    colour,
    draw,
    has_body_axes,
    show_slice,
    show_window,
    views_of,
)
from fedward_protocol.ct_windows import CT_WINDOWS
from fedward_protocol.label_check.findings import Picture
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import RefusedError

MOST_CASES = 24
"""The number of most doubtful cases that get pictures."""
_MAX_CHANNELS = 4

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Section:
    """The slice of a scan at `position` along `axis`.

    For segmentation, `masks` has a label's drawn and predicted mask.
    """

    axis: int
    position: int
    label: str = ""
    masks: tuple[NDArray[np.bool_], ...] = ()


def draw_case(case: Listed[Any], plan: Plan, sections: Sequence[Section] = ()) -> tuple[Picture, ...]:
    """Return captioned pictures of a case's slices `sections`, or else of the middle of its lesion or its scan.

    The scan is read again, at its own resolution. The result is empty if it can no longer be read.
    """
    channels = wanted_channels(plan.data)
    try:
        scan = read_case(case.table, case.case, channels)
    except RefusedError as refused:
        _log.warning("a doubtful case gets no picture, because it can no longer be read: %s", refused)
        return ()
    shape = scan.image.shape[1:]
    is_flat = shape[2] == 1
    box = scan.lesion.box if scan.lesion else tuple(slice(0, size) for size in shape)
    middle = [(span.start + span.stop) // 2 for span in box]
    sections = sections or [Section(axis, middle[axis]) for axis in ((2,) if is_flat else PLANES)]
    lacking = lacking_channels(case.case, channels)
    views = [(name, indices) for name, indices in views_of(channels).items() if name not in lacking]
    pictures = []
    for section in (each for each in sections if _fits(each, shape)):
        place = show_slice(shape, section.axis, section.position)
        legend = f". Blue: the mask of {section.label}. Yellow: the model's." if section.masks else ""
        if section.masks:
            planes = np.moveaxis(scan.image, section.axis + 1, 0)[section.position]
            clearest = clearest_view(planes, channels, section.masks[0] | section.masks[-1])
            views = [each for each in views if each[0] == clearest] + [each for each in views if each[0] != clearest]
        for name, indices in views[:_MAX_CHANNELS]:
            for window, jpeg in _draw(scan, indices, section).items():
                pictures.append(Picture(jpeg=jpeg, caption=f"{name}{place}{show_window(window)}{legend}"))
    return tuple(pictures)


def _fits(section: Section, shape: tuple[int, ...]) -> bool:
    """Return whether a slice's position and masks fit a scan of this shape; the file may have changed meanwhile."""
    in_plane = shape[: section.axis] + shape[section.axis + 1 :]
    return section.position < shape[section.axis] and all(mask.shape == in_plane for mask in section.masks)


def _draw(scan: Scan, channels: Sequence[int], section: Section) -> dict[str | None, str]:
    """Return a slice as a JPEG in Base64 for each CT window: to scale, and without the blank margin around the body."""
    planes = np.moveaxis(scan.image, section.axis + 1, 0)[section.position][list(channels)]
    region = section.masks[0] | section.masks[-1] if section.masks else None
    if region is None and scan.lesion:
        region = np.moveaxis(scan.labels, section.axis, 0)[section.position] > 0
    clearest = clearest_window(planes, region)
    # Without a mask, the class may lie in any tissue.
    windows: Sequence[str | None] = (
        list(CT_WINDOWS) if clearest and region is None and section.axis == 2 else [clearest]
    )
    spacing = np.delete(np.linalg.norm(scan.affine[:3, :3], axis=0), section.axis).tolist()
    # The mask's line is wider, so that it shows where the model's lies on top of it.
    outlines = [Outline(mask, colour(number), 4 if number else 7) for number, mask in enumerate(section.masks)]
    box = body_box(as_pixels(planes, windows[0]), section.masks)
    on_body_axes = has_body_axes(scan)
    return {
        window: as_jpeg(draw(as_pixels(planes, window), outlines, spacing, on_body_axes=on_body_axes, box=box))
        for window in windows
    }
