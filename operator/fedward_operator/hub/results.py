"""A job's scores and privacy loss as samples of the operator's metrics, which outlast those of its aggregator."""

from __future__ import annotations

import json
import math
from collections.abc import Iterator
from functools import lru_cache
from typing import NamedTuple

from pydantic import ValidationError

from fedward_operator import naming
from fedward_operator.api.job import FederatedJobSpec
from fedward_operator.api.typed_dicts import FederatedJobDict, FederatedJobStatusDict, ModelInStatusDict
from fedward_operator.hub.cache import FederatedJobView, HubCaches
from fedward_operator.hub.losses import read_losses
from fedward_operator.hub.planning import evaluation_of
from fedward_operator.hub.status import inherited_task, with_inherited_task
from fedward_protocol.label_check.verdicts import SUSPECT
from fedward_protocol.scores.known_metrics import direction_of
from fedward_protocol.scores.shown_metrics import true_name

_MAX_METRICS = 6000
"""The most series of job and site scores in one scrape. Further scores are only in the jobs' status."""
_CACHED_SPECS = 2048

Sample = tuple[str, tuple[str, ...], float]


class _Selection(NamedTuple):
    """The settings by which a job selects its best model."""

    metric: str
    direction: str
    regions: tuple[str, ...]
    segments: bool


class Results:
    """Produces the Prometheus samples for the jobs' scores and privacy losses during one scrape."""

    def __init__(self, caches: HubCaches) -> None:
        self._caches = caches
        self._room = _MAX_METRICS

    def samples(self, view: FederatedJobView, job: FederatedJobDict) -> Iterator[Sample]:
        """Yield the samples for a job's scores and privacy loss; `job` is the result of `view.read()`."""
        key, status = view.key, job["status"]
        plan = self._caches.plans.get((key[0], naming.plan(key[1])))
        if plan is not None and plan.owner == view.uid:
            for loss in read_losses(plan.content):
                yield "job_planned_epsilon", (*key, loss.unit, loss.caveat), loss.epsilon
        if "evaluatedRound" in status:
            yield "job_evaluated_round", key, status["evaluatedRound"]
        if "model" in status:
            yield "job_model_round", key, status["model"]["round"]
            yield from _model_samples(key, status["model"])
        yield from _label_samples(key, status)
        selection = _selection_of(job)
        if selection is None:
            return
        if "score" in status:
            yield "job_score", (*key, selection.metric), status["score"]
        if "score" in status.get("model", {}):
            # model.auto may have chosen another metric than that of status.score, which follows the spec.
            chosen = {choice["field"]: choice["value"] for choice in status.get("choices", ())}
            yield "job_model_score", (*key, chosen.get("evaluation.metric", selection.metric)), status["model"]["score"]
        metrics = list(_metric_samples(key, status, selection))
        if len(metrics) <= self._room:  # all or none, or a dashboard could name the wrong site as the worst
            self._room -= len(metrics)
            yield from metrics


def _model_samples(key: tuple[str, str], model: ModelInStatusDict) -> Iterator[Sample]:
    for each in model.get("headlines", ()):
        yield "job_headline", (*key, each["split"], each.get("name", "")), each.get("value", math.nan)
    trained = model.get("sites", [])
    for site in (*trained, *model.get("missingSites", ())):
        yield "job_model_has_site", (*key, site), site in trained


def _label_samples(key: tuple[str, str], status: FederatedJobStatusDict) -> Iterator[Sample]:
    for site in status.get("sites", ()):
        if reason := site.get("labelCheck", {}).get("reason"):
            yield "job_site_labels_doubtful", (*key, site["name"], reason), reason in SUSPECT


def _metric_samples(key: tuple[str, str], status: FederatedJobStatusDict, selection: _Selection) -> Iterator[Sample]:
    for metric, value in status.get("metrics", {}).items():
        yield "job_metric", (*key, metric), value
        name = true_name(metric, status["metrics"], has_mixed_scores=selection.segments)
        yield "job_metric_name", (*key, metric, name), 1
        direction = selection.direction if metric == selection.metric else direction_of(metric, selection.regions)
        if direction:
            yield "job_metric_direction", (*key, metric), -1 if direction == "minimize" else 1
    for site in status.get("sites", ()):
        for metric, value in site.get("metrics", {}).items():
            yield "job_site_metric", (*key, site["name"], metric), value


def _selection_of(job: FederatedJobDict) -> _Selection | None:
    """Return how a job selects its best model; None if it has no scores yet, or an invalid spec."""
    status = job["status"]
    if "metrics" not in status and "score" not in status:
        return None
    return _read_selection(json.dumps(job["spec"]), inherited_task(status.get("choices", ())))


@lru_cache(_CACHED_SPECS)
def _read_selection(text: str, task: str | None) -> _Selection | None:
    """Parse a job's spec from JSON, and return the settings that select its best model; None if it is invalid.

    The result is cached, because a scrape of many jobs would otherwise take seconds.
    """
    try:
        spec = with_inherited_task(FederatedJobSpec.model_validate(json.loads(text)), task)
    except ValidationError:
        return None
    evaluation = evaluation_of(spec)
    built_in = spec.built_in_task
    segments = built_in is not None and built_in.has_regions
    return _Selection(evaluation.metric, evaluation.direction, tuple(spec.data.regions or ()), segments)
