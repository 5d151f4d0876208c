"""Estimate the time, traffic and disk space of each site of a job, phase by phase."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from enum import StrEnum

from fedward_autoconfig.estimate.costs import (
    Costs,
    Machine,
    Traffic,
    between_rounds_seconds,
    case_footprint,
    site_costs,
    site_traffic,
    trains_only_a_linear_head,
)
from fedward_autoconfig.segmentation.transfers import transfer_seconds
from fedward_protocol.datasets.split_sizes import DeclaredSplit, split_sizes
from fedward_protocol.datasets.statistics import DatasetSize, Statistics
from fedward_protocol.datasets.validation_sample import sample_size
from fedward_protocol.plan import Plan
from fedward_protocol.plan.transport import MAX_TRANSFERS
from fedward_protocol.step_shares import steps_of_site
from fedward_protocol.workload import CaseCounts, finally_validated, label_checks, tested

_START_S = 20
"""Starting a site's processes, and writing its part of the report."""
_ROUND_S = 0.1


class Phase(StrEnum):
    """The parts of a job's duration, by their names in its status."""

    PREPROCESSING = "preprocessing"
    TRAINING = "training"
    TRANSFERS = "transfers"
    VALIDATION = "validation"
    LABEL_CHECK = "labelCheck"
    TEST = "test"
    BETWEEN_ROUNDS = "betweenRounds"


@dataclass(frozen=True, slots=True)
class DiskNeed:
    """The most bytes that a site's preprocessed cases take: those of the training split, and all."""

    training: int
    total: int


@dataclass(frozen=True, slots=True)
class SiteEstimate:
    """What one site does in a job, without waiting for other sites.

    Attributes:
        round_steps: The optimiser's steps through the network in a round. A linear head takes none.
        traffic: None if the model's size is unknown. The times then leave out the transfers.
        is_external: Whether the site only tests the final model.
    """

    plan: Plan
    cases: CaseCounts
    round_steps: int
    costs: Costs
    traffic: Traffic | None
    is_external: bool = False

    @property
    def steps(self) -> int:
        """The optimiser's steps in the whole job."""
        return self._trainings * self._rounds * self.round_steps

    @property
    def traffic_bytes(self) -> float:
        """The bytes that the site sends and receives in the whole job."""
        return self._bytes_until(self._rounds)

    @property
    def phases(self) -> dict[Phase, float]:
        """The seconds of each phase."""
        plan, cases, costs = self.plan, self.cases, self.costs
        validated = self._trainings * plan.validations * cases.sampled + finally_validated(plan, cases)
        return {
            Phase.PREPROCESSING: _START_S / costs.thread_speed + cases.total * costs.preparation_s,
            Phase.TRAINING: self._trainings * self._rounds * self.round_training_s,
            Phase.TRANSFERS: transfer_seconds(self.traffic_bytes),
            Phase.VALIDATION: validated * costs.scoring_s,
            Phase.LABEL_CHECK: sum(label_checks(plan, cases).values()) * costs.label_check_s,
            Phase.TEST: self._trainings * tested(plan, cases) * costs.scoring_s,
            Phase.BETWEEN_ROUNDS: self._rounds * self._between_rounds_s,
        }

    @property
    def seconds(self) -> float:
        return sum(self.phases.values())

    @property
    def computing_s(self) -> float:
        """The seconds without transfers, which take next to no time on one machine."""
        return self.seconds - self.phases[Phase.TRANSFERS]

    @property
    def round_training_s(self) -> float:
        return _ROUND_S + self.round_steps * self.costs.step_s

    @property
    def longest_task_s(self) -> float:
        """The longest time for which the hub waits: for the preprocessing, a scored round, or the last scores."""
        phases = self.phases
        scoring_s = self.cases.sampled * self.costs.scoring_s + phases[Phase.LABEL_CHECK]
        round_s = transfer_seconds(self._bytes_until(1)) + scoring_s + self.round_training_s + self._between_rounds_s
        last_s = scoring_s + finally_validated(self.plan, self.cases) * self.costs.scoring_s
        return max(phases[Phase.PREPROCESSING], round_s, last_s, phases[Phase.TEST])

    @property
    def first_score_s(self) -> float:
        """The seconds until the hub has a trained model's score, which arrives with the next round's update."""
        plan = self.plan
        scored = 1 if plan.validates(1) else min(plan.evaluation.every, plan.rounds.count)
        rounds = min(scored + 1, self._rounds)
        validations = 2 if plan.validates(0) else 1
        return (
            self.phases[Phase.PREPROCESSING]
            + rounds * (self.round_training_s + self._between_rounds_s)
            + transfer_seconds(self._bytes_until(rounds))
            + validations * self.cases.sampled * self.costs.scoring_s
            + label_checks(plan, self.cases).get(scored, 0) * self.costs.label_check_s
        )

    @property
    def _between_rounds_s(self) -> float:
        return between_rounds_seconds(self.plan, self.traffic)

    @property
    def _rounds(self) -> int:
        return 0 if self.is_external else self.plan.rounds.count

    @property
    def _trainings(self) -> int:
        return 2 if self.plan.evaluation.train_alone and not self.is_external else 1

    def _bytes_until(self, rounds: int) -> float:
        if self.traffic is None:
            return 0
        traffic = self.traffic
        return traffic.first + rounds * (traffic.up + traffic.down) + (traffic.first_up_extra if rounds else 0)


