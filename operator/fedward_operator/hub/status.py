"""Build the status of a FederatedJob. Nothing here reads or writes anything."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from typing import cast

from pydantic import ValidationError

from fedward_operator import conditions, reasons, waiting
from fedward_operator.api.job import (
    COUNTS,
    MOST_JOB_METRICS,
    TAKES_PART,
    FederatedJobSpec,
    FederatedJobStatus,
    quorum_of,
)
from fedward_operator.api.statuses import describe_site
from fedward_operator.api.typed_dicts import (
    ChoiceInStatusDict,
    FederatedJobDict,
    FederatedJobStatusDict,
    HeadlineDict,
    ModelInStatusDict,
    SiteInJobDict,
)
from fedward_operator.conditions import ConditionState, find
from fedward_operator.hub import cautions
from fedward_operator.hub.defaults import assumed_direction
from fedward_operator.hub.duration import cpu_problem, current_duration
from fedward_operator.hub.label_check import labels_condition, site_verdict
from fedward_operator.hub.observed import ENDED, Decision, Observed, PlanNotes, Stage, Tracker
from fedward_operator.hub.planning import evaluation_of
from fedward_operator.hub.queue import Standing, standing_of
from fedward_operator.hub.unusual_updates import updates_condition
from fedward_operator.hub.upgrades import awaits_upgrade
from fedward_operator.pods import Problem
from fedward_protocol.plan import MOST_METRICS
from fedward_protocol.plan.evaluation import name_of_mean, quorum_sites
from fedward_protocol.reasons import Reason, describe
from fedward_protocol.scores.overall import direction_warning
from fedward_protocol.scores.shown_metrics import IN_A_STATUS, most_important
from fedward_protocol.tasks import TASKS, task_of_job
from fedward_protocol.wire import federation_pb2 as pb

_UNAVAILABLE = {
    "Refused": reasons.SITE_REFUSED,
    "Failed": reasons.SITE_FAILED,
    "Lost": reasons.SITE_LOST,
    "Offline": reasons.SITE_OFFLINE,
}
"""States of a site that cannot take part, each with the job's reason if the site gives none."""
_HEALTHY = (
    reasons.PENDING,
    reasons.WAITING,
    reasons.QUEUED,
    reasons.STARTING,
    reasons.SUSPENDED,
    reasons.COMPLETED,
    *TAKES_PART,
)
"""The states of a site that need no attention. Any other state names the reason why its trainer does not run."""
_WITHOUT_TRAINER = (
    reasons.WAITING,
    reasons.QUEUED,
    reasons.NODE_UNREACHABLE,
    reasons.IMAGE_PULL_FAILED,
    reasons.CONTAINER_CANNOT_START,
    reasons.QUOTA_EXCEEDED,
    reasons.ADMISSION_REFUSED,
    reasons.NOT_CREATED,
    *waiting.REASONS,
)
"""The states with which a hospital explains why the aggregator has lost its trainer."""
NOT_OFFERED = reasons.HUB_DOES_NOT_TRACK
LOGGED = reasons.LOGGED
NOT_LOGGED = reasons.NOT_LOGGED
"""These three reasons of the condition `Tracked` are final once the job has ended."""
_LOG_BY_HAND = "run fedward report JOB and then fedward track FOLDER to log it from your machine"


