"""Scores of single cases. They stay at the site; the trainer agent sends only their sums."""

from __future__ import annotations

import json
import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import compress
from typing import Any

import numpy as np

from fedward.splits import identifiers
from fedward_protocol.plan.evaluation import AUC, metric_name
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.scores.estimates.histograms import Histogram, histograms_of
from fedward_protocol.scores.estimates.predictions import Predictions, by_class, number_patients
from fedward_protocol.scores.estimates.roc import pooled_auc


@dataclass(frozen=True)
class CaseScores:
    """The scores of one evaluation, case by case. Only a classifier has `probabilities`, `labels` and `classes`.

    The trainer agent sets `decisions` and `thresholds` for the built-in task, by class: whether it is predicted for
    each case, and from which probability, or None if it must beat the other classes. In a built-in task's test,
    `subgroups` has each case's value in the columns of `evaluation.subgroups`. The built-in segmentation sets `drawn`,
    by region: whether each case's label has it, or None if its site does not draw that region. It also sets
    `sizes`, by region: how much of each scan is marked, as `fedward_protocol.scores.marked_sizes` measures it,
    `union_sizes` for all regions together, and `predicted`, by region: whether the scored prediction has it.
    At an external site, `notes` has each case's signs that its scan does not suit the model, as code and sentence.

    If the built-in classifier's classes belong to patients, each case here is a patient. `scans` then has the scores
    of their single scans, which serve only the site's own table and pictures.
    """

    cases: list[str]
    patients: list[str]
    values: dict[str, list[float]]
    probabilities: list[Any] | None = None
    labels: list[Any] | None = None
    classes: list[str] | None = None
    decisions: dict[str, list[bool]] | None = None
    thresholds: dict[str, float | None] | None = None
    subgroups: dict[str, list[str | None]] | None = None
    drawn: dict[str, list[bool | None]] | None = None
    notes: list[list[tuple[str, str]]] | None = None
    scans: CaseScores | None = None
    sizes: dict[str, list[float]] | None = None
    union_sizes: list[float] | None = None
    predicted: dict[str, list[bool | None]] | None = None

    @property
    def of_scans(self) -> CaseScores:
        """The scores with a case for each scan, also if the job scores patients."""
        return self.scans or self

    def to_json(self) -> str:
        """Serialise the scores."""
        return json.dumps(self, default=_given_fields)

    @classmethod
    def from_json(cls, text: str | bytes) -> CaseScores:
        """Read the result of `to_json`."""
        fields = {**json.loads(text)}
        if "scans" in fields:
            fields["scans"] = cls(**fields["scans"])
        return cls(**fields)

    def with_notes(self, notes: list[list[tuple[str, str]]]) -> CaseScores:
        """Return the scores with the notes on each scan. A patient has the notes of all their scans."""
        if self.scans is None:
            return replace(self, notes=notes)
        of_patients: dict[str, list[tuple[str, str]]] = {patient: [] for patient in self.patients}
        for patient, own in zip(self.scans.patients, notes, strict=True):
            of_patients[patient] += own
        return replace(self, notes=list(of_patients.values()), scans=self.scans.with_notes(notes))

    def with_subgroups(self, subgroups: dict[str, list[str | None]]) -> CaseScores:
        """Return the scores with each scan's subgroups. A patient is in a subgroup only if all of their scans are."""
        if self.scans is None:
            return replace(self, subgroups=subgroups)
        of_patients = {}
        for column, groups in subgroups.items():
            common: dict[str, str | None] = {}
            for patient, group in zip(self.scans.patients, groups, strict=True):
                if common.setdefault(patient, group) != group:
                    common[patient] = None
            of_patients[column] = [common[patient] for patient in self.patients]
        return replace(self, subgroups=of_patients, scans=self.scans.with_subgroups(subgroups))

    def only(self, kept: Sequence[bool]) -> CaseScores:
        """Return the scores of the cases for which `kept` is true."""

        def of_kept(column: Any) -> Any:
            if isinstance(column, dict):
                return {name: of_kept(each) for name, each in column.items()}
            return None if column is None else list(compress(column, kept))

        by_case = vars(self).keys() - {"classes", "thresholds", "scans"}
        rest = replace(self, **{name: of_kept(getattr(self, name)) for name in by_case})
        if self.scans is None:
            return rest
        remaining = set(rest.patients)
        return replace(rest, scans=self.scans.only([patient in remaining for patient in self.scans.patients]))

    def histograms(self) -> dict[str, Histogram]:
        """Return, by class, the histogram of a classifier's predicted probabilities."""
        patients = number_patients(self.patients)
        found = histograms_of(
            {name: replace(each, patients=patients[each.patients]) for name, each in self.predictions().items()}
        )
        for name, threshold in (self.thresholds or {}).items():
            found[name] = replace(found[name], threshold=threshold, is_most_probable=threshold is None)
        return found

    def predictions(self) -> dict[str, Predictions]:
        """Return a classifier's probabilities and true labels by class; empty for any other model.

        The field `patients` of each result holds the positions of its cases in this object, and not patients.
        """
        if not (self.probabilities and self.labels):
            return {}
        found = by_class(self.probabilities, self.labels, None, self.classes)
        for name, is_predicted in (self.decisions or {}).items():
            found[name] = replace(found[name], is_predicted=np.array(is_predicted)[found[name].patients])
        return found


