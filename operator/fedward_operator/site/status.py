"""Build the status of a SiteJob at a hospital."""

from __future__ import annotations

from collections.abc import Iterator
from typing import cast

from fedward_operator import conditions, reasons
from fedward_operator.api.job import SiteJobStatus
from fedward_operator.api.turn import JobProgress
from fedward_operator.api.typed_dicts import RequeuedDict, SiteJobStatusDict
from fedward_operator.conditions import ConditionState
from fedward_operator.pods import Problem
from fedward_operator.site.admission import (
    Admitted,
    Pending,
    Rejected,
)
from fedward_operator.site.decide import WITHOUT_SLOT, ObservedSiteJob, SiteJobDecision, SiteJobStage
from fedward_protocol.job_token import Approval
from fedward_protocol.reasons import Reason, describe


def build_status(
    seen: ObservedSiteJob, decision: SiteJobDecision, approval_digest: str, approval: Approval | None
) -> SiteJobStatusDict:
    before, reason, state = seen.status, _reason(seen, decision), _state(seen, decision)
    of_attempt = before if before.get("attempt") == seen.spec.attempt else {}
    started = of_attempt.get("startedAt")
    if decision.stage is SiteJobStage.RUNNING and started is None:
        started = conditions.show_time(seen.now)
    is_stalled = decision.stage is SiteJobStage.RUNNING and state not in (reasons.TRAINING, reasons.QUEUED)
    is_stalled = is_stalled or _stays_stalled(seen, decision, of_attempt)
    is_queued = reason is not None and reason.reason in WITHOUT_SLOT
    findings = tuple(_conditions(seen, decision))
    progress = None if decision.stage is SiteJobStage.COMPLETED else seen.turn.progress
    document = {
        "observedGeneration": seen.generation,
        "attempt": seen.spec.attempt,
        "state": state,
        "message": reason.message[:2048] if reason else _describe_progress(state, progress),
        "approvalDigest": approval_digest,
        "approval": approval,
        "approvedDigest": approval_digest if approval else None,
        "startedAt": started,
        "progress": f"{progress.round}/{progress.rounds}" if progress else None,
        "expectedEnd": progress.expected_end if progress and decision.stage is SiteJobStage.RUNNING else None,
        "stalledSince": of_attempt.get("stalledSince", conditions.show_time(seen.now)) if is_stalled else None,
        "restarts": max(of_attempt.get("restarts", 0), decision.restarts) or None,
        "replacements": decision.replacements or of_attempt.get("replacements"),
        "heldOutChangedSince": before.get("heldOutChangedSince"),
        "retry": before.get("retry"),
        "queuePosition": seen.place.position if is_queued else None,
        "requeued": None if state == reasons.TRAINING else _requeued(seen, of_attempt),
        "conditions": conditions.join(before.get("conditions") or (), findings, seen.generation, seen.now),
    }
    status = SiteJobStatus.model_validate({name: value for name, value in document.items() if value is not None})
    return cast(SiteJobStatusDict, status.as_stored())


def _reason(seen: ObservedSiteJob, decision: SiteJobDecision) -> Problem | None:
    """Return why the job does not advance here. A trainer that waits for its GPU runs, so its state is Training."""
    progress = seen.turn.progress
    if progress and progress.waits_for_gpu and _state(seen, decision) == reasons.TRAINING:
        return Problem(Reason.GPU_BUSY.value, describe(Reason.GPU_BUSY))
    return decision.reason


def _describe_progress(state: str, progress: JobProgress | None) -> str:
    if progress is None or state != reasons.TRAINING:
        return ""
    parts = [f"round {progress.round} of {progress.rounds}"] if progress.round else []
    if progress.expected_end:
        parts.append(f"expected to end at {progress.expected_end}")
    return ", ".join(parts)


def _stays_stalled(seen: ObservedSiteJob, decision: SiteJobDecision, before: SiteJobStatusDict) -> bool:
    """Return whether the job still has its slot, and its trainer had a problem when the schedule's window closed.

    If each window began a new wait, such a job could keep the slot for ever.
    """
    is_closed = decision.reason is not None and decision.reason.reason == reasons.OUTSIDE_WINDOW
    had_problem = "stalledSince" in before and before.get("state") != reasons.STARTING
    return is_closed and had_problem and seen.is_selected


def _requeued(seen: ObservedSiteJob, before: SiteJobStatusDict) -> RequeuedDict | None:
    if seen.is_selected or seen.place.behind is None:
        return before.get("requeued")
    return {"reason": before["state"], "time": conditions.show_time(seen.now), "behind": seen.place.behind}


def _state(seen: ObservedSiteJob, decision: SiteJobDecision) -> str:
    if decision.stage is not SiteJobStage.RUNNING:
        return decision.stage.name.capitalize()
    if decision.reason is not None:
        return decision.reason.reason
    # A pod that has succeeded counts until its Job is complete, a moment later.
    is_training = any((pod.ready or pod.phase == "Succeeded") and not pod.deleting for pod in seen.pods)
    return reasons.TRAINING if is_training else reasons.STARTING


def _conditions(seen: ObservedSiteJob, decision: SiteJobDecision) -> Iterator[ConditionState]:
    match seen.verdict:
        case Rejected(reason, message):
            yield ConditionState("Admitted", False, reason, message)
        case Pending(reasons.APPROVAL_PENDING) if seen.turn.ended:
            yield ConditionState("Admitted", None, reasons.SUSPENDED, "the job has ended, and needs no approval")
        case Pending(reason, message):
            yield ConditionState("Admitted", None, reason, message)
        case Admitted():
            yield ConditionState("Admitted", True, reasons.POLICY_ALLOWS)
    stage, why = decision.stage, _reason(seen, decision) or Problem(_state(seen, decision), "")
    yield ConditionState("Running", stage is SiteJobStage.RUNNING and decision.reason is None, why.reason, why.message)
    for final, kind, otherwise in (
        (SiteJobStage.COMPLETED, "Completed", reasons.NOT_FINISHED),
        (SiteJobStage.FAILED, "Failed", reasons.NOT_FAILED),
    ):
        yield (
            ConditionState(kind, True, why.reason, why.message)
            if stage is final
            else ConditionState(kind, False, otherwise)
        )
