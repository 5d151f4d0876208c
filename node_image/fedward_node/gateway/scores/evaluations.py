"""Decide which summaries of an evaluation may leave the site, and let a job test only one model."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from dataclasses import asdict, astuple, replace
from pathlib import Path

from pydantic import JsonValue

from fedward_node.gateway.limits.disclosure import Allowance
from fedward_node.gateway.limits.quota import Quota
from fedward_node.gateway.scores.clinical import ClinicalRelease, Form, clinical_among, round_coarsely
from fedward_node.gateway.scores.confusion_matrix import with_released_mistakes, without_mistakes
from fedward_node.gateway.scores.few_labels import has_few_labels, keep_false_positives
from fedward_node.gateway.scores.group_sizes import check_group_sizes, described_by_metric
from fedward_node.gateway.scores.label_check import evidence_facts, released_evidence
from fedward_node.gateway.scores.unsuitable_scans import released_counts
from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.files import write_file
from fedward_protocol.job_token import JobToken
from fedward_protocol.plan import Plan
from fedward_protocol.scores.clinical import LESION_DEFINITION, OF_LESIONS, clinical_measure, matching_dice
from fedward_protocol.scores.estimates.histograms import Group, Histogram, protect
from fedward_protocol.scores.estimates.means import Moments
from fedward_protocol.scores.estimates.mistakes import by_target
from fedward_protocol.scores.estimates.noisy_sums import NoisySums
from fedward_protocol.scores.estimates.rounding import with_reported_digits
from fedward_protocol.scores.marked_sizes import MarkedSizes, protect_sizes
from fedward_protocol.scores.presence import GAIN
from fedward_protocol.scores.region_metrics import revealing_metrics
from fedward_protocol.scores.shown_metrics import most_important
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb

Report = pb.Evaluation | pb.UpdateReport

_WITHHELD = Histogram()
_MAX_LESION_DEFINITIONS = LESION_DEFINITION + 1
"""A newer trainer's definition of a lesion stays distinct from today's, but its number cannot carry data."""


def release(
    received: Report, leaving: Report, token: JobToken, plan: Plan, patients: int = 0, min_count: int = 0
) -> None:
    """Copy the score summaries that the policy allows, such as histograms, into the outgoing message `leaving`.

    Also remove from it the means of too few patients, and those from which a withheld value could be computed.

    Args:
        received: the trainer's message.
        leaving: the outgoing message that `egress` has rebuilt from `received`.
        token: the job token, with the hospital's limits.
        plan: the job.
        patients: the number of evaluated patients according to the job's cohort; 0 if unknown.
        min_count: what `minCases` amounts to in the trainer's counts, if these are not of patients.

    Raises:
        RefusedError: BAD_METRICS.
    """
    allowance = Allowance.of_token(token, plan)
    min_cases = max(token.min_cases, min_count)
    given = Summaries.read(received.summaries)
    given.check(received.metrics)
    check_group_sizes(received.summaries, min_cases)
    is_test = isinstance(leaving, pb.Evaluation) and leaving.test
    label_check = released_evidence(given.label_check, allowance, plan)
    if is_small_group(patients, token.min_cases):
        _replace_scores(leaving, {}, Summaries(label_check=label_check))
        return
    marked_sizes = _marked_sizes(given, replace(allowance, min_cases=min_cases).sized_regions(plan), min_cases)
    if has_few_labels(received.summaries, plan, min_cases):
        _replace_scores(leaving, {}, Summaries(label_check=label_check, marked_sizes=marked_sizes))
        if of_healthy := keep_false_positives(received, allowance):
            decided = ClinicalRelease(of_healthy, (), (), min_cases)
            _add_clinical_scores(of_healthy, leaving, given, decided, replace(allowance, min_cases=min_cases))
        _add_unsuitable_scans(leaving, given, allowance)
        return

    histograms: dict[str, Histogram] = {}
    for of_one_target in by_target(given.histograms, plan.data.targets):
        protected = _protected(of_one_target, min_cases)
        if allowance.has_mistakes(is_test=is_test):
            histograms |= with_released_mistakes(protected, min_cases)
        else:
            histograms |= without_mistakes(protected)
    clinical = clinical_among(received.summaries)
    other_means = {name: mean for name, mean in leaving.metrics.items() if name not in clinical}
    other_moments = {name: each for name, each in given.moments.items() if name not in clinical}
    padded = _counts_with_small_complement(other_means, other_moments, min_cases)
    withheld = _withheld_means(received, leaving, other_moments, padded, min_cases)
    if _has_withheld_class(given.histograms, histograms):
        # Every mean includes that class: the accuracy of a model that always predicts it is its size.
        withheld = set(leaving.metrics)
        clinical = set()
    names = [name for name in other_means if name not in withheld]
    names = most_important(names, plan.evaluation.metric, allowance.most_metrics)

    exact = [name for name in names if name not in padded]
    summaries = Summaries(
        moments=_of_enough_patients(given.moments, exact, min_cases) if allowance.has_moments else {},
        histograms=histograms if len(histograms) <= allowance.most_classes else {},
        gains=_of_enough_patients(given.gains, exact, min_cases) if is_test and allowance.has_gains else {},
        label_check=label_check,
        marked_sizes=marked_sizes,
        presence=_presence(given, replace(allowance, min_cases=min_cases), plan, is_test=is_test),
    )
    means = {name: _mean(leaving.metrics[name], summaries.moments.get(name), min_cases) for name in exact}
    means |= {
        name: _with_count(leaving.metrics[name], given.moments.get(name), padded[name])
        for name in names
        if name in padded
    }
    _replace_scores(leaving, means, summaries)
    if clinical:
        decided = ClinicalRelease(received, names, padded, min_cases)
        _add_clinical_scores(received, leaving, given, decided, replace(allowance, min_cases=min_cases))
    _add_unsuitable_scans(leaving, given, allowance)


def _presence(given: Summaries, allowance: Allowance, plan: Plan, *, is_test: bool) -> dict[str, Moments]:
    names = allowance.presence_sums(plan)
    if not (is_test and allowance.has_gains):
        names = [name for name in names if not name.startswith(GAIN)]
    return {name: given.presence[name] for name in names if name in given.presence}


def _marked_sizes(given: Summaries, regions: Collection[str], min_cases: int) -> dict[str, MarkedSizes]:
    protected = {name: protect_sizes(each, min_cases) for name, each in given.marked_sizes.items() if name in regions}
    return {name: each for name, each in protected.items() if each is not None}


def _add_unsuitable_scans(leaving: Report, given: Summaries, allowance: Allowance) -> None:
    """Add the numbers of patients with unsuitable scans to a test, once its scores are decided."""
    if isinstance(leaving, pb.Evaluation) and leaving.test:
        for cause, count in released_counts(given.unsuitable_scans, allowance, leaving.summaries).items():
            leaving.summaries.unsuitable_scans[cause] = count


def _add_clinical_scores(
    received: Report, leaving: Report, given: Summaries, decided: ClinicalRelease, allowance: Allowance
) -> None:
    """Add the clinical scores to the outgoing message, as far as the other scores leave room for them.

    They get no gains, because the model that was trained alone has other groups.
    """
    forms = decided.forms()
    is_test = isinstance(leaving, pb.Evaluation) and leaving.test
    if not (is_test and allowance.has_moments):
        # A rounded sum counts its patients, as moments do. Those of many rounds would narrow each other down.
        forms = {name: form for name, form in forms.items() if form is not Form.ROUNDED}
    counted = [name for name in forms if not is_small_group(received.metrics[name].count, allowance.min_cases)]
    room = allowance.most_metrics - len(leaving.metrics)
    names = counted[:room]
    for name in names:
        if forms[name] is Form.ROUNDED:
            coarse = round_coarsely(name, given.moments[name])
            leaving.summaries.rounded[name].CopyFrom(pb.RoundedSum(**asdict(coarse)))
        else:
            _add_clinical_mean(name, received.metrics[name], given.moments[name], forms[name], leaving, allowance)
    for name in decided.without_cases()[: room - len(names)]:
        leaving.metrics[name].SetInParent()
    if given.lesion_definition and any(clinical_measure(name) in OF_LESIONS for name in names):
        leaving.summaries.lesion_definition = min(given.lesion_definition, _MAX_LESION_DEFINITIONS)


def _add_clinical_mean(
    name: str, mean: pb.MeanMetric, moments: Moments, form: Form, leaving: Report, allowance: Allowance
) -> None:
    total = mean.sum
    count = mean.count
    if form is Form.PADDED:
        count = leaving.metrics[matching_dice(name)].count
    if allowance.min_cases > 1:
        moments = with_reported_digits(moments)
        # As in `_mean`, each patient counts once.
        total = moments.mean * count
    leaving.metrics[name].CopyFrom(pb.MeanMetric(sum=total, count=count))
    if form is Form.WHOLE and allowance.has_moments:
        leaving.summaries.moments[name].CopyFrom(pb.Moments(**asdict(moments)))


def _withheld_means(
    received: Report,
    leaving: Report,
    moments: Mapping[str, Moments],
    padded: Collection[str],
    min_cases: int,
) -> set[str]:
    """Return the metrics that describe too few patients, and those from which the hub could compute them."""
    described = described_by_metric(received.summaries)
    counts = {name: mean.count for name, mean in received.metrics.items() if mean.count}
    withheld = _means_of_few_patients(leaving.metrics, moments, min_cases)
    withheld |= {name for name, patients in described.items() if is_small_group(patients, min_cases)}
    withheld |= {name for name in counts if name not in leaving.metrics}
    fixed = {name for name, patients in described.items() if not patients}
    sizes = received.summaries.group_sizes
    with_small_remainder = {name for name, each in sizes.items() if is_small_group(each.beyond_regions, min_cases)}
    return withheld | revealing_metrics(counts, withheld, padded, fixed, with_small_remainder)


def _has_withheld_class(given: Mapping[str, Histogram], released: Mapping[str, Histogram]) -> bool:
    return any(released[name] == _WITHHELD and given[name] != _WITHHELD for name in given)


def _means_of_few_patients(names: Collection[str], moments: Mapping[str, Moments], min_cases: int) -> set[str]:
    """Return the names of the metrics that average fewer than `min_cases` patients.

    A metric without moments is assumed to have the largest number of patients among the other metrics.
    """
    everyone = max((each.patients for each in moments.values()), default=0)
    patients = {name: moments[name].patients if name in moments else everyone for name in names}
    return {name for name in names if is_small_group(patients[name], min_cases)}


def _counts_with_small_complement(
    means: Mapping[str, pb.MeanMetric], moments: Mapping[str, Moments], min_cases: int
) -> dict[str, int]:
    """Return the metrics that cover all but a few patients, each with the total number of cases to send as its count.

    A tumour's Dice over 9 of 10 patients may leave, but its true count would reveal that one patient has no tumour.
    """
    counts = [each.cases for each in moments.values()] or [mean.count for mean in means.values()]
    all_cases = max(counts, default=0)
    all_patients = max((each.patients for each in moments.values()), default=0)
    found = {}
    for name, mean in means.items():
        absent_patients = all_patients - moments[name].patients if name in moments else 0
        absent_cases = all_cases - mean.count
        if mean.count and is_small_group(absent_patients, min_cases, others=absent_cases):
            found[name] = all_cases
    return found


def _of_enough_patients(sums: Mapping[str, Moments], names: Collection[str], min_cases: int) -> dict[str, Moments]:
    wanted = {name: each for name, each in sums.items() if name in names and each.patients}
    return {name: each for name, each in wanted.items() if not is_small_group(each.patients, min_cases)}


def _mean(mean: pb.MeanMetric, moments: Moments | None, min_cases: int) -> pb.MeanMetric:
    """Return a metric's mean as it may be sent to the hub.

    If `minCases` applies and some patients have several cases, it is averaged over patients instead of cases. The
    difference between the two averages would describe just those patients.
    """
    if moments is not None and min_cases > 1 and moments.cases > moments.patients:
        # The sum over cases minus that over patients would describe the few patients with several cases.
        return pb.MeanMetric(sum=moments.mean * mean.count, count=mean.count)
    return pb.MeanMetric(sum=mean.sum, count=mean.count)


def _with_count(mean: pb.MeanMetric, moments: Moments | None, count: int) -> pb.MeanMetric:
    """Return a metric with its count replaced by `count`, and its sum scaled to match.

    The mean is that over patients if `moments` has any patients, and otherwise stays the same.
    """
    value = moments.mean if moments is not None and moments.patients else mean.sum / mean.count
    return pb.MeanMetric(sum=value * count, count=count)


def _replace_scores(leaving: Report, means: Mapping[str, pb.MeanMetric], summaries: Summaries) -> None:
    leaving.metrics.clear()
    for name, mean in means.items():
        leaving.metrics[name].CopyFrom(mean)
    if summaries != Summaries():
        leaving.summaries.CopyFrom(summaries.message())


def _protected(given: Mapping[str, Histogram], min_cases: int) -> dict[str, Histogram]:
    """Protect the score histograms of one target's classes: merge bins with few patients, and withhold rare classes.

    The next smallest class is withheld too if subtracting the others from the total would reveal a rare one.
    """
    released = {name: protect(each, min_cases) for name, each in given.items()}
    positives = sum(each.positive.cases for each in given.values())
    are_exclusive = all(each.positive.cases + each.negative.cases == positives for each in given.values())
    hidden = sum(each.positive.patients for name, each in given.items() if released[name] == _WITHHELD)
    others = [name for name, each in released.items() if each.positive.cells]
    if are_exclusive and others and is_small_group(hidden, min_cases):
        # The total minus the other classes would be the size of the small one.
        released[min(others, key=lambda name: given[name].positive.patients)] = _WITHHELD
    return released


def metric_facts(metrics: Mapping[str, pb.MeanMetric]) -> dict[str, JsonValue]:
    """Return metrics as the audit log has them: the sum over cases and their number, by name."""
    return {name: [mean.sum, mean.count] for name, mean in sorted(metrics.items())}


def summary_facts(leaving: Report, plan: Plan | None = None) -> dict[str, JsonValue]:
    """Return every number of a message's summaries as fields of its audit record, and the ε of noisy ones."""
    found = Summaries.read(leaving.summaries)
    facts: dict[str, JsonValue] = {
        "moments": {name: list(astuple(each)) for name, each in found.moments.items()},
        "presence": {name: list(astuple(each)) for name, each in found.presence.items()},
        "rounded": {name: list(astuple(each)) for name, each in found.rounded.items()},
        "lesion_definition": found.lesion_definition,
        "validation_revision": found.validation_revision,
        "gains": {name: list(astuple(each)) for name, each in found.gains.items()},
        "histograms": {name: _histogram_facts(each) for name, each in found.histograms.items()},
        "marked_sizes": {name: _size_facts(each) for name, each in found.marked_sizes.items()},
    }
    facts["unsuitable_scans"] = dict(found.unsuitable_scans)
    if found.label_check:
        facts["label_check"] = evidence_facts(found.label_check)
    if found.noisy:
        facts["noisy"] = {"means": _noisy_facts(found.noisy.means), "classes": _noisy_facts(found.noisy.classes)}
    facts["subgroups"] = [
        {name: value for name, value in asdict(each).items() if value is not None} for each in found.subgroups
    ]
    if found.noisy and plan and plan.evaluation.noise:
        facts |= {"scores_epsilon": plan.evaluation.noise.epsilon, "scores_delta": plan.evaluation.noise.delta}
    return {name: value for name, value in facts.items() if value}


