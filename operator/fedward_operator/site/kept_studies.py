"""Keep the approval of a study at the hospital after the hub has deleted the approved job.

The approval moves to a suspended SiteJob of another name. So the job's name is free again, its volume is deleted as
usual, and whoever may approve jobs can list and end the approval. Only the operator writes the status that holds it.
"""

from __future__ import annotations

import hashlib
from datetime import datetime

from fedward_operator import naming, reasons
from fedward_operator.api.common import select
from fedward_operator.api.typed_dicts import SiteJobStatusDict
from fedward_operator.kube import kinds
from fedward_operator.kube.client import Client
from fedward_operator.site import studies
from fedward_operator.site.cache import SiteCaches
from fedward_operator.site.terms import find_refusal
from fedward_operator.site.views import SiteJobView

_MOVE_S = 30.0
"""The pause before checking again whether an approval has finished moving."""


class KeptStudies:
    """Creates the SiteJobs that only keep a study's approval, and deletes them when it ends."""

    def __init__(self, client: Client, caches: SiteCaches, namespace: str) -> None:
        self._client = client
        self._jobs = caches.site_jobs
        self._namespace = namespace

    async def keep(self, job: SiteJobView) -> None:
        """Copy a study's approval from a job that is about to be deleted, if it has one that outlasts it."""
        study = job.status.get("approvedStudy")
        if study is None or not studies.outlasts_its_job(job):
            return
        if find_refusal(job) or not job.approver:
            # A person has just ended the approval, and the status does not show that yet.
            return
        metadata = {
            "namespace": self._namespace,
            # The hub never receives this uid, so it cannot take the name first.
            "name": f"study-{hashlib.sha256(job.uid.encode()).hexdigest()[:12]}",
            # The other labels select a job's own objects. The initial job is one of the study's terms.
            "labels": select(job.labels, (naming.LABEL_SIDE, naming.LABEL_INITIAL_JOB)),
            "annotations": {naming.KEPT_STUDY: job.uid},
        }
        manifest = kinds.SITE_JOB.manifest(metadata, spec={**job.spec, "suspend": True})
        created = await self._client.apply(kinds.SITE_JOB, manifest)
        status: SiteJobStatusDict = {
            "state": reasons.SUSPENDED,
            "message": f"the job is deleted, and its study stays approved until {study['until']}",
            "approval": job.status["approval"],
            "approvedStudy": study,
        }
        if "heldOutChangedSince" in job.status:
            status["heldOutChangedSince"] = job.status["heldOutChangedSince"]
        await self._write_status(created["metadata"]["name"], created["metadata"]["uid"], status)

    async def reconcile(self, kept: SiteJobView, now: datetime) -> float | None:
        """Delete a kept approval that has ended, or return the seconds after which to check it again."""
        study = studies.approved_study(kept, now)
        original = next((job for job in self._jobs.values() if job.uid == kept.kept_from and not job.deleting), None)
        if original is not None and studies.approved_study(original, now):
            return _MOVE_S
        if original is None and study is not None:
            return max(studies.seconds_left(study, now), 1.0)
        # The audit log gets the approval's end, and who decided it, from this change of the status.
        await self._write_status(kept.name, kept.uid, {"state": reasons.SUSPENDED})
        await self._client.delete(kinds.SITE_JOB, self._namespace, kept.name, kept.uid)
        return None

    async def _write_status(self, name: str, uid: str, status: SiteJobStatusDict) -> None:
        about = {"namespace": self._namespace, "name": name, "uid": uid}
        if (written := await self._client.apply_status(kinds.SITE_JOB, about, status)) is not None:
            self._jobs.put(written)
