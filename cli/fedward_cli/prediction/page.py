"""Write `outlines.html`, which draws the predictions of `fedward predict` that most need a review over their scans."""

from __future__ import annotations

import bisect
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np

from fedward_cli.report.rendering import write_private_page
from fedward_imaging import outlines
from fedward_protocol.scores.brats import spelt_out

if TYPE_CHECKING:
    from fedward_imaging.datasets.voxels.scans import Images
    from fedward_imaging.segmentation.prediction.predictor import Prediction, RegionSize

MOST_RESULTS = 48
"""The most pictures, and the most failures, that the page shows. This bounds its size."""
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


class OutlinesPage:
    """Builds the page `outlines.html` while `fedward predict` segments scans.

    The page draws the predictions that most need a review: first those with warnings, then the least confident.

    Args:
        channels: the names of the model's channels, in its order.
        regions: the names of the model's regions, in its order. They get the colours that they have in the report.
    """

    def __init__(self, channels: Sequence[str], regions: Sequence[str]) -> None:
        self._channels = channels
        self._colours = {region: outlines.colour(number) for number, region in enumerate(regions)}
        self._cards: list[_Card] = []
        self._failures: list[tuple[str, str]] = []
        self._written = 0
        self._noted = 0

    def add(self, name: str, prediction: Prediction) -> None:
        """Count a scan's prediction, and draw it if it is among those that most need a review so far."""
        self._written += 1
        self._noted += bool(prediction.warnings)
        found = [size for size in prediction.sizes if size.voxels]
        weakest = min(found, key=lambda size: size.confidence or 0, default=None)
        rank = _rank(prediction.warnings, weakest.confidence if weakest else None)
        position = bisect.bisect(self._cards, rank, key=lambda card: _rank(card.notes, card.confidence))
        if position < MOST_RESULTS and prediction.scan is not None:
            self._cards.insert(position, self._draw(name, prediction.scan, prediction, weakest))
            del self._cards[MOST_RESULTS:]

    def add_failure(self, name: str, cause: str) -> None:
        """Count a scan that has no result."""
        self._failures.append((name, cause))

    def write(
        self, path: Path, facts: Mapping[str, str], warnings: Sequence[str], gaps: Sequence[str], *, is_synthetic: bool
    ) -> None:
        """Write the page.

        Args:
            facts: How model and inputs were read, by topic.
            warnings: The warnings that concern no single result.
            gaps: The checks that the model could not make.
        """
        write_private_page(
            path,
            "outlines.html",
            cards=self._cards,
            written=self._written,
            noted=self._noted,
            failed=len(self._failures),
            failures=self._failures[:MOST_RESULTS],
            facts=facts,
            warnings=warnings,
            gaps=gaps,
            is_synthetic=is_synthetic,
        )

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
                lines[f"{title} {_show_size(size)}"] = outlines.Outline(mask, self._colours[size.label.region], width=4)

        planes = np.moveaxis(scan.image, axis + 1, 0)[level]
        is_labelled = np.moveaxis(prediction.labels, axis, 0)[level] > 0
        view = outlines.clearest_view(planes, self._channels, is_labelled)
        pixels = outlines.as_pixels(planes[outlines.views_of(self._channels)[view]])
        box = outlines.body_box(pixels, [is_labelled])
        picture = outlines.draw(pixels, list(lines.values()), np.delete(spacing, axis).tolist(), is_2d=is_2d, box=box)
        return _Card(
            name=name,
            notes=prediction.warnings,
            confidence=weakest.confidence if weakest else None,
            address=outlines.data_url(picture),
            caption=view + outlines.show_slice(shape, axis, level),
            legend={title: line.colour for title, line in lines.items()},
        )


def _rank(notes: Sequence[str], confidence: float | None) -> tuple[bool, float]:
    return not notes, confidence or 0.0


def _show_size(size: RegionSize) -> str:
    if size.millilitres is None:
        return f"{size.voxels:,} px"
    return f"{size.millilitres:,.0f} ml" if size.millilitres >= 100 else f"{size.millilitres:.3g} ml"
