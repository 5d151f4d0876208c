"""What a FederatedJob needs to survive a backup. Nothing here reads or writes anything.

A restored object has a new uid and no status, but keeps its annotations. So the operator copies into one annotation the
uid that is in the job's plan, and the part of the status that cannot be observed again.
"""

from __future__ import annotations

import hashlib
import json
from datetime import datetime, timedelta
from typing import cast

from pydantic import ConfigDict, Field, ValidationError

from fedward_operator import conditions, naming, reasons
from fedward_operator.api.common import Resource, select
from fedward_operator.api.job import MUTABLE, FederatedJobStatus
from fedward_operator.api.typed_dicts import FederatedJobDict, FederatedJobStatusDict, ModelInStatusDict, SiteInJobDict
from fedward_operator.hub import cautions, unusual_updates
from fedward_protocol.label_check.verdicts import SUSPECT

_ALWAYS = ("planDigest", "attempt", "startTime", "releaseTime", "rounds")
_AT_THE_END = ("completionTime", "round", "model")
_LASTING = ("Completed", "Failed", "Suspended", "DatasetsValid", "Tracked")
"""The types of conditions that the backup annotation stores, if their status is True."""
_RESTORING = timedelta(hours=1)
"""How long after a job the other objects of a backup may be restored."""


class Record(Resource):
    """What the operator copies into a FederatedJob's annotation, so that the job can be restored from a backup."""

    model_config = ConfigDict(extra="ignore")

    uid: str = Field(min_length=8, max_length=63, description="The uid in the job's plan")
    digest: str = Field(description="Of the job's name and spec, so that an edited copy is a new job")
    status: FederatedJobStatus = Field(description="What a restored job begins with")


def read_record(job: FederatedJobDict) -> Record | None:
    """Return the backup record in a job's annotation; None if it is missing, invalid, or copied from another job."""
    text = (job["metadata"].get("annotations") or {}).get(naming.RECORD)
    try:
        record = Record.model_validate_json(text) if text else None
    except ValidationError:
        return None
    return record if record is not None and record.digest == _digest(job) else None


def job_uid(job: FederatedJobDict) -> str:
    """Return a job's original uid, which its plan, sites and ledgers keep using after a restore from a backup."""
    if known := (job.get("status") or {}).get("jobUid"):
        return known
    record = read_record(job)
    return record.uid if record else str(job["metadata"]["uid"])


def restoring_s(job: FederatedJobDict, now: datetime) -> float | None:
    """Return for how many more seconds a restored job waits for its FederatedSites to be restored too.

    Return None once that time is over, and for a job that was not restored.
    """
    created = conditions.read_time(job["metadata"].get("creationTimestamp"))
    if created is None or job_uid(job) == job["metadata"]["uid"] or now >= created + _RESTORING:
        return None
    return (created + _RESTORING - now).total_seconds()


def record_of(job: FederatedJobDict, uid: str) -> str | None:
    """Return a job's backup record as JSON; None while it has no plan. It does not change from round to round."""
    status = job["status"]
    if not status.get("planDigest"):
        return None
    current = status.get("conditions") or ()
    has_ended = conditions.find_outcome(current) is not None
    kept = select(status, (*_ALWAYS, *(_AT_THE_END if has_ended else ())))
    # Until the end, the aggregator's journal has the warnings about updates and labels.
    warnings = [cautions.CONDITION, cautions.FORECAST_CONDITION]
    if has_ended:
        warnings.append(unusual_updates.CONDITION)
    kept["conditions"] = [
        each for each in current if each["type"] in warnings or (each["type"] in _LASTING and each["status"] == "True")
    ]
    kept["sites"] = [_site(site, has_ended=has_ended) for site in status.get("sites") or ()]
    if has_ended and "score" in status:
        kept["metrics"] = {name: value for name, value in status["metrics"].items() if value == status["score"]}
    if not has_ended and "model" in status:
        # Any model shows that the volume must not be empty.
        before = read_record(job)
        model = before.status.model if before else None
        kept["model"] = cast(ModelInStatusDict, model.model_dump(mode="json")) if model else status["model"]
    return json.dumps({"uid": uid, "digest": _digest(job), "status": kept}, sort_keys=True, separators=(",", ":"))


def _site(site: SiteInJobDict, *, has_ended: bool) -> SiteInJobDict:
    if not has_ended:
        return {"name": site["name"], "state": reasons.PENDING}
    is_suspect = site.get("labelCheck", {}).get("reason") in SUSPECT
    return select(site, ("name", "state", *(["labelCheck"] if is_suspect else [])))


def restored_status(record: Record) -> FederatedJobStatusDict:
    """Return the status with which a job continues after a restore from a backup, given its backup annotation.

    A job that was running gets the next attempt number.
    """
    status: FederatedJobStatusDict = record.status.as_stored()
    is_stopped = conditions.find_outcome(status["conditions"]) or conditions.holds(status["conditions"], "Suspended")
    if status["attempt"] and not is_stopped:
        # The journal may be older than the receipts at the gateways, which send an update once in each attempt.
        status["attempt"] += 1
    return status | {"jobUid": record.uid}


def _digest(job: FederatedJobDict) -> str:
    fixed = {name: value for name, value in job.get("spec", {}).items() if name not in MUTABLE}
    content = [job["metadata"]["namespace"], job["metadata"]["name"], fixed]
    return hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()[:32]
