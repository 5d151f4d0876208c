"""Release the scores of a job with `evaluation.noise`: bound each patient's part, add noise, and charge the ledger.

The trainer sends the scores of single cases, without names. They are neither stored nor passed on.
"""

from __future__ import annotations

import asyncio
import logging
import math
import secrets
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import numpy as np

from fedward_node.gateway.budgets.ledger import Ledger
from fedward_node.gateway.limits.disclosure import Allowance
from fedward_node.gateway.metrics import Metrics
from fedward_node.gateway.scores.evaluations import Report
from fedward_node.gateway.scores.single_cases import Cases, Mask
from fedward_node.noise import Random
from fedward_protocol.classifier import scored_classes
from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.job_token import JobToken
from fedward_protocol.plan import Plan
from fedward_protocol.plan.evaluation import AUC
from fedward_protocol.privacy.score_noise import SHARE_OF_SUBGROUPS, noisy_metrics
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.scores.estimates.noisy import NoisySummary
from fedward_protocol.scores.estimates.noisy_sums import (
    MEAN_ENTRIES,
    NoisySums,
    class_contributions,
    mean_contributions,
)
from fedward_protocol.scores.estimates.predictions import Floats
from fedward_protocol.scores.estimates.subgroups import SubgroupSums
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb

_DIGITS = 3
"""The decimals of noisy sums. Their low bits could reveal the value under floating-point noise (Mironov, 2012)."""

_log = logging.getLogger(__name__)


def take_cases(received: Report, allowance: Allowance) -> pb.SingleCases | None:
    """Strip the exact scores from a trainer's message if the job or the policy allows only noisy ones.

    Return the scores of single cases from which noisy sums are computed; None if there are none to compute. Call it
    before any check of the message: a refusal that depends on a score would reveal it.
    """
    if allowance.has_exact_scores:
        return None
    cases = pb.SingleCases()
    cases.CopyFrom(received.summaries.cases)
    has_cases = received.summaries.HasField("cases")
    received.ClearField("metrics")
    received.ClearField("summaries")
    # A duration depends on the patients' scans, on what the model finds in them, and on the sizes of batches.
    received.ClearField("evaluate_seconds")
    if isinstance(received, pb.UpdateReport):
        received.ClearField("train_seconds")
    return cases if has_cases and allowance.has_scores else None


def noisy_summary(
    cases: pb.SingleCases, plan: Plan, deviation: float, random: Random, *, is_test: bool
) -> NoisySummary:
    """Return the noisy sums of an evaluation. The plan alone decides which there are.

    Args:
        cases: the trainer's scores of single cases.
        plan: the job.
        deviation: the standard deviation of the noise on a sum that has the whole budget of this evaluation.
        random: draws the noise.
        is_test: whether these are the test patients.

    Raises:
        RefusedError: BAD_METRICS; a column has not one value for each case.
    """
    single = Cases(cases)
    everyone = np.ones(len(single.patients), bool)

    def noisy(name: str, share: float) -> NoisySums:
        return _with_noise(_contributions(single, name, everyone, plan), deviation / math.sqrt(share), random)

    first, *others = noisy_metrics(plan, is_test=is_test)
    if first == AUC:
        names = _classes(plan)
        return NoisySummary(classes={name: noisy(name, 1 / len(names)) for name in names})
    # The metric that selects the model gets half of the budget, or all of it.
    shares = {first: 1 / 2 if others else 1.0} | {name: 1 / 2 / len(others) for name in others}
    return NoisySummary(means={name: noisy(name, share) for name, share in shares.items()})


def _noisy_test(cases: pb.SingleCases, plan: Plan, allowance: Allowance, deviation: float, random: Random) -> Summaries:
    """Return the noisy sums of the test scores, for all patients and for the subgroups that the policy allows.

    If there are such subgroups, the privacy budget is divided between them and the sums of all patients.
    """
    if not allowance.subgroups:
        return Summaries(noisy=noisy_summary(cases, plan, deviation, random, is_test=True))
    of_everyone = noisy_summary(cases, plan, deviation / math.sqrt(1 - SHARE_OF_SUBGROUPS), random, is_test=True)
    subgroups = _noisy_subgroups(Cases(cases), plan, allowance, deviation / math.sqrt(SHARE_OF_SUBGROUPS), random)
    return Summaries(noisy=of_everyone, subgroups=tuple(subgroups))


def _noisy_subgroups(
    cases: Cases, plan: Plan, allowance: Allowance, deviation: float, random: Random
) -> Iterator[SubgroupSums]:
    """Yield noisy sums for every subgroup, even an empty one, because withholding one would reveal that it is small.

    Subgroups are defined by table columns, such as sex. A patient is in at most one subgroup of each column, so the
    privacy budget is divided only among the columns and the classes.
    """
    task = plan.model.built_in_task
    assert task is not None
    names = _classes(plan) or [task.default_metric]
    own_deviation = deviation * math.sqrt(len(allowance.subgroups) * len(names))
    for group in cases.subgroups(allowance.subgroups):
        for name in names:
            sums = _with_noise(_contributions(cases, name, group.members, plan), own_deviation, random)
            yield SubgroupSums(group.column, group.value, name, noisy=sums)


def _classes(plan: Plan) -> list[str]:
    return [each.key for each in scored_classes(plan.data.targets or ())]


