"""Make each job's plan once, store it, and restore it if it is deleted."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace

from pydantic import ValidationError

from fedward_autoconfig import Choice
from fedward_autoconfig.duration import slow_site_warnings
from fedward_autoconfig.estimate.slow_sites import fit_steps
from fedward_autoconfig.segmentation.healthy_cohorts import lack_of_findings
from fedward_autoconfig.spec.capabilities import Capabilities
from fedward_autoconfig.spec.earlier import EarlierModel
from fedward_operator import conditions, naming, reasons
from fedward_operator.api.common import API_VERSION, Metadata
from fedward_operator.api.job import (
    LONGEST_CHOICE,
    MOST_CHOICES,
    FederatedJob,
    FederatedJobSpec,
    SiteSelection,
)
from fedward_operator.api.policy import Schedule
from fedward_operator.api.typed_dicts import FederatedJobStatusDict
from fedward_operator.hub.cache import Heartbeat, HubCaches, own
from fedward_operator.hub.cautions import cautions, lost_network
from fedward_operator.hub.children import Owner, child_manifest
from fedward_operator.hub.data_defaults import with_data_of_sites
from fedward_operator.hub.duration import estimate
from fedward_operator.hub.effort import lowered_effort, sites_with_gpu
from fedward_operator.hub.losses import write_losses
from fedward_operator.hub.machines import explain_small_gpus, site_machines
from fedward_operator.hub.masking import Trainers, why_unmasked
from fedward_operator.hub.numbering import Numbering, clash_for_client, compare_numberings
from fedward_operator.hub.observed import PlanNotes
from fedward_operator.hub.planning import (
    FieldError,
    StatisticsMissingError,
    UnresolvableError,
    code_of,
    configured,
    described_sites,
    given_fields,
    resolve,
    selected_sites,
    without_automatic_test,
)
from fedward_operator.hub.statistics import SharedData, shared_data
from fedward_operator.hub.substitutes import check_substitutes
from fedward_operator.hub.summing import why_unsummed
from fedward_operator.hub.version_skew import skewed_sites
from fedward_operator.hub.withheld_scores import Outlook, shared_sizes, with_earlier_splits
from fedward_operator.kube import kinds
from fedward_operator.kube.client import Client
from fedward_operator.kube.informer import Key
from fedward_operator.pods import Problem
from fedward_protocol.datasets.small_groups import USUAL_MIN_CASES
from fedward_protocol.findings import Finding
from fedward_protocol.plan import Plan
from fedward_protocol.plan.evaluation import training_sites


@dataclass(frozen=True, slots=True)
class PlanReference:
    """The sites and the digest of a job's plan, which is stored in a ConfigMap.

    Attributes:
        text: the plan as JSON; None if it was not read.
        lost: why the ConfigMap cannot be read or restored.
        notes: the automatic choices and the warnings to write to the job's status; None once they are written.
        unmasked: the code for why the updates are not masked; it is read together with `text`.
    """

    sites: tuple[str, ...]
    digest: str
    text: str | None = None
    lost: Problem | None = None
    notes: PlanNotes | None = None
    unmasked: str = ""


def recorded_plan(status: FederatedJobStatusDict) -> PlanReference:
    """Return the sites and the digest of a job's plan, as the job's status records them."""
    return PlanReference(tuple(site["name"] for site in status.get("sites") or ()), status["planDigest"])


class Planner:
    """Makes each job's plan once, and keeps it in a ConfigMap beside the job."""

    def __init__(self, client: Client, caches: HubCaches, federation: str) -> None:
        self._client, self._caches, self._federation = client, caches, federation
        self._stored: dict[Key, tuple[str, str]] = {}
        """By job: the uid of its ConfigMap, which is immutable, and the digest of the plan in it."""
        self._masked: set[Key] = set()

    def is_masked(self, key: Key) -> bool:
        """Return whether a running job's plan has secure aggregation, which its spec need not state."""
        return key in self._masked

    def _note(self, owner: Owner, uid: str, text: str) -> None:
        """Keep what later passes need of a plan that was read or written, without the plan itself."""
        self._stored[owner.key] = uid, _digest(text)
        self._masked.discard(owner.key)
        with suppress(ValidationError):  # a changed plan is reported by its digest
            if Plan.parse(text.encode()).aggregation.is_secure:
                self._masked.add(owner.key)

    def forget(self, key: Key) -> None:
        """Drop what is kept about a deleted job."""
        self._stored.pop(key, None)
        self._masked.discard(key)

    async def ensure_plan(
        self, owner: Owner, spec: FederatedJobSpec, status: FederatedJobStatusDict
    ) -> PlanReference | Problem:
        """Return the job's plan, and make it if there is none; or why that is not possible."""
        if not status.get("planDigest"):
            return await self._load_or_make(owner, spec)
        known = recorded_plan(status)
        has_ended = conditions.find_outcome(status.get("conditions") or ()) is not None
        cached = own(self._caches.plans, owner, naming.plan(owner.name))
        if has_ended or (cached is not None and self._stored.get(owner.key) == (cached.uid, known.digest)):
            return known
        found = await self._load(owner)
        if found is None:
            return await self._restore(owner, spec, known)
        if isinstance(found, Problem):
            return replace(known, lost=found)
        if _digest(found["plan.json"]) != known.digest:
            text = (
                f'the ConfigMap "{naming.plan(owner.name)}" no longer holds the plan that the job started with; '
                "delete it"
            )
            return replace(known, lost=Problem(reasons.PLAN_LOST, text))
        return replace(known, text=found["plan.json"], unmasked=found.get("unmasked", ""))

    async def read(self, owner: Owner, plan: PlanReference) -> tuple[str, str]:
        """Return a plan as JSON, and the code for why its updates are not masked, which may be empty."""
        if plan.text is not None:
            return plan.text, plan.unmasked
        found = await self._client.get(kinds.CONFIG_MAP, owner.namespace, naming.plan(owner.name))
        return found["data"]["plan.json"], found["data"].get("unmasked", "")

    async def _load_or_make(self, owner: Owner, spec: FederatedJobSpec) -> PlanReference | Problem:
        files = await self._load(owner)
        if files is None:
            files = await self._make(owner, spec)
            if not isinstance(files, Problem):
                await self._store(owner, spec, files)
        return files if isinstance(files, Problem) else _reference(files)

    async def _load(self, owner: Owner) -> Mapping[str, str] | Problem | None:
        """Return the files of the ConfigMap that stores the job's plan; None if it does not exist.

        Return a problem if a ConfigMap of that name belongs to something else.
        """
        name = naming.plan(owner.name)
        found = await self._client.find(kinds.CONFIG_MAP, owner.namespace, name)
        if found is None:
            return None
        if (found["metadata"].get("labels") or {}).get(naming.LABEL_UID) != owner.uid:
            return Problem(reasons.NAME_TAKEN, f'the ConfigMap "{name}" belongs to something else; delete or rename it')
        self._note(owner, found["metadata"]["uid"], found["data"]["plan.json"])
        return dict(found["data"])

    async def _store(self, owner: Owner, spec: FederatedJobSpec, files: Mapping[str, str]) -> None:
        manifest = child_manifest(kinds.CONFIG_MAP, owner, naming.plan(owner.name), immutable=True, data=dict(files))
        losses = write_losses(Plan.parse(files["plan.json"].encode()), spec.image)
        manifest["metadata"].setdefault("annotations", {})[naming.PRIVACY_LOSS] = losses
        stored = await self._client.apply(kinds.CONFIG_MAP, manifest, force=False)
        self._note(owner, stored["metadata"]["uid"], files["plan.json"])

    async def _restore(self, owner: Owner, spec: FederatedJobSpec, known: PlanReference) -> PlanReference:
        """Recreate the deleted ConfigMap of a plan, or mark the plan as lost if its exact bytes cannot be recovered."""
        text = await self._copy_in_site_jobs(owner, known.digest)
        if text is None:
            made = await self._make(owner, spec.model_copy(update={"sites": SiteSelection(names=known.sites)}))
            text = None if isinstance(made, Problem) else made["plan.json"]
        if text is None or _digest(text) != known.digest:
            message = (
                f'the ConfigMap "{naming.plan(owner.name)}" was deleted, and cannot be recreated because its inputs '
                "have changed"
            )
            return replace(known, lost=Problem(reasons.PLAN_LOST, message))
        await self._store(owner, spec, {"plan.json": text})
        return replace(known, text=text)

    async def _copy_in_site_jobs(self, owner: Owner, digest: str) -> str | None:
        selector = {"labelSelector": f"{naming.LABEL_UID}={owner.uid}"}
        for site_job in self._caches.site_jobs.of(owner.key):
            async for page, _ in self._client.pages(kinds.SITE_JOB, site_job.namespace, selector):
                for each in page:
                    if _digest(each["spec"]["plan"]) == digest:
                        return str(each["spec"]["plan"])
        return None

    async def _make(self, owner: Owner, spec: FederatedJobSpec) -> Mapping[str, str] | Problem:
        """Make a job's plan, and return the files for its ConfigMap, or the problem that prevents the plan."""
        weights = self._initial_weights(owner, spec)
        if isinstance(weights, Problem):
            return weights
        metadata = Metadata(name=owner.name, namespace=owner.namespace, uid=owner.uid)
        job = FederatedJob(api_version=API_VERSION, kind="FederatedJob", metadata=metadata, spec=spec)
        labels = {site.name: site.labels for site in self._caches.sites.values()}
        earlier = await self._earlier_model(owner, spec, weights)
        try:
            sites = selected_sites(job, labels)
            job = without_automatic_test(job, sites, earlier)
            given = given_fields(job.spec)
            heartbeats = self._heartbeats(training_sites(sites, spec.evaluation))
            skewed = [text for site, text in skewed_sites(self._caches).items() if site in heartbeats]
            if job.spec.model.auto and skewed:
                # Their statistics would shape a plan that they may never train.
                return Problem(reasons.VERSION_SKEW, ". ".join(skewed)[:2048])
            shared = shared_data(spec.data.dataset, heartbeats, described_sites(spec, sites))
            if job.spec.model.auto and (missing := shared.missing()):
                return missing
            machines = site_machines(spec, self._heartbeats(sites))
            with_gpu = sites_with_gpu(spec, heartbeats, {})
            # Every round would wait for a site that trains on CPUs.
            has_gpu = bool(with_gpu) and with_gpu.issuperset(heartbeats)
            versions = self._versions(sites, spec)
            ancestors = earlier.plan.lineage if earlier else ()
            of_all_sites = shared_data(spec.data.dataset, self._heartbeats(sites))
            statistics = of_all_sites.statistics
            sizes = with_earlier_splits(shared_sizes(statistics, of_all_sites.min_cases), earlier)
            job, choices = configured(
                job,
                statistics,
                has_gpu=has_gpu,
                versions=versions,
                earlier=earlier,
                sizes=sizes,
                machines=machines,
                silent=shared.silent,
            )
            job, of_data = with_data_of_sites(job, shared.statistics, heartbeats.keys() - shared.statistics.keys())
            choices += of_data
            trainers = _trainers(heartbeats, of_all_sites.min_cases)
            code = await self._code(owner, spec)
            capabilities = Capabilities.of_sites(versions)
            plan = resolve(job, labels, code, self._federation, weights, ancestors, trainers, capabilities)
            check_substitutes(given, plan, earlier)
            plan, of_devices = fit_steps(given, plan, statistics, machines, of_all_sites.min_cases, capabilities)
            choices = (*of_devices, *choices)
            numberings = {site: Numbering.of_statistics(each) for site, each in statistics.items()}
            mismatches = [] if spec.model.converts_numbers else list(compare_numberings(plan, numberings))
            plan = plan.model_copy(update={"numbering_clash": clash_for_client(plan, mismatches, capabilities)})
        except UnresolvableError as error:
            reason = reasons.STATISTICS_MISSING if isinstance(error, StatisticsMissingError) else reasons.SPEC_INVALID
            return Problem(reason, str(error)[:2048])
        lack = lack_of_findings(plan.training_sites, statistics, plan.data) if plan.rounds.count else ""
        if lack:
            return Problem(reasons.SPEC_INVALID, lack[:2048])
        small_gpus = explain_small_gpus(spec, plan, machines)
        # The step's memory is an estimate, so a job with its own settings only gets a warning.
        if small_gpus and spec.model.auto:
            return Problem(reasons.GPU_TOO_SMALL, small_gpus[:2048])
        # The operator enforces this deadline itself, so that it can still be changed.
        files = {"plan.json": plan.model_copy(update={"active_deadline_s": None}).canonical().decode()}
        if choices:
            files["choices.json"] = json.dumps([_shown(each) for each in choices[:MOST_CHOICES]], indent=1)
        files["unmasked"] = why_unmasked(job.spec, sites, trainers) or ""
        files |= _data_warnings(plan, shared)
        if duration := estimate(plan, statistics, machines, of_all_sites.min_cases):
            files["duration.json"] = json.dumps(duration)
        outlook = Outlook(plan, sizes, why_unsummed(job.spec, sites, trainers, capabilities))
        lasting = cautions(given, plan, earlier, shared.statistics.values(), has_run=True)
        warnings = cautions(given, plan, earlier, shared.statistics.values())
        files |= _forecasts(outlook, [each for each in warnings if each not in lasting])
        doubts = [small_gpus] if small_gpus else []
        doubts += [each.text for each in (*lasting, *mismatches)]
        doubts += [each.text for each in slow_site_warnings(plan, statistics, machines)]
        doubts += [each.warning.text for each in choices if each.warning]
        doubts += lost_network(choices)
        doubts += lowered_effort(spec, plan, with_gpu)
        if doubts:
            files["cautions.txt"] = ". ".join(doubts)[:2048]
        return files

    def _versions(self, sites: tuple[str, ...], spec: FederatedJobSpec) -> list[str]:
        """Return the versions that limit a job's plan, with empty text for a site that has never connected."""
        heartbeats = self._heartbeats(sites).values()
        if spec.model.auto:
            # Only an external site can be absent here. It may never come, so it must not limit the others.
            return [each.offer.version for each in heartbeats if each]
        return [each.offer.version if each else "" for each in heartbeats]

    def _heartbeats(self, sites: tuple[str, ...]) -> dict[str, Heartbeat | None]:
        """Return the last heartbeat of each site that is not revoked."""
        revoked = {site.name for site in self._caches.sites.values() if site.revoked}
        members = (site for site in sites if site not in revoked)
        return {site: self._caches.heartbeats.get((naming.site_namespace(site), naming.HEARTBEAT)) for site in members}

    def _initial_weights(self, owner: Owner, spec: FederatedJobSpec) -> str | Problem | None:
        """Return the SHA-256 of the weights that the job starts from; None for random ones."""
        source = spec.model.initial
        if source is None or source.job is None:
            return source.sha256 if source else None
        view = self._caches.jobs.get((owner.namespace, source.job))
        status = view.read()["status"] if view else {}
        if conditions.find_outcome(status.get("conditions") or ()) is None:
            how = "has not ended yet" if view else "does not exist in this namespace"
            return Problem(
                reasons.INITIAL_MODEL_MISSING, f'the job "{source.job}", whose model this one starts from, {how}'
            )
        digest = source.sha256 or (status.get("model") or {}).get("sha256")
        return digest or Problem(reasons.INITIAL_MODEL_MISSING, f'the job "{source.job}" ended without a model')

    async def _earlier_model(self, owner: Owner, spec: FederatedJobSpec, digest: str | None) -> EarlierModel | None:
        """Find the job whose final model has the initial weights: the named one, or one with their SHA-256.

        Returns:
            None if there is no such job in the namespace, or its plan is gone or unreadable.
        """
        if spec.model.initial is None:
            return None
        jobs = (view.read() for view in self._caches.jobs.values() if view.key[0] == owner.namespace)
        # The oldest job with these weights has trained them; later ones have only scored them, perhaps otherwise.
        oldest_first = sorted(jobs, key=lambda job: job["metadata"].get("creationTimestamp", ""))
        models = {job["metadata"]["name"]: job["status"].get("model") or {} for job in oldest_first}
        sources = [name for name, model in models.items() if model.get("sha256") == digest and name != owner.name]
        name = spec.model.initial.job or next(iter(sources), None)
        found = await self._client.find(kinds.CONFIG_MAP, owner.namespace, naming.plan(name)) if name else None
        if found is None:
            return None
        try:
            plan = Plan.parse((found.get("data") or {}).get("plan.json", "").encode())
        except ValidationError:
            return None
        if name not in sources:
            return EarlierModel(plan)
        # A site that missed this job may still have trained the model that it started from.
        in_ancestors = {site for ancestor in plan.ancestors for site in ancestor.sites}
        absent = frozenset(models[name].get("absentSites", ())) - in_ancestors
        return EarlierModel(plan, models[name].get("thresholds"), absent_sites=absent)

    async def _code(self, owner: Owner, spec: FederatedJobSpec) -> dict[str, str] | None:
        name = spec.model.config_map
        found = await self._client.find(kinds.CONFIG_MAP, owner.namespace, name) if name is not None else None
        if found is None:
            return None
        if binary := ", ".join(found.get("binaryData") or ()):
            message = f'the ConfigMap "{name}" holds files that are not text: {binary}; put them into an image'
            raise UnresolvableError(FieldError(("spec", "model"), message))
        return code_of(found.get("data") or {})


