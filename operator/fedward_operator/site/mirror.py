"""Copy SiteJobs from the hub, and their statuses to it."""

from __future__ import annotations

import json

from fedward_operator import naming
from fedward_operator.kube import kinds
from fedward_operator.kube.client import Client
from fedward_operator.site.cache import SiteCaches, SiteJobView, SiteSettings


class Mirror:
    """Reconciles the two copies of a SiteJob. It must not run before the hub's SiteJobs are known."""

    def __init__(self, hub: Client, client: Client, caches: SiteCaches, settings: SiteSettings) -> None:
        self._hub, self._client, self._caches = hub, client, caches
        self._namespace, self._hub_namespace = settings.namespace, naming.site_namespace(settings.site)

    async def reconcile(self, name: str) -> None:
        source = self._caches.hub_jobs.get((self._hub_namespace, name))
        copy = self._caches.site_jobs.get((self._namespace, name))
        if source is not None and source.deleting:
            source = None
        if copy is not None and (source is None or source.uid != copy.hub_uid):
            if not copy.deleting:
                await self._client.delete(kinds.SITE_JOB, self._namespace, name, copy.uid)
        elif source is not None:
            if copy is None or copy.hub_generation != source.generation:
                await self._copy_spec(source)
            elif copy.status.get("observedGeneration") == copy.generation:
                await self._copy_status(source, copy)

    async def _copy_spec(self, source: SiteJobView) -> None:
        labels = {name: value for name, value in source.labels.items() if name.startswith("fedward.io/")}
        metadata = {
            "namespace": self._namespace,
            "name": source.name,
            "labels": labels | {naming.LABEL_SIDE: "site"},
            "annotations": {naming.HUB_UID: source.uid, naming.HUB_GENERATION: str(source.generation)},
        }
        manifest = kinds.SITE_JOB.manifest(metadata, spec=source.spec)
        self._caches.site_jobs.put(await self._client.apply(kinds.SITE_JOB, manifest))

    async def _copy_status(self, source: SiteJobView, copy: SiteJobView) -> None:
        status = json.loads(json.dumps(copy.status))
        status.pop("approval", None)  # the names of the hospital's staff stay there
        for each in (status, *status.get("conditions", ())):
            each["observedGeneration"] = copy.hub_generation
        if status == source.status:
            return
        metadata = {"namespace": self._hub_namespace, "name": source.name, "uid": source.uid}
        await self._hub.apply_status(kinds.SITE_JOB, metadata, status)
