"""Copy SiteJobs from the hub, and their statuses to it. `status_for_hub` decides what leaves the hospital."""

from __future__ import annotations

from fedward_operator import conditions, naming, reasons, waiting
from fedward_operator.api.common import select
from fedward_operator.api.job import MUTABLE_OF_SITE_JOB
from fedward_operator.api.typed_dicts import ConditionDict, SiteJobStatusDict
from fedward_operator.kube import kinds
from fedward_operator.kube.client import Client
from fedward_operator.site.cache import SiteCaches, SiteSettings
from fedward_operator.site.decide import WITHOUT_SLOT
from fedward_operator.site.kept_studies import KeptStudies
from fedward_operator.site.views import SiteJobView
from fedward_protocol.reasons import Reason, describe

_FIELDS = ("attempt", "state", "approvalDigest", "startedAt")
_CONDITION_FIELDS = ("type", "status", "reason", "lastTransitionTime")
_FIXED_SENTENCES = (
    reasons.SUSPENDED,
    reasons.WAITING_FOR_RELEASE,
    reasons.COMPLETED,
    reasons.NODE_RESTARTED,
    reasons.EVICTED_TOO_OFTEN,
    reasons.RESTARTED_TOO_OFTEN,
    reasons.QUEUED,
    reasons.RESTARTING,
)
"""Reasons whose message the reconciler writes without any text from the cluster."""
_WITHHELD = "the details stay at the hospital, in kubectl describe sjob"


def status_for_hub(status: SiteJobStatusDict, generation: int) -> SiteJobStatusDict:
    """Rebuild a SiteJob's status field by field, without names of staff and without the cluster's messages.

    Those of scheduler, kubelet, registry and webhooks can name nodes, addresses, paths and people.
    """
    sent = select(status, _FIELDS) | {"observedGeneration": generation}
    if "conditions" not in status:
        return sent
    verdict = conditions.find(status["conditions"], "Admitted") or {}
    sent["conditions"] = [
        select(each, _CONDITION_FIELDS) | {"observedGeneration": generation, "message": _message_for_hub(each, verdict)}
        for each in status["conditions"]
    ]
    sent["message"] = (conditions.find(sent["conditions"], "Running") or {}).get("message", "")[:2048]
    return sent


def _message_for_hub(condition: ConditionDict, verdict: ConditionDict) -> str:
    reason = condition["reason"]
    message = condition.get("message", "")
    if reason in WITHOUT_SLOT:
        return WITHOUT_SLOT[reason]  # without the names of the other jobs
    if reason == reasons.NETWORK_POLICY_OPEN:
        return f"the hospital has to correct a network policy first; {_WITHHELD}"
    if reason in waiting.REASONS and (cause := waiting.cause_of(message)):
        return f"{cause.sentence}; {_WITHHELD}"
    # The admission rules write their messages for the researcher, from the job and the policy alone.
    if not message or message == verdict.get("message") or reason in _FIXED_SENTENCES:
        return message
    return describe(Reason(reason)) if reason in tuple(Reason) else _WITHHELD


def _is_copy_of(source: SiteJobView, copy: SiteJobView) -> bool:
    """Return whether `copy` mirrors the hub's SiteJob `source`, even if a restore has changed the source's uid."""
    if source.uid == copy.hub_uid:
        return True
    names = (source.spec.keys() | copy.spec.keys()) - set(MUTABLE_OF_SITE_JOB)
    return "planDigest" in names and all(source.spec.get(name) == copy.spec.get(name) for name in names)


class Mirror:
    """Copies each SiteJob from the hub's cluster to the hospital's, and its status back.

    It must not run before the hub's SiteJobs are in the cache, because it deletes copies whose original is missing.
    """

    def __init__(self, hub: Client, client: Client, caches: SiteCaches, settings: SiteSettings) -> None:
        self._hub, self._client, self._caches = hub, client, caches
        self._namespace, self._hub_namespace = settings.namespace, naming.site_namespace(settings.site)
        self._kept_studies = KeptStudies(client, caches, settings.namespace)

    async def reconcile(self, name: str) -> None:
        source = self._caches.hub_jobs.get((self._hub_namespace, name))
        copy = self._caches.site_jobs.get((self._namespace, name))
        if copy is not None and copy.kept_from:
            return  # it belongs to the hospital alone
        if source is not None and source.deleting:
            source = None
        if copy is not None and (source is None or not _is_copy_of(source, copy)):
            if not copy.deleting:
                await self._kept_studies.keep(copy)
                await self._client.delete(kinds.SITE_JOB, self._namespace, name, copy.uid)
        elif source is not None:
            current = (source.uid, source.generation, source.turn)
            if copy is None or (copy.hub_uid, copy.hub_generation, copy.turn) != current:
                await self._copy_spec(source, copy)
            elif copy.status.get("observedGeneration") == copy.generation:
                await self._copy_status(source, copy)

    async def _copy_spec(self, source: SiteJobView, copy: SiteJobView | None) -> None:
        labels = {name: value for name, value in source.labels.items() if name.startswith("fedward.io/")}
        if copy is not None:
            # This label is a term of the study. By changing it, the hub could alter an approval, or hide and revive it.
            labels.pop(naming.LABEL_INITIAL_JOB, None)
            labels |= select(copy.labels, (naming.LABEL_INITIAL_JOB,))
        annotations = {naming.HUB_UID: source.uid, naming.HUB_GENERATION: str(source.generation)}
        if source.unmasked:
            annotations[naming.UNMASKED] = source.unmasked
        verdict = conditions.find(source.status.get("conditions") or (), "Admitted") or {}
        if copy.was_declined if copy else verdict.get("reason") == reasons.DECLINED:
            annotations[naming.DECLINED_BEFORE] = "true"
        metadata = {
            "namespace": self._namespace,
            "name": source.name,
            "labels": labels | {naming.LABEL_SIDE: "site"},
            "annotations": annotations | (source.turn.annotations if source.turn else {}),
        }
        # A hub's backup may be of an earlier attempt. The hub reads ours in the status, and continues after it.
        attempt = max(source.spec["attempt"], copy.spec["attempt"] if copy else 0)
        manifest = kinds.SITE_JOB.manifest(metadata, spec={**source.spec, "attempt": attempt})
        self._caches.site_jobs.put(await self._client.apply(kinds.SITE_JOB, manifest))

    async def _copy_status(self, source: SiteJobView, copy: SiteJobView) -> None:
        status = status_for_hub(copy.status, copy.hub_generation)
        if "queuePosition" in copy.status:
            status["queuePosition"] = copy.status["queuePosition"]
        if status == source.status:
            return
        metadata = {"namespace": self._hub_namespace, "name": source.name, "uid": source.uid}
        await self._hub.apply_status(kinds.SITE_JOB, metadata, status)
