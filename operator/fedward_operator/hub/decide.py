"""Decide what a FederatedJob needs next. Nothing here reads or writes anything."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime

from fedward_operator import conditions, reasons
from fedward_operator.api.job import quorum_of
from fedward_operator.conditions import find
from fedward_operator.hub.observed import Decision, Observed, Stage
from fedward_operator.hub.queue import skew_problem
from fedward_operator.hub.status import (
    is_tracking_settled,
)
from fedward_operator.hub.upgrades import awaits_upgrade, has_outdated_aggregator
from fedward_operator.pods import JobView, Problem, diagnose, find_stranded
from fedward_operator.replacements import Replacement, plan_replacement
from fedward_protocol.plan.evaluation import quorum_sites
from fedward_protocol.reasons import Reason
from fedward_protocol.rpc import FINAL_STATES

START_OVER = "To start over, delete the job and apply its original file"

_MAX_RETRY_PLAN_S = 30.0
"""The longest pause between tries to make a plan. An input, such as a ConfigMap, may be created after the job."""
_RETRY_EXPIRY_S = 60.0
_TRAINERS_END_S = 60.0
"""How long a completed job's trainers have to exit before they are stopped. One that missed the end never exits."""
_MAX_MISSED_ATTEMPTS = 1000
"""How far a site's report may raise a restored job's attempt, so that one report cannot use up all attempts."""
_MAX_LOGGING_S = 25 * 3600
"""The longest time for which an expired job is kept so that it can be logged to MLflow.

It is an hour more than the day for which the tracker retries an unavailable server.
"""


def decide(seen: Observed) -> Decision:
    """Decide a FederatedJob's stage and attempt. A new attempt restarts the aggregator and all trainers."""
    recorded = seen.status.get("conditions") or ()
    attempt = seen.status.get("attempt", 0)
    if (outcome := conditions.find_outcome(recorded)) is not None:
        why = Problem(outcome["reason"], outcome.get("message", ""))
        return _decide_clean_up(seen, Stage[outcome["type"].upper()], why)
    if seen.sites is None:
        return Decision(Stage.UNPLANNED, attempt, seen.unplanned, again_s=_retry_plan_s(seen))

    needs_new_attempt = _has_readmitted_site(seen)
    if seen.aggregator is not None and seen.aggregator.ended and _plan_replacement(seen) is None:
        ended = _decide_outcome(seen, seen.aggregator)
        reason = ended.why.reason if ended.why else None
        # A hub that was restored from a backup can be at an earlier attempt than its aggregator's journal.
        needs_new_attempt = reason == Reason.OLD_ATTEMPT and _is_restored(seen)
        if not needs_new_attempt:
            return _with_advice(seen, ended)

    if seen.spec.suspend:
        why = Problem(reasons.SUSPENDED, "spec.suspend is true; set it to false to resume from the last checkpoint")
        return Decision(Stage.SUSPENDED, attempt, why)
    reached = _attempt_reached(seen, attempt)
    resumes = needs_new_attempt or reached > attempt or conditions.holds(recorded, "Suspended")
    return _decide_running(seen, reached, resumes=resumes)


def _retry_plan_s(seen: Observed) -> float:
    """Back off exponentially, by waiting as long again as the job has been without a plan."""
    admitted = find(seen.status.get("conditions") or (), "Admitted") or {}
    since = conditions.read_time(admitted.get("lastTransitionTime")) or seen.now
    waited_s = (seen.now - since).total_seconds()
    return min(max(waited_s, 1.0), _MAX_RETRY_PLAN_S)


def _has_readmitted_site(seen: Observed) -> bool:
    """Return whether a site that this attempt dismissed has joined again. Only a new attempt restarts its trainer."""
    if seen.aggregator is None or seen.progress is None or seen.progress.state in FINAL_STATES:
        return False
    if seen.progress.attempt != seen.aggregator.attempt:  # the Service still leads to the previous aggregator
        return False
    created = conditions.read_time(seen.aggregator.created) or seen.now
    return any(seen.members.get(site, 0) >= created.timestamp() for site in seen.dismissed)


def _is_restored(seen: Observed) -> bool:
    """Return whether the job comes from a backup. It then has a new uid, and its status keeps that of its plan."""
    return "jobUid" in seen.status