def tracked_condition(
    spec: FederatedJobSpec, status: FederatedJobStatusDict, tracker: Tracker, *, ended: bool
) -> ConditionState | None:
    """Return the condition `Tracked`; None for a job without `spec.tracking`."""
    if spec.tracking is None:
        return None
    server = f"MLflow at {spec.tracking.mlflow.uri}"
    if ended and is_tracking_settled(status):
        before = find(status["conditions"], "Tracked") or {}
        return ConditionState("Tracked", before["status"] == "True", before["reason"], before.get("message", ""))
    if not tracker.offered:
        text = f"this hub does not log to MLflow (the chart's tracking.enabled); once the job has ended, {_LOG_BY_HAND}"
        return ConditionState("Tracked", False, NOT_OFFERED, text)
    if tracker.refused is not None:
        return ConditionState("Tracked", False, tracker.refused.reason, tracker.refused.message)
    if not ended:
        return ConditionState(
            "Tracked", None, reasons.JOB_NOT_FINISHED, f"the run will be logged to {server} when the job ends"
        )
    job = tracker.job
    if job is not None and job.complete:
        return ConditionState("Tracked", True, LOGGED, f"the whole run has been logged to {server}")
    if job is not None and job.failed is not None:
        return ConditionState("Tracked", False, NOT_LOGGED, f"{server}: {job.failed[1]}; {_LOG_BY_HAND}")
    where = f"; kubectl logs -n {job.namespace} job/{job.name} shows problems" if job else ""
    return ConditionState("Tracked", None, reasons.LOGGING, f"the run is being logged to {server}{where}")


def is_tracking_settled(status: FederatedJobStatusDict) -> bool:
    """Return whether logging an ended job to MLflow is over: it succeeded, failed, or is not offered by the hub."""
    before = find(status.get("conditions") or (), "Tracked")
    return before is not None and before["reason"] in (NOT_OFFERED, LOGGED, NOT_LOGGED)


def build_status(seen: Observed, decision: Decision, plan_digest: str | None) -> FederatedJobStatusDict:
    """Return the complete status of a job, with defaults, as the API server returns it."""
    if seen.progress is not None and seen.progress.attempt != decision.attempt:
        seen = replace(seen, progress=None)
    seen = replace(seen, spec=with_inherited_task(seen.spec, inherited_task(seen.notes.choices)))
    before, stage, progress = seen.status, decision.stage, seen.progress
    before_sites = {site["name"]: site for site in before.get("sites") or ()}
    reported = {site.name: site for site in progress.sites} if progress else {}
    sites = [_site(seen, stage, name, before_sites.get(name, {}), reported.get(name)) for name in seen.sites or ()]
    standing = standing_of(seen) if stage is Stage.RUNNING else Standing()
    state = _state(seen, decision, standing)
    # None instead of an empty map, which server-side apply would turn into an invalid null.
    metrics = (_shown(progress.metrics, seen.spec, MOST_JOB_METRICS) if progress else before.get("metrics")) or None
    completed_before = conditions.holds(before.get("conditions") or (), "Completed")
    current_round = progress.round if progress and not completed_before else before.get("round", 0)
    if stage is Stage.COMPLETED and not completed_before:
        current_round = seen.early_end.round if seen.early_end else seen.rounds  # the last report may have been missed
    start_time = before.get("startTime")
    if stage is Stage.SUSPENDED or (stage is Stage.RUNNING and awaits_upgrade(seen)):
        start_time = None  # activeDeadlineSeconds starts again afterwards
    elif stage is Stage.RUNNING:
        start_time = start_time or conditions.show_time(seen.now)
    evaluated_round = _evaluated_round(progress, before)
    is_untrained = evaluated_round == 0 and seen.rounds > 0
    findings = list(_findings(seen, decision, standing, sites))
    document: dict[str, object] = {
        "observedGeneration": seen.generation,
        "planDigest": plan_digest,
        "jobUid": before.get("jobUid"),
        "attempt": decision.attempt,
        "replacements": decision.replacements or (None if stage is Stage.SUSPENDED else before.get("replacements")),
        "startTime": start_time,
        "releaseTime": _release_time(before, stage, standing, current_round),
        "completionTime": before.get("completionTime") or (conditions.show_time(seen.now) if stage in ENDED else None),
        "round": current_round,
        "rounds": seen.rounds,
        "progress": f"{current_round}/{seen.rounds}" if seen.sites or seen.spec.rounds.count is not None else "",
        "duration": None if stage in ENDED else current_duration(seen),
        "choices": seen.notes.choices or None,
        "outlook": None if stage is Stage.COMPLETED else seen.notes.outlook or None,
        "dataWarnings": seen.notes.data_warnings or None,
        "metrics": metrics,
        "score": None if is_untrained else (metrics or {}).get(evaluation_of(seen.spec).metric),
        "evaluatedRound": evaluated_round,
        "model": _model(progress) or before.get("model"),
        "participation": f"{_count(sites, stage)}/{len(sites)}" if seen.sites is not None else "",
        "state": state,
        "problem": next((each.reason for each in findings if each.type == "Degraded" and each.holds), None),
        "stalledSince": conditions.show_time(standing.stalled_since) if standing.stalled_since else None,
        "queuePosition": standing.position,
        "sites": sites,
        "conditions": conditions.join(before.get("conditions") or (), findings, seen.generation, seen.now),
    }
    checked = FederatedJobStatus.model_validate({key: value for key, value in document.items() if value is not None})
    return cast(FederatedJobStatusDict, checked.as_stored())