def _contributions(cases: Cases, name: str, members: Mask, plan: Plan) -> Floats:
    """Return each patient's contribution to the sums of the class or metric `name`, over the cases in `members`."""
    patients = cases.patients[members]
    if not plan.data.has_classes:
        return mean_contributions(cases.column(cases.message.metrics, name)[members], patients)
    probabilities = cases.column(cases.message.probabilities, name)[members]
    return class_contributions(probabilities, cases.column(cases.message.labels, name)[members], patients)


def _with_noise(contributions: Floats, deviation: float, random: Random) -> NoisySums:
    # The guarantee rests on this bound alone, not on how the contributions were computed.
    lengths = np.linalg.norm(contributions, axis=1, keepdims=True)
    total = np.sum(contributions / np.maximum(lengths, 1), axis=0)
    values = np.round(total + deviation * random.normal(len(total)), _DIGITS)
    return NoisySums(tuple(values.tolist()), deviation)


class NoisyReleases:
    """Adds noise to each model's scores once. Evaluating the model again gives the same numbers, even on other data."""

    def __init__(self, state: Path, metrics: Metrics) -> None:
        self._ledger = Ledger(state / "ledger.db")
        self._metrics = metrics

    async def add(
        self, leaving: Report, cases: pb.SingleCases, token: JobToken, plan: Plan, model: pb.ModelRef, patients: int
    ) -> None:
        """Add noisy scores to the outgoing message, and record their ε in the ledger.

        No scores are added if the privacy budget is spent, or if there are too few patients.

        Args:
            leaving: the message for the hub, which has no scores yet.
            cases: the scores of single cases, from `take_cases`.
            token: the job token, with the hospital's limits and privacy budget.
            plan: the job.
            model: the evaluated model.
            patients: the number of evaluated patients according to the job's cohort; 0 if unknown.

        Raises:
            RefusedError: BAD_METRICS; FILTER_FAILED or STORAGE_FULL if the ledger cannot be written.
        """
        allowance = Allowance.of_token(token, plan)
        noise = allowance.noise
        assert noise is not None
        is_test = isinstance(leaving, pb.Evaluation) and leaving.test
        is_untrained = model.round == 0 and not plan.validates(0)
        if is_untrained or is_small_group(patients or len(set(cases.patients)), token.min_cases):
            return
        if plan.data.fits_split and not (patients or cases.patients):
            return  # The undersized group trains, and pure noise would only blur the other sites' scores.

        def charge() -> bytes | None:
            random = Random(secrets.token_bytes(32))
            deviation = noise.deviation(is_test=is_test)
            if is_test:
                summaries = _noisy_test(cases, plan, allowance, deviation, random)
            else:
                summaries = Summaries(noisy=noisy_summary(cases, plan, deviation, random, is_test=False))
            drawn = summaries.message().SerializeToString()
            return self._ledger.charge_scores(token, noise, model.digest.hex(), drawn, is_test=is_test)

        try:
            stored = await asyncio.to_thread(charge)
        except RefusedError as refused:
            if refused.reason is not Reason.BUDGET_SPENT:
                raise
            # The site stays in the job, so that it still receives the model.
            _log.warning("dropped the scores: %s", refused)
            self._metrics.refused(token.job, refused.reason)
            return
        if stored is None:
            _log.warning("dropped the scores of an evaluation that the plan's ε does not include")
            return
        recorded = Summaries.read(pb.Summaries.FromString(stored))
        summary = _within(recorded.noisy, allowance, plan, is_test=is_test)
        if summary:
            subgroups = tuple(_subgroups_within(recorded, summary, allowance))
            leaving.summaries.CopyFrom(Summaries(noisy=summary, subgroups=subgroups).message())
        for name, (value, count) in summary.scores().items():
            leaving.metrics[name].CopyFrom(pb.MeanMetric(sum=value * count, count=count))

    async def patient_loss(self, token: JobToken) -> tuple[float, float]:
        """Return the (ε, δ) that all jobs together have cost one patient of the dataset that the job token names."""
        return await asyncio.to_thread(self._ledger.patient_loss, token)


def _within(summary: NoisySummary, allowance: Allowance, plan: Plan, *, is_test: bool) -> NoisySummary:
    """Return the part of `summary` that the policy's `privacy.evaluation` allows to leave."""
    names = noisy_metrics(plan, is_test=is_test)[: allowance.most_metrics]
    entries = MEAN_ENTRIES if allowance.has_moments else MEAN_ENTRIES - 1
    means = {
        name: NoisySums(each.values[:entries], each.deviation) for name, each in summary.means.items() if name in names
    }
    has_classes = AUC in names and len(summary.classes) <= allowance.most_classes
    return NoisySummary(means, summary.classes if has_classes else {})


def _subgroups_within(recorded: Summaries, leaving: NoisySummary, allowance: Allowance) -> Iterator[SubgroupSums]:
    """Yield the `recorded` noisy sums of the subgroups that the policy currently allows.

    A subgroup gets only those metrics and sums that the outgoing summary, `leaving`, has for all patients.
    """
    totals = {**leaving.means, **leaving.classes}
    for each in recorded.subgroups:
        if each.noisy and each.column in allowance.subgroups and each.name in totals:
            values = each.noisy.values[: len(totals[each.name].values)]
            yield replace(each, noisy=NoisySums(values, each.noisy.deviation))