def _attempt_reached(seen: Observed, attempt: int) -> int:
    """Return the number of the job's latest attempt, given the `attempt` in its status.

    After the hub was restored from a backup, sites may report later attempts, and the highest plausible one counts.
    """
    if not _is_restored(seen):
        return attempt
    reached = attempt
    for site, site_job in seen.site_jobs.items():
        is_plausible = site_job.answered <= attempt + _MAX_MISSED_ATTEMPTS
        if is_plausible and site not in seen.revoked:
            reached = max(reached, site_job.answered)
    return reached


def _decide_running(seen: Observed, attempt: int, *, resumes: bool) -> Decision:
    """Decide for a job that has a plan, and is neither suspended nor finished."""
    # As for a Kubernetes Job, activeDeadlineSeconds counts anew when a job resumes.
    started = None if resumes else conditions.read_time(seen.status.get("startTime"))
    next_attempt = attempt + 1 if resumes or attempt == 0 else attempt

    deadline_left_s = _deadline_left_s(seen, started)
    if deadline_left_s is not None and deadline_left_s <= 0:
        text = f"the job ran longer than activeDeadlineSeconds ({seen.spec.active_deadline_seconds} s)"
        return Decision(Stage.FAILED, next_attempt, Problem(reasons.DEADLINE_EXCEEDED, text))

    # Only the start waits for a quorum here. Afterwards the aggregator handles absent sites.
    is_starting = seen.aggregator is None and started is None
    if is_starting and (missing := _find_missing_sites(seen)) is not None:
        return Decision(Stage.WAITING, next_attempt if resumes else attempt, missing)

    if not resumes and (replacement := _plan_replacement(seen)) is not None:
        return _decide_after_node_restart(seen, next_attempt, replacement)

    timers_s = [deadline_left_s, *(pod.stranded_in_s(seen.now) for pod in seen.pods)]
    again_s = min((seconds for seconds in timers_s if seconds is not None and seconds > 0), default=None)
    replaces = None
    if not resumes and (has_outdated_aggregator(seen) or _should_drop_init_containers(seen)):
        replaces = seen.aggregator
    return Decision(Stage.RUNNING, next_attempt, _find_problem(seen), again_s=again_s, replaces=replaces)


def _deadline_left_s(seen: Observed, started: datetime | None) -> float | None:
    """Return the seconds until `activeDeadlineSeconds` have passed; None if no deadline applies."""
    limit_s = seen.spec.active_deadline_seconds
    if not started or not limit_s or awaits_upgrade(seen):
        return None
    if seen.progress is not None and seen.progress.state == "Completed":
        return None  # the aggregator only waits for sites that fetch the model
    return limit_s - (seen.now - started).total_seconds()


def _find_problem(seen: Observed) -> Problem | None:
    """Return the first problem that keeps a running job's aggregator from working."""
    if seen.refused:
        return seen.refused
    if stranded := find_stranded(seen.pods, seen.now):
        return stranded
    # The pod of a replaced Job ends with an error code, which is no problem.
    current_uid = seen.aggregator.uid if seen.aggregator else ""
    pods = [pod for pod in seen.pods if pod.controller in ("", current_uid)]
    return diagnose(pods, seen.not_created) or _find_empty_volume(seen)


def _plan_replacement(seen: Observed) -> Replacement | Problem | None:
    if seen.aggregator is None:
        return None
    history = seen.status.get("replacements", ())
    return plan_replacement(seen.aggregator, seen.pods, seen.spec.backoff_limit, history, seen.now)


def _decide_after_node_restart(seen: Observed, attempt: int, replacement: Replacement | Problem) -> Decision:
    if isinstance(replacement, Problem):
        return Decision(Stage.FAILED, attempt, replacement)
    text = "the aggregator's node restarted or rejected its pod; a new pod will be started"
    is_due = replacement.in_s <= 0
    return Decision(
        Stage.RUNNING,
        attempt,
        seen.refused or Problem(reasons.NODE_RESTARTED, text),
        again_s=max(replacement.in_s, 1.0),
        replaces=seen.aggregator if is_due else None,
        replacements=replacement.history,
    )


def _should_drop_init_containers(seen: Observed) -> bool:
    """Return whether to replace the aggregator's Job by one without the containers that create the first model.

    Every new pod of the same Job would run them again, and so depend on their image and volumes.
    """
    job = seen.aggregator
    if job is None or not job.has_init_containers:
        return False
    if "model" not in seen.status:
        return False  # they are still needed
    if seen.progress is not None and seen.progress.state in FINAL_STATES:
        return False
    if any(pod.phase == "Succeeded" for pod in seen.pods):
        return False
    if len(job.claims) > 1:
        return True  # releasing the volume of `model.initial` is worth a restart
    # Otherwise wait for an eviction, which restarts the aggregator anyway.
    return any(pod.deleting and pod.problem and pod.problem.reason == reasons.EVICTED for pod in seen.pods)


