"""Record which of the client's functions a training program calls, and refuse results that they do not support."""

from __future__ import annotations

from collections.abc import Collection
from enum import StrEnum
from pathlib import Path

from fedward.job_file import Job
from fedward_protocol.datasets.pools import is_pool
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason, RefusedError

_FOLDER = "calls"


class Call(StrEnum):
    """A function of the client that shows how a program gets its data."""

    CONNECT = "connect"
    CASES = "cases"
    SPLIT = "split"
    COLUMN = "column"


def record_call(state: Path, call: Call) -> None:
    """Record a call in a program's state folder. Each has its own empty file, because processes may record at once."""
    (state / _FOLDER).mkdir(parents=True, exist_ok=True)
    (state / _FOLDER / call).touch()


def recorded_calls(state: Path) -> frozenset[Call]:
    """Return what a program has called so far; nothing if it has not started, or ran before release 0.14."""
    return frozenset(call for call in Call if (state / _FOLDER / call).exists())


def check_result(job: Job, calls: Collection[Call], epsilon: float) -> None:
    """Refuse a script's result that would be wrong, given the functions that it has called.

    Raises:
        RefusedError: the script has read labels that the sites number differently, or has not read a pool's cases.
            Or it reports an ε that does not cover its split.
    """
    if not job.plan["model"].get("script"):
        return
    if Call.CASES not in calls:
        if clash := job.plan.get("numberingClash"):
            raise RefusedError(Reason.LABEL_CONVENTION, clash)
        if any(map(is_pool, job.folders)):
            detail = "the sites' data cannot be pooled, because the program reads its own files"
            raise RefusedError(Reason.TRAINING_FAILED, detail, "use federation.cases()")
    has_drawn_split = Call.CASES in calls or Call.SPLIT in calls
    if epsilon and has_drawn_split and not Plan.model_validate(job.plan).has_patient_privacy:
        detail = (
            "the program reports an ε, but the job does not declare differential privacy, so one patient's scan may "
            "have decided whether others train"
        )
        remedy = "start a new job with training.differentialPrivacy, which draws the split by names only"
        raise RefusedError(Reason.TRAINING_FAILED, detail, remedy)
