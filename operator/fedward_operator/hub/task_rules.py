"""Find the settings of a job that do not apply to its kind of task, such as segmentation or classification."""

from __future__ import annotations

from collections.abc import Iterator

from fedward_autoconfig.spec.settings import Settings
from fedward_autoconfig.tasks import rules_of
from fedward_operator.api.job import FederatedJobSpec
from fedward_operator.hub.evaluation_rules import Conflict
from fedward_protocol.plan import Model
from fedward_protocol.plan.applicability import misplaced_fields


def conflicts(spec: FederatedJobSpec) -> Iterator[Conflict]:
    """Yield the settings that do not fit the job's task, once `model.auto` has been replaced."""
    for field, text in _conflicts(spec):
        yield ("spec", *field.split(".")), text


def _conflicts(spec: FederatedJobSpec) -> Iterator[tuple[str, str]]:
    task = spec.built_in_task
    if task is None and spec.model.task is not None:
        yield "model.task", "names a built-in task; remove it, or remove the bundle or script"
    if spec.data.is_unlabelled and spec.model.script is None:
        yield "data.format", "unlabelled needs a training program; add one, or set the format to auto"
    elif spec.data.is_unlabelled and spec.data.names_labels:
        yield "data.format", "unlabelled reads no labels; remove data.regions, data.targets and data.lesion"
    if task is None and spec.data.classifies_patients:
        # A program would report the scores of scans under a plan that promises those of patients.
        yield "data.classLevel", "applies to the built-in classifier; remove it, and score patients in the program"
    yield from misplaced_fields(task, spec.sections)
    if task is not None:
        yield from rules_of(task).conflicts(_settings_of(spec))


def _settings_of(spec: FederatedJobSpec) -> Settings:
    return Settings(
        model=Model(network=spec.model.network, local=spec.model.local, trainable=spec.model.trainable),
        data=spec.data,
        training=spec.training,
        aggregation=spec.aggregation,
        evaluation=spec.evaluation,
        rounds=spec.rounds.count or 0,
        patience=spec.rounds.patience,
    )
