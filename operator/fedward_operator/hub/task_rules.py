"""Settings of a job that do not fit its task."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from fedward_operator.api.job import FederatedJobSpec
from fedward_operator.hub.evaluation_rules import Conflict
from fedward_protocol import classifier
from fedward_protocol.classifier import FIRST_STEP
from fedward_protocol.plan import FedAdam, FedAvgM, FedYogi, Model, metric_name, needed_metrics
from fedward_protocol.plan.model import DINOV2
from fedward_protocol.pretrained import DINOV2_SMALL
from fedward_protocol.scores.region_metrics import MEASURES, metric_names
from fedward_protocol.tasks import TaskName

_Found = Iterator[tuple[str, str]]


def conflicts(spec: FederatedJobSpec) -> Iterator[Conflict]:
    """Check an explicit job against its task."""
    task = spec.built_in_task
    for field, text in _RULES[task.name](spec) if task else _of_own_code(spec):
        yield ("spec", *field.split(".")), text


def _of_own_code(spec: FederatedJobSpec) -> _Found:
    if spec.model.task is not None:
        yield "model.task", "names a built-in task; remove it, or remove the bundle or script"
    if spec.training.adaptation_rounds:
        yield "training.adaptationRounds", "applies to the built-in segmentation only; remove it"


def _of_segmentation(spec: FederatedJobSpec) -> _Found:
    network = spec.model.network
    if spec.data.targets:
        yield "data.targets", "applies to classification only; remove it, or remove model.task"
    if spec.training.penalties:
        yield "training.penalties", "applies to classification only; remove it, or name data.targets"
    if network and network.name == DINOV2:
        yield "model.network.name", f"{DINOV2} classifies; name the column to predict in data.targets"
    elif network and network.pretrained == DINOV2_SMALL.name:
        yield "model.network.pretrained", f"{DINOV2_SMALL.name} fits only {DINOV2}, and not {network.name}"
    if spec.training.adaptation_rounds and spec.model.local:
        yield "training.adaptationRounds", "model.local gives each site its own model already; remove one of the two"
    if spec.training.adaptation_rounds and spec.training.differential_privacy:
        yield "training.adaptationRounds", "would give a second model that the job's ε does not cover; remove it"
    yield from _dropped_metric(spec)


def _dropped_metric(spec: FederatedJobSpec) -> _Found:
    """Refuse to select the model by a region's metric that `evaluation.maxMetrics` leaves no room for."""
    regions = list(spec.data.regions or ())
    evaluation = spec.evaluation
    metric = metric_name(evaluation.metric) if evaluation.metric else ""

    def is_reported(most: int) -> bool:
        return metric in metric_names(regions, most, with_surface_dice=evaluation.surface_tolerance is not None)

    enough_for_all = len(MEASURES) * (len(regions) + 1) + 1
    if is_reported(enough_for_all) and not is_reported(evaluation.most_metrics):
        allowed = needed_metrics(len(regions))
        cause = f"with {len(regions)} regions, {metric} is not among the {evaluation.most_metrics} metrics of a site"
        remedy = f"set evaluation.maxMetrics to {allowed}" if is_reported(allowed) else "choose a mean, such as dice"
        yield "evaluation.metric", f"{cause}; {remedy}"


def _of_classification(spec: FederatedJobSpec) -> _Found:
    model = Model(network=spec.model.network, local=spec.model.local, trainable=spec.model.trainable)
    yield from classifier.conflicts(model, spec.data, spec.training)
    if spec.training.penalties and isinstance(spec.aggregation, FedAvgM | FedAdam | FedYogi):
        yield "aggregation.algorithm", "a linear head has its own solver, which a second one would disturb; use FedAvg"
    if spec.training.penalties and 0 < (spec.rounds.count or 0) < FIRST_STEP:
        yield "rounds.count", f"a linear head takes its first step in round {FIRST_STEP}; give 20 for each penalty"
    patient_rounds = (spec.rounds.patience or FIRST_STEP) * spec.evaluation.every
    if spec.training.penalties and spec.rounds.count and patient_rounds < FIRST_STEP:
        yield "rounds.patience", f"it would run out before a linear head's first step in round {FIRST_STEP}; raise it"
    if spec.evaluation.metric not in ("", *classifier.METRICS):
        yield "evaluation.metric", f"a classifier reports {', '.join(classifier.METRICS)}; choose one of them"


_RULES: Mapping[TaskName, Callable[[FederatedJobSpec], _Found]] = {
    "segmentation": _of_segmentation,
    "classification": _of_classification,
}
