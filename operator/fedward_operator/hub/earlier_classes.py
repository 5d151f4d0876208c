"""Match a classifier's classes with those of the model that it starts from, whose outputs have only positions."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from fedward_operator.api.job import FederatedJob
from fedward_operator.hub.planning import FieldError, UnresolvableError
from fedward_protocol.classifier import show_target
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.plan import Target


def with_classes_of(job: FederatedJob, earlier: Sequence[Target]) -> FederatedJob:
    """Give the targets that list no classes those of `model.initial`.

    A job that trains may have other targets or classes, since it can start from the model of another task.

    Args:
        job: before `model.auto` is replaced.
        earlier: the targets of `model.initial`; empty if they are not known.

    Raises:
        UnresolvableError: classes are in another order, or a job that only evaluates has other targets or classes.
    """
    data = job.spec.data
    if not (data.targets and earlier):
        return job
    known = {class_name(target.name): target.classes for target in earlier}
    targets = []
    is_reordered = False
    for target in data.targets:
        classes = known.get(class_name(target.name))
        if classes and target.classes:
            own, theirs = _spelt(target.classes), _spelt(classes)
            is_reordered = is_reordered or (own != theirs and sorted(own) == sorted(theirs))
        targets.append(target.model_copy(update={"classes": classes}) if classes and not target.classes else target)
    only_evaluates = job.spec.rounds.count == 0
    if is_reordered or (only_evaluates and _outputs(targets) != _outputs(earlier)):
        message = (
            f"model.initial predicts {'; '.join(map(show_target, earlier))}, so this job would misread its outputs; "
            "name its targets in this order, and leave out their classes"
        )
        raise UnresolvableError(FieldError(("spec", "data", "targets"), message))
    spec = job.spec.model_copy(update={"data": data.model_copy(update={"targets": tuple(targets)})})
    return job.model_copy(update={"spec": spec})


def _outputs(targets: Iterable[Target]) -> list[list[str]]:
    return [_spelt((target.name, *(target.classes or ()))) for target in targets]


def _spelt(names: Iterable[str]) -> list[str]:
    return [class_name(name) for name in names]
