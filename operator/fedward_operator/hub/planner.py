"""Make each job's plan once, store it, and restore it if it is deleted."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from fedward_operator import conditions, naming
from fedward_operator.api.common import API_VERSION, Metadata
from fedward_operator.api.job import FederatedJob, FederatedJobSpec, SiteSelection
from fedward_operator.hub.cache import (
    HubCaches,
    Owner,
    child_manifest,
    own,
)
from fedward_operator.hub.planning import FieldError, UnresolvableError, code_of, resolve
from fedward_operator.kube import kinds
from fedward_operator.kube.client import Client
from fedward_operator.pods import Problem
from fedward_protocol.plan import Plan


@dataclass(frozen=True, slots=True)
class PlanReference:
    """A job's plan, which is kept in a ConfigMap.

    Attributes:
        text: the plan as JSON; None if it was not read.
        lost: why the ConfigMap cannot be restored.
    """

    sites: tuple[str, ...]
    digest: str
    text: str | None = None
    lost: Problem | None = None


class Planner:
    """Makes each job's plan once, and keeps it in a ConfigMap beside the job."""

    def __init__(self, client: Client, caches: HubCaches, federation: str) -> None:
        self._client, self._caches, self._federation = client, caches, federation

    async def ensure_plan(
        self, owner: Owner, spec: FederatedJobSpec, status: Mapping[str, Any]
    ) -> PlanReference | Problem:
        """Return the job's plan, and make it if there is none; or why that is not possible."""
        if not status.get("planDigest"):
            return await self._load_or_make(owner, spec)
        known = PlanReference(tuple(site["name"] for site in status.get("sites") or ()), status["planDigest"])
        has_ended = conditions.find_outcome(status.get("conditions") or ()) is not None
        if has_ended or own(self._caches.plans, owner, naming.plan(owner.name)) is not None:
            return known
        # Somebody deleted the ConfigMap. The plan must come out as it was.
        again = await self._load_or_make(owner, spec.model_copy(update={"sites": SiteSelection(names=known.sites)}))
        if isinstance(again, Problem):
            return PlanReference(known.sites, known.digest, lost=again)
        if again.digest != known.digest:
            text = f'the ConfigMap "{naming.plan(owner.name)}" was deleted and cannot be restored'
            return PlanReference(known.sites, known.digest, lost=Problem("PlanLost", text))
        return again

    async def text(self, owner: Owner, plan: PlanReference) -> str:
        if plan.text is not None:
            return plan.text
        found = await self._client.get(kinds.CONFIG_MAP, owner.namespace, naming.plan(owner.name))
        return str(found["data"]["plan.json"])

    async def _load_or_make(self, owner: Owner, spec: FederatedJobSpec) -> PlanReference | Problem:
        name = naming.plan(owner.name)
        found = await self._client.find(kinds.CONFIG_MAP, owner.namespace, name)
        if found is not None:
            if (found["metadata"].get("labels") or {}).get(naming.LABEL_UID) != owner.uid:
                return Problem("NameTaken", f'the ConfigMap "{name}" belongs to something else; delete or rename it')
            return _reference(found["data"]["plan.json"])
        weights = self._initial_weights(owner, spec)
        if isinstance(weights, Problem):
            return weights
        metadata = Metadata(name=owner.name, namespace=owner.namespace, uid=owner.uid)
        job = FederatedJob(api_version=API_VERSION, kind="FederatedJob", metadata=metadata, spec=spec)
        try:
            labels = {site.name: site.labels for site in self._caches.sites.values()}
            plan = resolve(job, labels, await self._code(owner, spec), self._federation, weights)
        except UnresolvableError as error:
            return Problem("SpecInvalid", str(error)[:2048])
        # The operator enforces this deadline itself, so that it can still be changed.
        text = plan.model_copy(update={"active_deadline_s": None}).canonical().decode()
        manifest = child_manifest(kinds.CONFIG_MAP, owner, name, immutable=True, data={"plan.json": text})
        await self._client.apply(kinds.CONFIG_MAP, manifest, force=False)
        return _reference(text)

    def _initial_weights(self, owner: Owner, spec: FederatedJobSpec) -> str | Problem | None:
        """Return the SHA-256 of the weights that the job starts from; None for random ones."""
        source = spec.model.initial
        if source is None or source.job is None:
            return source.sha256 if source else None
        view = self._caches.jobs.get((owner.namespace, source.job))
        status = view.read()["status"] if view else {}
        if conditions.find_outcome(status.get("conditions") or ()) is None:
            how = "has not ended yet" if view else "does not exist in this namespace"
            return Problem("InitialModelMissing", f'the job "{source.job}", whose model this one starts from, {how}')
        digest = source.sha256 or (status.get("model") or {}).get("sha256")
        return digest or Problem("InitialModelMissing", f'the job "{source.job}" ended without a model')

    async def _code(self, owner: Owner, spec: FederatedJobSpec) -> dict[str, str] | None:
        name = spec.model.config_map
        found = await self._client.find(kinds.CONFIG_MAP, owner.namespace, name) if name is not None else None
        if found is None:
            return None
        if binary := ", ".join(found.get("binaryData") or ()):
            message = f'the ConfigMap "{name}" holds files that are not text: {binary}; put them into an image'
            raise UnresolvableError(FieldError(("spec", "model"), message))
        return code_of(found.get("data") or {})


def _reference(text: str) -> PlanReference:
    plan = Plan.parse(text.encode())
    return PlanReference(plan.sites, plan.digest().hex(), text)