def _data_warnings(plan: Plan, shared: SharedData) -> dict[str, str]:
    """Return the ConfigMap's files with the warnings about the data that the plan leaves unsolved."""
    files = {}
    targets = list(plan.data.wanted_classes or ())
    channels = plan.data.modalities if plan.model.is_built_in else ()
    warnings = shared.summary(targets=targets, channels=channels)
    if warnings is not None:
        files["warnings.txt"] = warnings
    if records := shared.records(targets=targets, channels=channels):
        files["warnings.json"] = json.dumps(records)
    return files


def _forecasts(outlook: Outlook, further: Iterable[Finding]) -> dict[str, str]:
    """Return the ConfigMap's files with what the job's status shows only until it has a result."""
    files = {}
    if rows := outlook.rows():
        files["outlook.json"] = json.dumps(rows)
    if warnings := [*outlook.warnings(), *further]:
        files["forecasts.txt"] = ". ".join(each.text for each in warnings)[:2048]
    return files


def _digest(plan: str) -> str:
    return hashlib.sha256(plan.encode()).hexdigest()


def _reference(files: Mapping[str, str]) -> PlanReference:
    plan = Plan.parse(files["plan.json"].encode())
    choices = json.loads(files.get("choices.json", "[]"))
    records = json.loads(files.get("warnings.json", "[]"))
    duration = json.loads(files.get("duration.json", "null"))
    outlook = json.loads(files.get("outlook.json", "[]"))
    doubts = files.get("cautions.txt", "")
    forecasts = files.get("forecasts.txt", "")
    notes = PlanNotes(
        plan.rounds.count, choices, files.get("warnings.txt"), doubts, records, duration, outlook, forecasts
    )
    return PlanReference(
        plan.sites, plan.digest().hex(), files["plan.json"], notes=notes, unmasked=files.get("unmasked", "")
    )


def _trainers(heartbeats: Mapping[str, Heartbeat | None], min_cases: Mapping[str, int]) -> Trainers:
    """Return what a job's training sites have reported that decides about masking."""
    schedules = []
    for heartbeat in filter(None, heartbeats.values()):
        with suppress(ValidationError):  # the site has no schedule
            schedules.append(Schedule.model_validate_json(heartbeat.schedule, extra="ignore"))
    release_small_groups = all(min_cases.get(site, USUAL_MIN_CASES) <= 1 for site in heartbeats)
    return Trainers(tuple(schedules), release_small_groups=release_small_groups)


def _shown(choice: Choice) -> dict[str, str]:
    value = choice.value if isinstance(choice.value, str) else json.dumps(choice.value, ensure_ascii=False)
    return {"field": _shortened(choice.field), "value": _shortened(value), "reason": _shortened(choice.reason)}


def _shortened(text: str) -> str:
    return text if len(text) <= LONGEST_CHOICE else f"{text[: LONGEST_CHOICE - 1]}…"