def _release_time(before: FederatedJobStatusDict, stage: Stage, standing: Standing, current_round: int) -> str | None:
    """Return when the wait for approvals ended. Like `startTime`, it begins anew after a suspension."""
    if stage is Stage.SUSPENDED:
        return None
    if standing.released_at is not None:
        return before.get("releaseTime") or conditions.show_time(standing.released_at)
    if stage is Stage.RUNNING and current_round == 0:
        return None  # the job waits for its sites again, and has trained nothing
    return before.get("releaseTime")


def inherited_task(choices: Sequence[ChoiceInStatusDict]) -> str | None:
    """Return the task that a job inherited from `model.initial`, according to its recorded choices; or None."""
    chosen = {choice["field"]: choice["value"] for choice in choices}
    implied = task_of_job(None, has_targets=True).name if "data.targets" in chosen else None
    return chosen.get("model.task", implied)


def with_inherited_task(spec: FederatedJobSpec, task: str | None) -> FederatedJobSpec:
    """Return the spec with `model.task` set to `task`, the task of `model.initial`, unless the spec names its own."""
    if spec.model.task or task not in TASKS:
        return spec
    return spec.model_copy(update={"model": spec.model.model_copy(update={"task": task})})


def _shown(means: Mapping[str, float], spec: FederatedJobSpec, most: int) -> dict[str, float]:
    """Return at most `most` finite metrics for the job's status, rounded.

    The metric that selects the best model has priority, then overall metrics, then those of single regions.
    """
    score = evaluation_of(spec).metric
    # Finite sums can add up to infinity, which a status cannot hold.
    names = [name for name, mean in means.items() if math.isfinite(mean)]
    return {name: round(means[name], 6) for name in most_important(names, score, most)}


def _evaluated_round(
    progress: pb.JobStatus | pb.SiteStatus | None, before: FederatedJobStatusDict | SiteInJobDict
) -> int | None:
    if progress is None:
        return before.get("evaluatedRound")
    return progress.evaluated_round if progress.HasField("evaluated_round") else None


def _note_on_score(seen: Observed) -> str:
    """Return a caution about the job's score, to be appended to its status message; empty if there is none."""
    metrics = seen.progress.metrics if seen.progress else seen.status.get("metrics") or {}
    evaluation = evaluation_of(seen.spec)
    if warning := direction_warning(evaluation, seen.spec.data.regions) or assumed_direction(seen.spec):
        return f"; warning: {warning}"
    if metrics and seen.progress and seen.progress.is_sample:
        return "; the scores come from a sample of the validation patients"
    metric = evaluation.metric
    mean = name_of_mean(metric)
    return "; the score is a mean of the sites' AUCs, not the pooled AUC" if mean != metric and mean in metrics else ""


