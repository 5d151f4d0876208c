"""Write `heat-maps.html`, which shows where a classifier looked in the scans that most need a review."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from fedward_cli.prediction.ranked_page import RankedPage
from fedward_imaging import outlines
from fedward_protocol import classifier
from fedward_protocol.decision import predicted_class, weighted
from fedward_protocol.plan import Data

if TYPE_CHECKING:
    from fedward_imaging.classification.predictor import Prediction, Predictor
    from fedward_imaging.datasets.checking import Images, Scan

PAGE = "heat-maps.html"
_MAX_MAPS = 24
"""Each map takes two more passes through the backbone."""
_MIN_PROBABILITY = 1e-300


@dataclass(frozen=True, slots=True)
class _Card:
    name: str
    notes: Sequence[str]
    addresses: tuple[str, str]
    caption: str
    explained: str
    decision: str


class HeatMapsPage(RankedPage):
    """Builds the page `heat-maps.html` while `fedward predict` classifies scans.

    Args:
        predictor: computes the heat maps.
        data: the section of the model's plan that has the targets.
        thresholds: the decision threshold by the key of a positive class.
    """

    def __init__(self, predictor: Predictor, data: Data, thresholds: Mapping[str, float]) -> None:
        super().__init__(PAGE, _MAX_MAPS)
        self._predictor = predictor
        self._data = data
        self._thresholds = classifier.thresholds_by_target(data, thresholds)
        self._weights = classifier.weights_by_target(data)

    def add(self, name: str, prediction: Prediction) -> None:
        """Count a scan's prediction, and draw it if it is among those that most need a review so far."""
        margins = [
            _margin(weighted(each, self._weights.get(target)), self._thresholds.get(target))
            for target, each in enumerate(prediction.probabilities)
        ]
        target = margins.index(min(margins))
        draw = None if prediction.scan is None else partial(self._draw, name, prediction.scan, prediction, target)
        self._add(prediction.warnings, margins[target], draw)

    def _draw(self, name: str, scan: Scan | Images, prediction: Prediction, target: int) -> _Card:
        position = classifier.classes_of(self._data)[target].index(prediction.classes[target])
        probabilities = prediction.probabilities[target]
        explained = classifier.explained_class(probabilities, position)
        found = self._predictor.explain(scan, target, explained)
        picture = outlines.draw(found.pixels, [], (1, 1))
        return _Card(
            name=name,
            notes=prediction.warnings,
            addresses=(outlines.data_url(picture), outlines.data_url(outlines.with_heat(picture, found.heat))),
            caption=found.caption,
            explained=classifier.show_class(self._data, target, explained),
            decision=self._decision(target, position, probabilities),
        )

    def _decision(self, target: int, position: int, probabilities: Sequence[float]) -> str:
        names = [classifier.show_class(self._data, target, each) for each in range(len(probabilities))]
        shown = [classifier.show_probability(each) for each in probabilities]
        if (threshold := self._thresholds.get(target)) is not None:
            limit = classifier.show_probability(threshold)
            return f"Predicted: {names[position]}. The model gives {names[1]} {shown[1]}; the threshold is {limit}."
        if (likeliest := predicted_class(probabilities, None)) != position:
            cause = f"because of its weight. The most probable class is {names[likeliest]} ({shown[likeliest]})"
            return f"Predicted: {names[position]} ({shown[position]}), {cause}."
        others = (each for each in range(len(names)) if each != position)
        rival = max(others, key=lambda each: probabilities[each])
        return f"Predicted: {names[position]} ({shown[position]}). The runner-up is {names[rival]} ({shown[rival]})."


def _margin(probabilities: Sequence[float], threshold: float | None) -> float:
    """Return by how much the logits would have to change for another class to be predicted."""
    logarithms = [_logarithm(each) for each in probabilities]
    if threshold is not None:
        return abs(logarithms[1] - logarithms[0] - _logarithm(threshold) + _logarithm(1 - threshold))
    *_, second, first = sorted(logarithms)
    return first - second


def _logarithm(probability: float) -> float:
    return math.log(max(probability, _MIN_PROBABILITY))
