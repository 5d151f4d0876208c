"""What one site has released of an evaluation."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from fedward_cli.records.metrics import Metrics
from fedward_protocol.scores.clinical import FALSE_LESIONS, clinical_measure
from fedward_protocol.scores.presence import is_healthy
from fedward_protocol.scores.summaries import Summaries

if TYPE_CHECKING:
    from fedward_protocol.wire import federation_pb2 as pb

TOTAL = "the secure sum"
"""The name of the total of the summed tests among the sites' evaluations. No site can have it."""


@dataclass(frozen=True, slots=True)
class SiteEvaluation:
    """The metrics that a site sent for one split, with the sums and histograms for intervals and a pooled AUC.

    `states_cases` is whether the site reported its number of cases. If it did not, a count of 1 may be a placeholder.
    `may_withhold` is whether `minCases` can be the reason for a missing score.
    `cases` is the number of all evaluated cases, if the site has stated it apart from its scores, and otherwise 0.
    `withholds_all` is whether the site has sent no score, although its patients belong to the split's figures.
    `main_scores` are the rounded scores, by site, that have left beside a secure sum.

    The total of such a sum counts as one site. Only it has `members`, the names of the metrics, classes and regions
    that they have `withheld`, and by (column, value, name) the number of them that are `absent_from_subgroups`.
    """

    metrics: Metrics
    summaries: Summaries = field(default_factory=Summaries)
    states_cases: bool = False
    may_withhold: bool = False
    cases: int = 0
    withholds_all: bool = False
    main_scores: Mapping[str, Sequence[pb.MainScore]] = field(default_factory=dict)
    members: tuple[str, ...] = ()
    withheld: frozenset[str] = frozenset()
    absent_from_subgroups: Mapping[tuple[str, str, str], int] = field(default_factory=dict)

    @property
    def is_empty(self) -> bool:
        """Whether the site has released nothing that can be pooled."""
        return not (self.metrics or self.summaries.rounded or self.summaries.histograms or self.summaries.noisy)

    def has_mean(self, name: str) -> bool:
        """Return whether the site released this metric for at least one case."""
        return name in self.metrics and self.metrics[name].count > 0

    def has_score(self, name: str) -> bool:
        """Return whether the site released this metric as a mean or as a rounded sum."""
        return self.has_mean(name) or name in self.summaries.rounded

    @property
    def scored(self) -> set[str]:
        """The metrics that the site released as a mean or as a rounded sum."""
        return {*filter(self.has_mean, self.metrics), *self.summaries.rounded}

    @property
    def is_healthy(self) -> bool:
        """Whether a segmentation's scores show that none of the site's cases has a region."""
        if self.summaries.presence:
            return is_healthy(self.summaries.presence)
        # Under minCases, such a site sends only its false positives.
        return {clinical_measure(name) for name in self.scored} == {FALSE_LESIONS}


def site_names(parts: Mapping[str, SiteEvaluation], names: Iterable[str]) -> tuple[str, ...]:
    """Return the names of some of the `parts`, with the members in place of a total."""
    return tuple(site for name in names for site in parts[name].members or (name,))