def _find_empty_volume(seen: Observed) -> Problem | None:
    """Return the problem if the job's status shows a model but its aggregator has none: the volume's files are lost."""
    if seen.progress is None or seen.progress.HasField("latest") or "model" not in seen.status:
        return None
    text = f"the aggregator's volume has no journal; restore its files and delete the aggregator's pod. {START_OVER}"
    return Problem(reasons.VOLUME_MISSING, text)


def _decide_outcome(seen: Observed, job: JobView) -> Decision:
    """Return whether a job has completed or failed, and why, once its aggregator's Kubernetes Job has ended."""
    if job.complete:
        if seen.early_end:
            text = seen.early_end.ended_early
        elif seen.rounds:
            text = "all training rounds are complete"
        else:
            text = "the evaluation is complete"
        return Decision(Stage.COMPLETED, job.attempt, Problem(reasons.COMPLETED, text))

    # The aggregator's own report is more precise than the reason that Kubernetes gives.
    if seen.progress is not None and seen.progress.HasField("failure"):
        failure = seen.progress.failure
        return Decision(Stage.FAILED, job.attempt, Problem(failure.reason, failure.message))

    reason, message = job.failed or ("", "")
    if of_pod := diagnose(seen.pods, seen.not_created):
        if reason == reasons.POD_FAILURE_POLICY:
            return Decision(Stage.FAILED, job.attempt, of_pod)
        message = f"{message}; {of_pod.reason}: {of_pod.message}"
    return Decision(Stage.FAILED, job.attempt, Problem(reason or reasons.BACKOFF_LIMIT_EXCEEDED, message))


def _with_advice(seen: Observed, ended: Decision) -> Decision:
    """Add the next step to the message of a job that has lost its sites."""
    if ended.why is None or ended.why.reason != Reason.QUORUM_LOST:
        return ended
    advice = "To try again, apply the job under a new name. Keep this job, because deleting it also deletes its model"
    if not seen.spec.waits_for_repair:
        advice += ". Without waitForRepair: false, a job waits for a failed site instead of ending"
    return replace(ended, why=Problem(ended.why.reason, f"{ended.why.message}. {advice}"))


def _decide_clean_up(seen: Observed, stage: Stage, why: Problem) -> Decision:
    """Decide when to stop a finished job's trainers, and when to delete the job.

    It is deleted after `ttlSecondsAfterFinished`, or later if logging it to MLflow is still pending.
    """
    finished = conditions.read_time(seen.status.get("completionTime"))
    age_s = (seen.now - finished).total_seconds() if finished else 0.0
    timers_s = []

    stops_trainers = age_s >= _TRAINERS_END_S
    if stage is Stage.COMPLETED and not stops_trainers:
        timers_s.append(_TRAINERS_END_S - age_s)

    expired = False
    ttl_s = seen.spec.ttl_seconds_after_finished
    if finished and ttl_s is not None:
        left_s = ttl_s - age_s
        if left_s <= 0 and _waits_for_tracker(seen, overdue_s=-left_s):
            timers_s.append(_RETRY_EXPIRY_S)
        else:
            expired = left_s <= 0
            timers_s.append(left_s)

    attempt = seen.status.get("attempt", 0)
    again_s = min(timers_s, default=None)
    return Decision(stage, attempt, why, stops_trainers=stops_trainers, expired=expired, again_s=again_s)


def _waits_for_tracker(seen: Observed, overdue_s: float) -> bool:
    if seen.spec.tracking is None or not seen.tracker.offered:
        return False
    return not is_tracking_settled(seen.status) and overdue_s < _MAX_LOGGING_S


def _find_missing_sites(seen: Observed) -> Problem | None:
    """Return the problem if fewer sites are connected than the quorum, or fewer have a version that can take part."""
    sites = quorum_sites(seen.sites or (), seen.spec.evaluation)
    absent = [site for site in sites if not seen.connected.get(site)]
    connected = len(sites) - len(absent)
    quorum = quorum_of(seen.spec.rounds, len(sites))
    if connected >= quorum:
        skewed = [site for site in sites if site in seen.skewed and site not in absent]
        return skew_problem(seen, skewed) if connected - len(skewed) < quorum else None
    count = f"{connected} of {len(sites)} sites are connected and the quorum is {quorum}"
    return Problem(reasons.WAITING_FOR_SITES, f"{count}; not connected: {', '.join(absent)}"[:2048])