def estimate_site(
    plan: Plan, site: Statistics, machine: Machine, *, min_cases: int = 0, is_external: bool = False, name: str = ""
) -> SiteEstimate | None:
    """Estimate a site's part in a job. Its statistics must count its test cases too.

    Without its `name`, the site takes all steps. The result is None for a script or a bundle, and
    on a CPU if the network's cost is unknown.
    """
    costs = site_costs(plan, site, machine) if plan.model.is_built_in else None
    if costs is None:
        return None
    cases = _expected_cases(plan, site, min_cases, is_external=is_external)
    steps = 0 if is_external else round_steps(plan, site, min_cases, name)
    return SiteEstimate(plan, cases, steps, costs, site_traffic(plan, site), is_external)


def job_phases(sites: Collection[SiteEstimate]) -> Mapping[Phase, float]:
    """Return the seconds of each phase of a job whose sites have their own machines, and wait for each other.

    Each phase takes as long as at its slowest site, so no upload overlaps another site's training. Under secure
    aggregation none can, and a plain job gains nothing from it while all links have the same assumed speed.
    """
    by_site = [site.phases for site in sites]
    phases = {phase: max(own[phase] for own in by_site) for phase in Phase}
    phases[Phase.TRANSFERS] += _queueing_seconds(sites)
    return phases


def _queueing_seconds(sites: Collection[SiteEstimate]) -> float:
    """Return how long the last sites wait in the whole job, because the hub serves only so many links at a time."""
    training = [site for site in sites if not site.is_external] or list(sites)
    plan, traffic = training[0].plan, training[0].traffic
    if traffic is None:
        return 0
    earlier_groups = (len(training) - 1) // MAX_TRANSFERS
    if plan.aggregation.is_secure:
        round_bytes = traffic.up + traffic.down  # no upload begins before the last group has trained
    else:
        # Uploads and downloads have their own limits, so one group uploads while the next downloads.
        round_bytes = max(traffic.up, traffic.down)
    return earlier_groups * transfer_seconds(traffic.first + plan.rounds.count * round_bytes)


def disk_need(
    plan: Plan,
    site: Statistics | DatasetSize,
    *,
    min_cases: int = 0,
    declared: DeclaredSplit | None = None,
    is_external: bool = False,
) -> DiskNeed | None:
    """Estimate the cache that a site needs for a job; None if that is unknown for its task or program."""
    case_bytes = case_footprint(plan, site).disk if plan.model.is_built_in else 0
    if not case_bytes:
        return None
    cases = _expected_cases(plan, site, min_cases, declared, is_external=is_external)
    cached = int(plan.training.cache_rate * site.cases)
    # The cache takes the training cases first.
    training = min(cases.training, cached) if plan.rounds.count else 0
    return DiskNeed(training * case_bytes, cached * case_bytes)


def round_steps(plan: Plan, site: Statistics, min_cases: int = 0, name: str = "") -> int:
    """Return a training site's optimiser steps through the network in one round."""
    if trains_only_a_linear_head(plan):
        return 0
    training = plan.training
    if training.differential_privacy:
        samples = split_sizes(site.patients, plan.data, min_cases).training
    else:
        samples = _expected_cases(plan, site, min_cases, is_external=False).training
    return steps_of_site(training, name, samples, min_cases)


def _expected_cases(
    plan: Plan,
    site: Statistics | DatasetSize,
    min_cases: int,
    declared: DeclaredSplit | None = None,
    *,
    is_external: bool,
) -> CaseCounts:
    if is_external:
        return CaseCounts(training=0, validation=0, sampled=0, test=site.cases)
    sizes = split_sizes(site.patients, plan.data, min_cases, declared)
    sampled = sizes.validation
    if plan.compares_on_samples:
        sampled = sample_size(sizes.validation, plan.evaluation.sample_fraction or 1, min_cases)
    patients = (sizes.training, sizes.validation, sampled, sizes.test)
    return CaseCounts(*(round(count * site.cases / site.patients) for count in patients))