def _model(progress: pb.JobStatus | None) -> ModelInStatusDict | None:
    """Return the round, digest, score and thresholds of the best model so far, for the job's status.

    If no metric selects a best model, the latest one is described. The result is None while there is no model.
    """
    if progress is None:
        return None
    model = progress.best if progress.HasField("best") else progress.latest
    if not model.digest:
        return None
    shown: ModelInStatusDict = {"round": model.round, "sha256": model.digest.hex()}
    if progress.HasField("best_score") and math.isfinite(progress.best_score):
        shown["score"] = round(progress.best_score, 6)
    if progress.headlines:
        shown["headlines"] = [_headline(each) for each in progress.headlines]
    if progress.thresholds:
        shown["thresholds"] = dict(progress.thresholds)
    if progress.best_sites.trained:
        shown["sites"] = list(progress.best_sites.trained)
    if progress.best_sites.missing:
        shown["missingSites"] = sorted(progress.best_sites.missing)
    if absent := [site for site, last_round in progress.best_sites.missing.items() if not last_round]:
        shown["absentSites"] = sorted(absent)
    return shown


def _headline(reported: pb.Headline) -> HeadlineDict:
    if not reported.HasField("value"):
        return {"split": reported.split}
    return {"split": reported.split, "name": reported.name, "value": round(reported.value, 6)}


def invalid_status(job: FederatedJobDict, error: ValidationError, now: datetime) -> FederatedJobStatusDict:
    """Return the status of a job whose spec is invalid; its other conditions stay."""
    first = error.errors()[0]
    field = ".".join(str(part) for part in ("spec", *first["loc"]))
    finding = ConditionState("Admitted", False, reasons.SPEC_INVALID, f"{field}: {first['msg']}")
    generation = job["metadata"].get("generation", 0)
    before = job["status"].get("conditions") or []
    joined = conditions.join(before, [finding], generation, now)
    joined += [each for each in before if each["type"] != finding.type]
    return {**job["status"], "state": reasons.SPEC_INVALID, "observedGeneration": generation, "conditions": joined}


def _state(seen: Observed, decision: Decision, standing: Standing) -> str:
    if decision.stage is Stage.WAITING:
        return reasons.WAITING_FOR_SITES
    if decision.stage is not Stage.RUNNING:
        return decision.stage.name.capitalize()
    if decision.why is not None:
        return decision.why.reason
    if standing.waits_for is not None:
        return standing.waits_for.reason
    if seen.progress is None:
        return reasons.STARTING
    return reasons.WAITING_FOR_QUORUM if seen.progress.state == "Waiting" else seen.progress.state


def _count(sites: Sequence[SiteInJobDict], stage: Stage) -> int:
    if stage in (Stage.SUSPENDED, Stage.WAITING, Stage.UNPLANNED):
        return 0
    return sum(site["state"] in COUNTS for site in sites)


