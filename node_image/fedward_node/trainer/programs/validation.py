"""Choose the validation cases that a built-in task scores: the site's fixed sample, or all."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Generic, TypeVar

import fedward
from fedward_imaging.datasets.job_cases import Listed
from fedward_protocol.datasets.validation_sample import sampled_patients
from fedward_protocol.plan import Plan
from fedward_protocol.splits import Split

T = TypeVar("T")


class ValidationCases(Generic[T]):
    """A site's validation cases, and the sample of them on which the models of a job are compared.

    Args:
        cases: the cases of all splits.
        plan: the job's plan.
        min_cases: the `minCases` of the hospital's policy.
        classes_of: returns the classes of a case, or the regions that its label has.
    """

    def __init__(
        self,
        cases: Sequence[Listed[T]],
        plan: Plan,
        min_cases: int,
        classes_of: Callable[[T], Iterable[Hashable]] = lambda _: (),
    ) -> None:
        self._all = [each for each in cases if each.split == Split.VALIDATION]
        classes: dict[str, set[Hashable]] = {}
        for each in self._all:
            classes.setdefault(each.patient, set()).update(classes_of(each.kept))
        patients = sampled_patients(classes, plan.evaluation.sample_fraction or 1, plan.split_seed, min_cases)
        self._sample = [each for each in self._all if each.patient in patients]

    def cases(self, task: fedward.Task) -> list[T]:
        """Return the preprocessed cases that a task scores."""
        return [each.kept for each in self._listed(task)]

    def names(self, task: fedward.Task) -> list[tuple[str, str]]:
        """Return the name and the patient of each case that a task scores."""
        return [(each.case.name, each.patient) for each in self._listed(task)]

    def _listed(self, task: fedward.Task) -> list[Listed[T]]:
        return self._sample if task.scores_sample else self._all
