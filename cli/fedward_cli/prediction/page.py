"""Write `outlines.html`, which draws the predictions of `fedward predict` that most need a review over their scans."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

import numpy as np

from fedward_cli.prediction.ranked_page import RankedPage
from fedward_imaging import outlines
from fedward_protocol.scores.brats import spelt_out
from fedward_protocol.scores.marked_sizes import is_positive

if TYPE_CHECKING:
    from fedward_imaging.datasets.checking import Images
    from fedward_imaging.segmentation.prediction.predictor import Prediction, RegionSize

_THICK_SLICES = 2
"""Above this ratio of spacings, a volume is shown in the plane in which it was acquired."""


@dataclass(frozen=True, slots=True)
class _Card:
    name: str
    notes: Sequence[str]
    confidence: float | None
    address: str
    caption: str
    legend: Mapping[str, outlines.Colour]
    answer: str


class OutlinesPage(RankedPage):
    """Builds the page `outlines.html` while `fedward predict` segments scans.

    The page draws the predictions that most need a review: first those with warnings, then the least confident. An
    empty mask comes after all findings, unless the model finds one of its regions in nearly every scan.

    Args:
        channels: the names of the model's channels, in its order.
        regions: the names of the model's regions, in its order. They get the colours that they have in the report.
        smallest_sizes: by region, the marked size from which a scan is positive.
    """

    def __init__(
        self, channels: Sequence[str], regions: Sequence[str], smallest_sizes: Mapping[str, float] | None = None
    ) -> None:
        super().__init__("outlines.html")
        self._channels = channels
        self._smallest_sizes = smallest_sizes or {}
        self._colours = {region: outlines.colour(number) for number, region in enumerate(regions)}

    def add(self, name: str, prediction: Prediction) -> None:
        """Count a scan's prediction, and draw it if it is among those that most need a review so far."""
        found = [size for size in prediction.sizes if size.voxels]
        weakest = min(found, key=lambda size: size.confidence or 0, default=None)
        draw = None if prediction.scan is None else partial(self._draw, name, prediction.scan, prediction, weakest)
        confidence = (weakest.confidence or 0.0) if weakest else 0.0
        self._add(prediction.warnings, confidence, draw, is_negative=not (found or prediction.lacks_expected))

    def _draw(self, name: str, scan: Images, prediction: Prediction, weakest: RegionSize | None) -> _Card:
        shape = prediction.labels.shape
        is_2d = shape[2] == 1
        spacing = np.linalg.norm(scan.affine[:3, :3], axis=0)
        axis = int(spacing.argmax()) if spacing.max() > _THICK_SLICES * spacing[2] and not is_2d else 2
        level = outlines.fullest_slice(prediction.masks[weakest.label.region](), axis) if weakest else shape[axis] // 2

        lines = {}
        titles = spelt_out([size.label.region for size in prediction.sizes])
        for title, size in zip(titles, prediction.sizes, strict=True):
            if not size.voxels:
                continue
            mask = np.moveaxis(prediction.masks[size.label.region](), axis, 0)[level].copy()
            if mask.any():
                caption = f"{title} {_show_size(size)}{' (partial)' if size.partial else ''}"
                lines[caption] = outlines.Outline(mask, self._colours[size.label.region], width=4)

        planes = np.moveaxis(scan.image, axis + 1, 0)[level]
        is_labelled = np.moveaxis(prediction.labels, axis, 0)[level] > 0
        view = outlines.clearest_view(planes, self._channels, is_labelled)
        shown = planes[outlines.views_of(self._channels)[view]]
        window = outlines.clearest_window(shown, is_labelled)
        pixels = outlines.as_pixels(shown, window)
        box = outlines.body_box(pixels, [is_labelled])
        in_plane = np.delete(spacing, axis).tolist()
        on_body_axes = outlines.has_body_axes(scan)
        picture = outlines.draw(pixels, list(lines.values()), in_plane, on_body_axes=on_body_axes, box=box)
        return _Card(
            name=name,
            notes=prediction.warnings,
            confidence=weakest.confidence if weakest else None,
            address=outlines.data_url(picture),
            caption=view + outlines.show_slice(shape, axis, level) + outlines.show_window(window),
            legend={title: line.colour for title, line in lines.items()},
            answer=self._answer(prediction),
        )

    def _answer(self, prediction: Prediction) -> str:
        """Return for which of its marked regions a scan is positive, as far as they have a smallest size."""
        sentences = []
        for size in prediction.sizes:
            region = size.label.region
            if not size.voxels or region not in self._smallest_sizes:
                continue
            if is_positive(size.marked_size, self._smallest_sizes[region]):
                sentences.append(f"Positive for {region}.")
            else:
                sentences.append(f"Negative for {region}, because the mark is below the smallest size.")
        return " ".join(sentences)


def _show_size(size: RegionSize) -> str:
    if size.millilitres is None:
        return f"{size.voxels:,} px"
    return f"{size.millilitres:,.0f} ml" if size.millilitres >= 100 else f"{size.millilitres:.3g} ml"
