"""How each built-in task completes and checks a job."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

from fedward_autoconfig.classification.checks import classification_conflicts, inherit_classifier, other_thresholds
from fedward_autoconfig.classification.rules import configure_classification
from fedward_autoconfig.classification.targets import choose_classes
from fedward_autoconfig.initial_weights import (
    initial_class_conflicts,
    initial_region_conflicts,
    lost_classes,
    lost_regions,
)
from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.segmentation.regions import choose_regions
from fedward_autoconfig.segmentation.rules import (
    configure_segmentation,
    inherit_regions,
    segmentation_cautions,
    segmentation_conflicts,
)
from fedward_autoconfig.segmentation.smallest_sizes import other_smallest_sizes
from fedward_autoconfig.spec.draft import Draft
from fedward_autoconfig.spec.earlier import EarlierModel
from fedward_autoconfig.spec.settings import Settings
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.findings import Finding
from fedward_protocol.plan import Plan
from fedward_protocol.tasks import BuiltInTask, TaskName


@dataclass(frozen=True, slots=True)
class TaskRules:
    """The functions that complete and check the jobs of one built-in task.

    Attributes:
        configure: completes an automatic job, given the sites' statistics and a training step's memory in GiB.
        conflicts: yields each field of an explicit job that is invalid or contradictory, with cause and remedy. Fields
            that apply only to other tasks have been refused already.
        cautions: yields warnings about an automatic plan, given the statistics of the sites that share them.
        inherit: takes what only this task needs from `model.initial`, and returns whether the job has the same regions.
            Channels, targets, network and patch are taken for every task.
        contradictions: yields warnings about settings of only this task that differ from those of `model.initial`.
        choose_labels: completes only the regions or classes, for a training program that calls `federation.cases()`.
        initial_cautions: yields warnings about the outputs of `model.initial` that a job drops.
        initial_conflicts: yields why a job cannot start from `model.initial`, given what is known about that model.
    """

    configure: Callable[[Draft, CombinedStatistics, float], None]
    conflicts: Callable[[Settings], Iterable[tuple[str, str]]]
    cautions: Callable[[Plan, Sequence[Statistics]], Iterable[Finding]] = lambda *_: ()
    inherit: Callable[[Draft, EarlierModel, Sequence[Statistics]], bool] = lambda *_: False
    contradictions: Callable[[Plan, EarlierModel], Iterable[Finding]] = lambda *_: ()
    choose_labels: Callable[[Draft, CombinedStatistics], object] = lambda *_: None
    initial_cautions: Callable[[Plan], Iterable[Finding]] = lambda *_: ()
    initial_conflicts: Callable[[Plan, EarlierModel | None], Iterable[str]] = lambda *_: ()


_ROWS: Mapping[TaskName, TaskRules] = {
    "segmentation": TaskRules(
        configure=configure_segmentation,
        conflicts=segmentation_conflicts,
        cautions=segmentation_cautions,
        inherit=inherit_regions,
        contradictions=other_smallest_sizes,
        choose_labels=choose_regions,
        initial_cautions=lost_regions,
        initial_conflicts=initial_region_conflicts,
    ),
    "classification": TaskRules(
        configure=configure_classification,
        conflicts=classification_conflicts,
        inherit=inherit_classifier,
        contradictions=other_thresholds,
        choose_labels=choose_classes,
        initial_cautions=lost_classes,
        initial_conflicts=initial_class_conflicts,
    ),
}


def rules_of(task: BuiltInTask) -> TaskRules:
    """Return the functions that complete and check a task's jobs."""
    return _ROWS[task.name]
