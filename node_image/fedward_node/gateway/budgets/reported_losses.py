"""Derive what a job's training has cost a patient from the (ε, δ) that its trainer reported with each update."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass

from fedward_protocol.privacy.composition import SEARCH_ERROR, JobLoss
from fedward_protocol.privacy.gaussian import gaussian_delta


@dataclass(frozen=True, slots=True)
class ReportedLoss:
    """A job's (ε, δ) up to a round. `version` is the number of other updates that had left for that round before."""

    round: int
    version: int
    epsilon: float
    delta: float


def loss_of_training(reports: Sequence[ReportedLoss], round_cost: float | None) -> JobLoss:
    """Return the loss of one job's updates.

    Args:
        reports: The job's reports, in the order of their rounds.
        round_cost: The μ² of one update according to the plan, if that is a plain Gaussian release. It is not used if
            the trainer has reported other losses, as one from a researcher's image may.
    """
    versions: defaultdict[int, list[_Series]] = defaultdict(list)
    for report in reports:
        series = versions[report.version]
        if not series or series[-1].is_restarted_by(report.epsilon):
            series.append(_Series(first=report.epsilon))
        series[-1].add(report.epsilon, report.delta)
    epsilon = math.fsum(each.epsilon for series in versions.values() for each in series)
    delta = math.fsum(each.delta for series in versions.values() for each in series)
    if round_cost is None or not all(_is_explained(each, round_cost) for each in reports):
        return JobLoss(epsilon, delta, None)
    # Rounds without a report count too, because a restored ledger may lack them.
    rounds = {each.round for each in reports}
    repeats = len(reports) - len(rounds)
    return JobLoss(epsilon, delta, (max(rounds) + repeats) * round_cost)


def _is_explained(report: ReportedLoss, round_cost: float) -> bool:
    """Return whether a report claims just the loss that its number of Gaussian releases has.

    A smaller loss shows other noise than the plan's, which may compose worse than Gaussian noise.
    """
    mu = math.sqrt(report.round * round_cost)
    if not (mu and report.delta):
        return False
    least = gaussian_delta(mu, report.epsilon * SEARCH_ERROR)
    most = gaussian_delta(mu, report.epsilon / SEARCH_ERROR)
    return least <= report.delta <= most


@dataclass(slots=True)
class _Series:
    """Successive cumulative (ε, δ) reports of one training program's privacy accountant."""

    first: float
    epsilon: float = 0.0
    delta: float = 0.0

    def add(self, epsilon: float, delta: float) -> None:
        self.epsilon = max(self.epsilon, epsilon)
        self.delta = max(self.delta, delta)

    def is_restarted_by(self, epsilon: float) -> bool:
        """Return whether a newly reported `epsilon` shows that the program's accountant has started again from zero.

        That is assumed if it is nearer to the first ε of the series than to the highest. A slight fall is no restart:
        it occurs when noise is calibrated again for a dataset that has grown.
        """
        return epsilon < (self.first + self.epsilon) / 2
