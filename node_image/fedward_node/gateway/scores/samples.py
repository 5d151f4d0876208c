"""Keep the hub from isolating a few patients by subtracting a sample's scores from those of all validation patients.

Of a sample, only the mean that chooses the model leaves. Counts, sums, histograms and the scores of single labels
would each have their own remainder, which a rare label makes small.
"""

from __future__ import annotations

import hashlib
import json
import logging
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from pathlib import Path

from fedward_node.gateway.scores.evaluations import Report
from fedward_node.gateway.scores.group_sizes import described_by_metric
from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.files import write_file
from fedward_protocol.job_token import JobToken
from fedward_protocol.scores.overall import WITHHELD
from fedward_protocol.scores.summaries import Summaries
from fedward_protocol.wire import federation_pb2 as pb

_log = logging.getLogger(__name__)


def sample_weight(received: Report, leaving: Report, metric: str, all_cases: int, min_cases: int) -> int:
    """Estimate from a sample how many of all validation cases have a score, which is a site's weight without a sample.

    A healthy patient has no Dice, unless there is a false positive. The sample's count is rounded to a multiple of
    `min_cases`, so that subtracting it from that of all patients counts no small group. A program that reports only
    means gets the weight of all cases.
    """
    size = received.summaries.group_sizes.get(metric)
    mean = leaving.metrics.get(metric)
    if size is None or mean is None or not size.unscored_cases or is_small_group(size.unscored_patients, min_cases):
        return all_cases
    step = max(min_cases, 1)
    scored = step * round(mean.count / step)
    sampled = received.metrics[metric].count + size.unscored_cases
    return max(1, round(all_cases * min(scored / sampled, 1)))


def reduce_to_mean(leaving: Report, metric: str, weight: int) -> None:
    """Remove all scores from the outgoing message about a sample, except the mean of `metric`.

    The mean's count becomes `weight`, which `sample_weight` computes.
    """
    mean = leaving.metrics.get(metric)
    value = mean.sum / mean.count if mean is not None and mean.count else None
    _remove_scores(leaving)
    if value is not None:
        leaving.metrics[metric].CopyFrom(pb.MeanMetric(sum=value * weight, count=weight))


@dataclass(frozen=True, slots=True)
class Coverage:
    """Whom one validation covers, by the trainer's account.

    Attributes:
        model: the digest of the validated model, in hexadecimal.
        patients: the number of patients whom the job's metric scores and describes, and with and without each class.
    """

    model: str
    is_sample: bool
    patients: dict[str, int]

    @classmethod
    def of(cls, received: Report, metric: str, model_digest: bytes, *, is_sample: bool) -> Coverage:
        """Read the numbers of patients from a trainer's message."""
        summaries = Summaries.read(received.summaries)
        patients = {"described": described_by_metric(received.summaries).get(metric, 0)}
        for name, histogram in summaries.histograms.items():
            patients[f"with {name}"] = histogram.positive.patients
            patients[f"without {name}"] = histogram.negative.patients
        if metric in summaries.moments:
            patients["scored"] = summaries.moments[metric].patients
        elif summaries.moments:
            patients["scored"] = max(each.patients for each in summaries.moments.values())
        elif metric in received.metrics:
            patients["scored"] = received.metrics[metric].count
        return cls(model_digest.hex(), is_sample, {group: count for group, count in patients.items() if count})

    def differs_by_few(self, other: Coverage, min_cases: int) -> bool:
        """Return whether a group that both validations cover is larger in one, by fewer than `min_cases` patients."""
        shared = self.patients.keys() & other.patients.keys()
        return any(is_small_group(abs(self.patients[each] - other.patients[each]), min_cases) for each in shared)


class Remainders:
    """Records whom a job's released validations cover, and withholds one that differs from them by a few patients.

    The built-in tasks draw a sample that avoids this, but the gateway does not rely on it.
    """

    def __init__(self, state: Path) -> None:
        self._folder = state / "scored"

    def hide(self, leaving: Report, coverage: Coverage, token: JobToken, min_count: int) -> None:
        """Remove the scores from an outgoing message if subtracting earlier ones would leave a small group.

        The hub chooses the order, so a sample that follows a validation of all patients is checked too.
        """
        has_scores = (
            leaving.metrics.keys() - {WITHHELD} or leaving.summaries.histograms or leaving.summaries.marked_sizes
        )
        if token.min_cases <= 1 or not has_scores:
            return
        record = self._folder / f"{hashlib.sha256(token.job.uid.encode()).hexdigest()[:32]}.coverage"
        released = [Coverage(**each) for each in json.loads(record.read_text())] if record.exists() else []
        if coverage in released:
            return
        if any(coverage.differs_by_few(each, min_count) for each in _subtractable(coverage, released)):
            _log.warning(
                "the sample and all validation patients differ by fewer than minCases, so the scores stay here"
            )
            _remove_scores(leaving)
            return
        write_file(record, json.dumps([asdict(each) for each in (*released, coverage)]))


def _subtractable(coverage: Coverage, released: list[Coverage]) -> Iterator[Coverage]:
    """Yield the released validations whose numbers of patients show how many a subtraction would leave.

    Another digest may belong to nearly the same model. But a false positive gives a healthy patient a Dice, so the
    numbers vary between models. Those of another model's sample thus count only if the model's own sample is unknown.
    """
    sampled_models = {each.model for each in (*released, coverage) if each.is_sample}
    for other in released:
        of_all = other if coverage.is_sample else coverage
        stands_in = other.is_sample != coverage.is_sample and of_all.model not in sampled_models
        if other.model == coverage.model or stands_in:
            yield other


def _remove_scores(leaving: Report) -> None:
    label_check = Summaries.read(leaving.summaries).label_check
    leaving.ClearField("metrics")
    leaving.ClearField("summaries")
    if label_check is not None:
        leaving.summaries.label_check.CopyFrom(label_check.message())