def _noisy_facts(sums: Mapping[str, NoisySums]) -> JsonValue:
    return {name: {"values": list(each.values), "deviation": each.deviation} for name, each in sums.items()}


def _size_facts(sizes: MarkedSizes) -> JsonValue:
    unmarked: list[JsonValue] = [sizes.unmarked_positive, sizes.unmarked_negative]
    return _histogram_facts(sizes.histogram) | {"smallest": sizes.smallest, "unmarked": unmarked}


def _histogram_facts(histogram: Histogram) -> dict[str, JsonValue]:
    facts: dict[str, JsonValue] = {
        "positive": _group_facts(histogram.positive),
        "negative": _group_facts(histogram.negative),
        "auc": histogram.auc,
    }
    if histogram.threshold is not None:
        facts["threshold"] = histogram.threshold
    if histogram.is_most_probable:
        facts["is_most_probable"] = True
    if histogram.mistakes:
        facts["mistakes"] = {each.called: each.cases for each in histogram.mistakes}
    return facts


def _group_facts(group: Group) -> JsonValue:
    cells: list[JsonValue] = [list(astuple(cell)) for cell in group.cells]
    return {"cells": cells, "correct": group.correct, "design_effect": group.design_effect}


class Splits:
    """Decides whether the scores of a validation or a test may leave the site.

    It records the first model that each plan has tested, so that no other model gets test scores.
    """

    def __init__(self, state: Path) -> None:
        self._folder = state / "tested"
        self._quota = Quota(state)

    def allow(self, evaluation: pb.Evaluation, token: JobToken, plan: Plan) -> bool:
        """Return whether an evaluation may leave. A repeated test must have the first test's model and thresholds."""
        allowance = Allowance.of_token(token, plan)
        if not evaluation.test:
            return allowance.has_updates and self._quota.take_validation(token, plan, evaluation.model_digest)
        if not allowance.has_test:
            return False
        record = self._folder / token.plan_digest
        if not record.exists():
            write_file(record, evaluation.model_digest.hex())
        return record.read_text() == evaluation.model_digest.hex() and self._has_first_thresholds(evaluation, token)

    def _has_first_thresholds(self, test: pb.Evaluation, token: JobToken) -> bool:
        """Return whether a test uses the same decision thresholds, or smallest sizes, as the plan's first test.

        Different thresholds must not be used, because the counts of correct decisions at two thresholds would reveal
        the few patients whose scores lie between them. When a class is tested for the first time, its threshold is
        stored for later comparisons.
        """
        summaries = Summaries.read(test.summaries)
        thresholds = {name: each.threshold for name, each in summaries.histograms.items() if each != _WITHHELD}
        thresholds |= {name: each.smallest for name, each in summaries.marked_sizes.items()}
        record = self._folder / f"{token.plan_digest}.thresholds"
        first = json.loads(record.read_text()) if record.exists() else {}
        if not thresholds.keys() <= first.keys():
            first = thresholds | first
            write_file(record, json.dumps(first))
        return thresholds.items() <= first.items()