def _site(
    seen: Observed, stage: Stage, name: str, before: SiteInJobDict, progress: pb.SiteStatus | None
) -> SiteInJobDict:
    state, reason, message = _site_state(seen, stage, name, before, progress)
    measured = progress.metrics.items() if progress else ()
    means = {metric: mean.sum / mean.count for metric, mean in measured if mean.count}
    most_metrics = min(MOST_METRICS, IN_A_STATUS // len(seen.sites or (name,)))
    site: dict[str, object] = {
        "name": name,
        "state": state,
        "message": message,
        "crash": _crash(stage, before, progress),
        "round": progress.round if progress else before.get("round", 0),
        "samples": (progress.training_cases if progress else 0) or before.get("samples"),
        "metrics": (_shown(means, seen.spec, most_metrics) if progress else before.get("metrics")) or None,
        "evaluatedRound": _evaluated_round(progress, before),
        "reason": reason or None,
        "labelCheck": site_verdict(progress, before),
    }
    return cast(SiteInJobDict, {key: value for key, value in site.items() if value is not None})


def _crash(stage: Stage, before: SiteInJobDict, progress: pb.SiteStatus | None) -> str | None:
    """Return where in its code a site's training program crashed, as the aggregator reports it in `progress`.

    Once the job has ended and its aggregator is gone, the value from the previous status, `before`, is kept.
    """
    if progress is not None:
        return progress.crash or None
    return before.get("crash") if stage in ENDED else None


def _site_state(
    seen: Observed, stage: Stage, name: str, before: SiteInJobDict, progress: pb.SiteStatus | None
) -> tuple[str, str, str]:
    """Return state, reason and message of a site, from its SiteJob, the aggregator and its heartbeat."""
    dismissed = progress is not None and progress.reason == Reason.SITE_REVOKED
    # A revocation after the end changes nothing.
    revoked = before.get("reason") == Reason.SITE_REVOKED if stage in ENDED else name in seen.revoked
    if dismissed or revoked:
        pending = "; the aggregator has not confirmed it yet" if stage is Stage.RUNNING and not dismissed else ""
        return reasons.FAILED, Reason.SITE_REVOKED.value, describe(Reason.SITE_REVOKED) + pending
    if stage in (Stage.RUNNING, Stage.WAITING) and name in seen.skewed:
        return "Refused", reasons.VERSION_SKEW, seen.skewed[name]
    state, reason, message = reasons.PENDING, "", ""
    site_job = seen.site_jobs.get(name)
    if site_job is not None and site_job.answered == site_job.attempt:
        state, reason, message = site_job.state, site_job.reason, site_job.message
    is_complete = stage is Stage.COMPLETED or (seen.progress is not None and seen.progress.state == "Completed")
    # At the end, a trainer disconnects and its pod stops being ready, some seconds before its hospital reports success.
    is_exiting = is_complete and before.get("state") in COUNTS
    if is_exiting and state == reasons.STARTING:
        state, reason = before["state"], ""
    is_explained = progress is not None and progress.state == "Lost" and (is_exiting or state in _WITHOUT_TRAINER)
    is_known = progress is not None and progress.state != "Absent" and not is_explained
    if stage is Stage.RUNNING and progress and is_known and state not in _UNAVAILABLE:
        state, reason = progress.state, progress.reason
    elif progress is None and before and stage in ENDED and state == reasons.PENDING:
        state = before["state"]
    if stage in (Stage.RUNNING, Stage.WAITING) and not seen.connected.get(name) and state not in TAKES_PART:
        state, reason, message = "Offline", reasons.SITE_OFFLINE, "the site is not sending heartbeats"
    elif stage is Stage.RUNNING and progress and progress.waits_for_gpu and state not in ("Refused", "Failed"):
        # A trainer that has started again counts as lost until its GPU has room.
        state = reasons.WAITING if state == "Lost" else state
        reason, message = Reason.GPU_BUSY.value, describe(Reason.GPU_BUSY)
    elif site_job is not None and site_job.reason == Reason.GPU_BUSY:
        # The hospital only repeats what the hub has sent it, and lags behind.
        reason, message = "" if reason == Reason.GPU_BUSY else reason, ""
    return state, reason, message


def _findings_of_plan(notes: PlanNotes, stage: Stage) -> Iterator[ConditionState]:
    if notes.warnings is not None:
        reason = reasons.WARNINGS_FOUND if notes.warnings else reasons.NOTHING_WRONG
        yield ConditionState("DatasetsValid", True, reason, notes.warnings)
    if notes.cautions:
        yield ConditionState(cautions.CONDITION, False, reasons.SETTINGS_DOUBTFUL, notes.cautions)
    if notes.forecasts and stage is not Stage.COMPLETED:
        yield ConditionState(cautions.FORECAST_CONDITION, False, reasons.SETTINGS_DOUBTFUL, notes.forecasts)


def _findings(
    seen: Observed, decision: Decision, standing: Standing, sites: Sequence[SiteInJobDict]
) -> Iterator[ConditionState]:
    stage, why = decision.stage, decision.why
    if seen.sites is not None:
        yield ConditionState("Admitted", True, reasons.PLANNED, f"the job is planned for {_sites(len(seen.sites))}")
    else:
        yield ConditionState("Admitted", False, why.reason if why else reasons.UNPLANNED, why.message if why else "")
    message = _explain(seen, why or standing.waits_for) + _note_on_score(seen)
    yield ConditionState("Running", stage is Stage.RUNNING and why is None, _state(seen, decision, standing), message)
    yield _quorum(seen, stage, sites)
    yield _degraded(stage, why if stage is Stage.RUNNING else seen.refused, sites, cpu_problem(seen))
    outcome = why or Problem(stage.name.capitalize(), "")
    for final, kind, otherwise in (
        (Stage.COMPLETED, "Completed", reasons.NOT_FINISHED),
        (Stage.FAILED, "Failed", reasons.NOT_FAILED),
        (Stage.SUSPENDED, "Suspended", reasons.NOT_SUSPENDED),
    ):
        if stage is final:
            yield ConditionState(kind, True, outcome.reason if stage is Stage.FAILED else kind, outcome.message)
        else:
            yield ConditionState(kind, False, otherwise)
    yield from _findings_of_plan(seen.notes, stage)
    if labels := labels_condition(sites):
        yield labels
    if updates := updates_condition(seen.progress, seen.status):
        yield updates
    tracked = tracked_condition(seen.spec, seen.status, seen.tracker, ended=stage in ENDED)
    if tracked is not None:
        yield tracked


def _explain(seen: Observed, why: Problem | None) -> str:
    if why is not None:
        return why.message
    if seen.progress is None:
        return "the aggregator is starting"
    excused = seen.excused
    absent = ", ".join(site.name for site in seen.progress.sites if site.state == "Absent" and site.name not in excused)
    if seen.progress.state == "Waiting" and absent:
        return f"waiting for {absent} to start and read the data"
    if seen.rounds == 0:
        return "the sites are evaluating the model"
    return seen.progress.ended_early or f"round {seen.progress.round} of {seen.rounds}"


def _quorum(seen: Observed, stage: Stage, sites: Sequence[SiteInJobDict]) -> ConditionState:
    if seen.sites is None:
        return ConditionState("QuorumMet", None, reasons.UNPLANNED)
    counted = quorum_sites(seen.sites, seen.spec.evaluation)
    sites = [site for site in sites if site["name"] in counted]
    quorum, count = quorum_of(seen.spec.rounds, len(sites)), _count(sites, stage)
    if stage is Stage.COMPLETED:
        return ConditionState("QuorumMet", True, reasons.COMPLETED, f"every round reached its quorum of {quorum}")
    reason = reasons.ENOUGH_SITES if count >= quorum else reasons.TOO_FEW_SITES
    verb = "takes" if count == 1 else "take"
    return ConditionState(
        "QuorumMet", count >= quorum, reason, f"{_sites(count)} {verb} part, and the quorum is {quorum}"
    )


def _sites(count: int) -> str:
    return "1 site" if count == 1 else f"{count} sites"


def _degraded(
    stage: Stage, why: Problem | None, sites: Sequence[SiteInJobDict], slowness: Problem | None
) -> ConditionState:
    if stage not in (Stage.RUNNING, Stage.WAITING):
        return ConditionState("Degraded", False, reasons.NOT_RUNNING)
    if why is not None:
        return ConditionState("Degraded", True, why.reason, why.message)
    problems = [Problem(reason, describe_site(site)) for site in sites if (reason := _site_problem(site))]
    if slowness:
        problems.append(slowness)
    if not problems:
        return ConditionState("Degraded", False, reasons.AS_EXPECTED)
    texts = (each.message for each in problems)
    return ConditionState("Degraded", True, problems[0].reason, "; ".join(texts)[:4096])


def _site_problem(site: SiteInJobDict) -> str | None:
    state = site["state"]
    if site.get("reason") == Reason.GPU_BUSY:
        return Reason.GPU_BUSY.value
    return None if state in _HEALTHY else str(site.get("reason") or _UNAVAILABLE.get(state, f"Site{state}"))
