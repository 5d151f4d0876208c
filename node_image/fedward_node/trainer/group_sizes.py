"""Count the patients whom each metric describes, so that the gateway can apply `minCases` to them."""

from __future__ import annotations

from itertools import compress

import numpy as np

from fedward.scores import CaseScores
from fedward_protocol.plan.evaluation import metric_name
from fedward_protocol.scores.described import described_cases
from fedward_protocol.scores.region_metrics import regions_among
from fedward_protocol.wire import federation_pb2 as pb


def group_sizes(scores: CaseScores) -> dict[str, pb.GroupSize]:
    """Return the sizes by metric. They stay at the site."""
    return {
        metric_name(name): pb.GroupSize(
            patients=described_patients(scores, name), beyond_regions=_beyond_regions(scores, name)
        )
        for name in scores.values
    }


def described_patients(scores: CaseScores, metric: str) -> int:
    """Return the number of patients whom a metric describes. A classifier's metrics describe all who have a score."""
    values = scores.values[metric]
    is_described = np.isfinite(values) if scores.probabilities else described_cases(metric, values, scores.drawn)
    return len(set(compress(scores.patients, is_described)))


def _beyond_regions(scores: CaseScores, measure: str) -> int:
    """Return how many patients remain if the hub subtracts the sums of the regions from that of their mean.

    A region's weight in a case's mean depends on the number of that case's regions. The hub can cancel one weight for
    each region. If everybody has either a cyst or a tumour, that leaves just the one patient who has both.
    """
    regions = regions_among(measure, scores.values)
    if not regions:
        return 0
    regions_of_case = np.isfinite([scores.values[name] for name in regions]).sum(axis=0)
    remains = np.zeros(len(scores.cases), bool)
    for name in regions:
        is_described = described_cases(name, scores.values[name], scores.drawn)
        usual = np.bincount(regions_of_case[is_described], minlength=1).argmax()
        remains |= is_described & (regions_of_case != usual)
    return len(set(compress(scores.patients, remains)))