class Scores(dict[str, Any]):
    """Metrics for `task.submit`, each as its sum over cases and their number. Plain metrics can be added by name."""

    def __init__(self, single: CaseScores) -> None:
        super().__init__()
        self.single = single
        for name, values in single.values.items():
            known = [value for value in values if not math.isnan(value)]
            self[name] = (float(sum(known)), len(known))
        if single.probabilities is not None:
            auc = pooled_auc([single.histograms()])
            # A site with one class only has no AUC, but its cases count in the pooled one.
            self[AUC] = (0.0, 0) if auc is None else (auc * len(single.cases), len(single.cases))

    def __or__(self, other: Any) -> Any:
        # The plain dictionary that `dict` returns would lose the single cases.
        joined = Scores(self.single)
        joined.update({**self, **other})
        return joined


def per_case(values: Mapping[str, Any], *, cases: Iterable[Any], patients: Iterable[Any]) -> Scores:
    """Return metrics that get confidence intervals, and a table of single cases that stays at the site.

    Args:
        values: for each metric a list, array or tensor (cases,); NaN where a case has no such score.
        cases: a different name for each case.
        patients: each case's patient; the cases' names again if every patient has one case.

    Raises:
        RefusedError: the arguments do not fit together.
    """
    return Scores(_case_scores(values, cases, patients))


def classification(
    probabilities: Any,
    labels: Any,
    *,
    cases: Iterable[Any],
    patients: Iterable[Any],
    classes: Sequence[str] | None = None,
    values: Mapping[str, Any] | None = None,
) -> Scores:
    """Return a classifier's `auc` and `accuracy`. The hub computes the AUC of all sites' cases together.

    Args:
        probabilities: (cases,) of the positive class, or (cases, classes); after sigmoid or softmax.
        labels: class numbers (cases,), or 0 and 1 (cases, classes) if a case can have several. NaN means unknown.
        cases: as in `per_case`.
        patients: as in `per_case`.
        classes: their names, the same at every site; by default their numbers.
        values: further metrics, as in `per_case`.

    Raises:
        RefusedError: the arguments do not fit together, or are logits.
    """
    single = replace(
        _case_scores(values or {}, cases, patients),
        probabilities=_numbers(probabilities, "probabilities").tolist(),
        labels=_numbers(labels, "labels").tolist(),
        classes=None if classes is None else [metric_name(f"c{name}")[1:] for name in classes],
    )
    if not len(single.cases) == len(single.probabilities or ()) == len(single.labels or ()):
        raise _refused("fedward.classification() needs probabilities and a label for each case")
    if AUC in single.values:
        raise _refused("fedward.classification() computes auc itself; remove it from values")
    try:
        return Scores(replace(single, values={"accuracy": _accuracy(single), **single.values}))
    except ValueError as error:
        raise _refused(f"fedward.classification(): {error}") from error


def _given_fields(scores: CaseScores) -> dict[str, Any]:
    return {name: value for name, value in vars(scores).items() if value is not None}


def _accuracy(single: CaseScores) -> list[float]:
    """Return 1 for each case whose known labels are all predicted, else 0; NaN if no label is known."""
    correct = np.full(len(single.cases), np.nan)
    for each in single.predictions().values():
        correct[each.patients] = np.fmin(correct[each.patients], each.is_predicted == each.is_positive)
    return [float(each) for each in correct]


def _case_scores(values: Mapping[str, Any], cases: Iterable[Any], patients: Iterable[Any]) -> CaseScores:
    single = CaseScores(identifiers(cases, "cases"), identifiers(patients, "patients"), {})
    count = len(single.cases)
    if len(set(single.cases)) < count:
        raise _refused("two cases have the same name; name each differently, and score it once")
    if len(single.patients) != count:
        raise _refused("the numbers of cases and patients differ; pass each case's patient")
    for name, given in values.items():
        numbers = _numbers(given, name)
        if not len(numbers) == numbers.size == count:
            raise _refused(f"the metric {name} needs one value for each case; use NaN where a case has none")
        single.values[name] = numbers.ravel().tolist()
    return single


def _numbers(values: Any, what: str) -> Any:
    """Convert an array, a tensor on any device, or a list of those to a float64 array."""
    try:
        rows = values.tolist() if hasattr(values, "tolist") else values
        return np.array([each.tolist() if hasattr(each, "tolist") else each for each in rows], np.float64)
    except (TypeError, ValueError):
        # NumPy's message would quote a value.
        raise _refused(f"{what} must be numbers, equally many for each case") from None


def _refused(detail: str) -> RefusedError:
    return RefusedError(Reason.TRAINING_FAILED, detail)
