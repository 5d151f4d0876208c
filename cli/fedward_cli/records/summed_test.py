"""The secure sum of the training sites' tests, as `result.json` records it, and the sites' rounded scores beside it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from fedward_cli.records.derived import mean_of_classes
from fedward_cli.records.patients import PatientCount
from fedward_cli.records.scores import Score, Split
from fedward_protocol.plan.evaluation import AUC
from fedward_protocol.records import Record
from fedward_protocol.scores.estimates.rounding import MAIN_DIGITS

if TYPE_CHECKING:
    from fedward_protocol.wire import federation_pb2 as pb


class SummedTest(Record):
    """The tests that left their sites only under masks.

    Attributes:
        sites: The sites that have sent nothing in the clear but rounded main scores.
        members: Those whose tests are in this job's total. The others belong to a sum that was lost, or to another job.
        patients: The members' patients together.
        decisions: The sensitivity and specificity of each class in the total alone, for the confusion matrix.
    """

    sites: tuple[str, ...]
    members: tuple[str, ...] = ()
    patients: tuple[PatientCount, ...] = ()
    decisions: tuple[Score, ...] = ()


def rounded_scores(split: Split, site: str, sent: Iterable[pb.MainScore], *, has_classes: bool) -> Iterator[Score]:
    """Yield a site's main scores, which have no sample sizes. `has_classes` says that several classes are scored."""
    aucs = []
    for each in sent:
        is_auc = each.metric == AUC and not each.is_gain
        score = Score(
            split=split,
            site=site,
            metric=each.metric,
            label=each.label if has_classes or not is_auc else "",
            statistic="gain" if each.is_gain else "pooled" if is_auc else "mean",
            value=each.value,
            low=each.low if each.HasField("low") else None,
            high=each.high if each.HasField("high") else None,
            digits=MAIN_DIGITS,
        )
        if is_auc and score.label:
            aucs.append(score)
        yield score
    if aucs:
        yield mean_of_classes(aucs)
