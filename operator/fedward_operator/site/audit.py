"""Send decisions about jobs, changes of the policy and releases of statistics, to the gateway for its audit log."""

from __future__ import annotations

import asyncio
import hashlib
import json
import logging
import uuid
import zlib
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, cast

import grpc
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from pydantic import JsonValue, TypeAdapter, ValidationError
from pydantic.alias_generators import to_camel

from fedward_operator import conditions, reasons
from fedward_operator.api.policy import SitePolicySpec
from fedward_operator.api.policy_status import SharedDataset
from fedward_operator.api.typed_dicts import ConditionDict
from fedward_operator.kube.client import ApiError, UnavailableError
from fedward_operator.site.cache import SiteSettings
from fedward_operator.site.job_tokens import budgets_of
from fedward_operator.site.membership import CERTIFICATE, RETRY_S, SecretStore, note_log_begun
from fedward_operator.site.views import PolicyView, SiteJobView
from fedward_protocol import rpc
from fedward_protocol.datasets.erasure import Cause, erased_record
from fedward_protocol.logs import LogThrottle
from fedward_protocol.pki import gateway_name
from fedward_protocol.plan import Plan, Study
from fedward_protocol.privacy.composition import planned_loss
from fedward_protocol.site_events import EventName, SiteEvent
from fedward_protocol.wire.federation_pb2_grpc import FederationStub

if TYPE_CHECKING:
    from fedward_protocol.wire.federation_pb2_grpc import FederationAsyncStub

Send = Callable[[SiteEvent], Awaitable[None]]

BACKLOG = "fedward-audit-backlog"
"""The Secret with the events that the gateway has not taken yet."""

_TIMEOUT_S = 10.0
_RESTATE_EVERY_S = 60.0
"""The interval at which the policy is sent to the gateway again, in case that was restored with an earlier one.

The gateway records the policy only if it has changed.
"""
_EVENTS = TypeAdapter(list[SiteEvent])
_LISTS = ("events", "studies", "ends")
_LIST_OF_EVENT = {"ended": "ends", "study_approved": "studies", "study_ended": "studies"}
"""Newer kinds of events have their own lists in the backlog, since an earlier release discards a list that has one."""

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class _Queued:
    """The latest audit events that were queued for one SiteJob: a person's decision, and a rejection by the policy."""

    uid: str
    decision: SiteEvent | None = None
    rejection: SiteEvent | None = None


class Backlog:
    """Stores the audit events that the gateway has not received yet in a Secret, so that a restart loses none."""

    def __init__(self, secrets: SecretStore) -> None:
        self._secrets = secrets
        self._stored: Sequence[SiteEvent] = ()

    async def load(self) -> Sequence[SiteEvent]:
        files = await self._secrets.read(BACKLOG)
        self._stored = ()
        for packed in filter(None, map(files.get, _LISTS)):
            try:
                self._stored = [*self._stored, *_EVENTS.validate_json(zlib.decompress(packed))]
            except (ValueError, zlib.error):
                _log.exception("the events that waited for the audit log cannot be read, and are lost")
        return self._stored

    async def store(self, events: Iterable[SiteEvent]) -> None:
        """Replace the audit events in the Secret by `events`, leaving out those about statistics.

        A failure to write the Secret is only logged, so that the events are still sent to the gateway.
        """
        kept = [each for each in events if each.event != "statistics"]  # those have not left, and are queued again
        if kept != list(self._stored):
            lists: dict[str, list[SiteEvent]] = {name: [] for name in _LISTS}
            for each in kept:
                lists[_LIST_OF_EVENT.get(each.event, "events")].append(each)
            files = {name: zlib.compress(_EVENTS.dump_json(listed)) for name, listed in lists.items()}
            try:
                await self._secrets.write(BACKLOG, files)
                self._stored = kept
            except (ApiError, UnavailableError) as error:
                _log.warning("a restart would lose events that wait for the audit log", extra={"error": str(error)})


class AuditTrail:
    """A queue of the site operator's audit events, which keeps each until the gateway has written it to the audit log.

    A decision about a job, such as an approval, takes effect at once, even while the gateway is down. A dataset's
    statistics are sent to the hub only after they are in the audit log.

    Args:
        send: sends an event to the gateway. None, for an operator without --audit-log, records nothing.
        now: the clock.
        backlog: stores the queue while the gateway does not take it.
    """

    def __init__(self, send: Send | None, now: Callable[[], datetime], backlog: Backlog | None = None) -> None:
        self._send = send
        self._backlog = backlog
        self._is_resumed = backlog is None
        self._queued_policies: SiteEvent | None = None
        self._now = now
        self._queue: dict[str, SiteEvent] = {}
        self._has_events = asyncio.Event()
        self._queued_for_jobs: dict[str, _Queued] = {}
        self._queued_studies: dict[str, SiteEvent] = {}
        self._last_seen: dict[str, SiteJobView] = {}
        self._has_seen_budget = False
        self._queued_retention: SiteEvent | None = None
        self._queued_statistics: dict[str, str] = {}
        self._recorded_statistics: dict[str, JsonValue] = {}

    def observe(self, name: str, job: SiteJobView | None) -> None:
        """Queue what has been decided about a SiteJob since it was last observed."""
        if job is not None and job.kept_from:
            self._observe_study(name, job)
            return
        self._observe_end(name, job)
        self._observe_study(name, job)
        if job is None:
            self._queued_for_jobs.pop(name, None)
            return
        before = self._queued_for_jobs.get(name)
        if before is None or before.uid != job.uid:
            before = _Queued(job.uid)
        admitted = conditions.find(job.status.get("conditions") or (), "Admitted") or {}
        now = _Queued(job.uid, _decision(job, admitted, before.decision), _rejection(job, admitted))
        for event, earlier in ((now.decision, before.decision), (now.rejection, before.rejection)):
            if event is not None and event != earlier:
                self._add(event)
        self._queued_for_jobs[name] = now

    def _observe_study(self, name: str, job: SiteJobView | None) -> None:
        """Queue that a person has approved a whole study on this job, or that this approval has ended."""
        before = self._queued_studies.pop(name, None)
        if job is not None and not job.deleting and (study := job.status.get("approvedStudy")):
            facts = {"by": study["user"], "at": study["time"], "study_digest": study["digest"], "until": study["until"]}
            approved = _event("study_approved", {**_about(job), **facts}, job.kept_from or job.uid)
            if approved not in (before, *self._queued_studies.values()):
                self._add(approved)
            self._queued_studies[name] = approved
        elif before is not None and before not in self._queued_studies.values():  # another SiteJob may keep it
            about = {key: value for key, value in before.facts.items() if key != "at"}
            is_over = str(about["until"]) < self._now().date().isoformat()
            self._add(_event("study_ended", about | _end_of_study(job, is_over=is_over), before.id))

    def _observe_end(self, name: str, job: SiteJobView | None) -> None:
        """Queue that a job has stopped or was deleted, so that the gateway frees any budget that it has reserved."""
        before = self._last_seen.pop(name, None)
        if before is not None and (job is None or job.uid != before.uid):
            self._add_end(before)
            before = None
        if job is not None:
            self._last_seen[name] = job
            if _has_stopped(job) and not (before and _has_stopped(before)):
                self._add_end(job)

    def _add_end(self, job: SiteJobView) -> None:
        try:
            plan = Plan.parse(job.spec["plan"].encode())
        except ValueError:
            return  # such a job was never admitted
        # Under privacy.budget, any job reserves the cost of its filters, also of those that the policy adds.
        if self._has_seen_budget or planned_loss(plan, job.spec["site"]):
            self._add(_event("ended", {"job_uid": job.spec["job"]["uid"], "attempt": job.spec["attempt"]}))

    def record_erasure(self, job: SiteJobView, cause: Cause, claim_uid: str) -> None:
        """Queue that the volume of a job's trainer was deleted."""
        self._add(_event("erased", _about(job) | {"cause": cause, "volume": True}, claim_uid))

    def record_erased_checks(self, dataset: str, cause: Cause, claim_uid: str) -> None:
        """Queue that the volume with a dataset's record of checked cases was deleted."""
        self._add(_event("erased", erased_record(dataset, cause), claim_uid))

    def record_policies(self, policies: Iterable[PolicyView], accepted: Iterable[str]) -> None:
        """Queue an audit event with the site's policies and the names of the NetworkPolicies that it has `accepted`.

        Nothing is queued if they are the same as in the last call.
        """
        facts = policy_facts(policies, accepted)
        if self._queued_policies is None or facts != self._queued_policies.facts:
            self._queued_policies = _event("policy", facts, str(uuid.uuid4()))
            self._add(self._queued_policies)

    def observe_policy(self, policy: SitePolicySpec | None) -> None:
        """Queue the policy's `retentionDays` for the gateway, which enforces it, if the value has changed."""
        if policy is None:
            return
        self._has_seen_budget |= any(policy.for_dataset(each.name).privacy.budget for each in policy.datasets)
        facts: dict[str, JsonValue] = {"days": policy.retention_days}
        before = self._queued_retention
        if before is None or before.facts != facts:
            self._queued_retention = _event("retention", facts, before.id if before else "")
            self._add(self._queued_retention)

    def released(
        self, shared: Mapping[str, SharedDataset], renewals: Mapping[str, str] | None = None
    ) -> dict[str, SharedDataset]:
        """Return the datasets' statistics in the form in which the hub may receive them now.

        A dataset's statistics are returned only once they are in the audit log. Until then they are queued for the
        log, and only the dataset's name is returned. The hub receives the same statistics with every heartbeat, so
        they are logged when they change, and once a day. `renewals` has the codes with which the hospital has renewed
        statistics early.
        """
        if self._send is None:
            return dict(shared)
        released = {}
        for name, dataset in shared.items():
            released[name] = SharedDataset(name=name)
            if dataset == released[name]:
                continue
            content = dataset.model_dump(mode="json", by_alias=True, exclude_none=True, exclude={"name"})
            facts: dict[str, JsonValue] = {"dataset": name, "shared": content}
            if renewals and name in renewals:
                facts["renewed_with"] = renewals[name]
            event = _event("statistics", facts, self._now().date().isoformat())
            if self._queued_statistics.get(name) != event.id:
                self._queued_statistics[name] = event.id
                self._add(event)
            if self._recorded_statistics.get(name) == content:
                released[name] = dataset
        return released

    async def flush(self) -> None:
        """Send the queued events in their order; one that fails stays queued."""
        if self._backlog is not None and not self._is_resumed:
            stored = {each.id: each for each in await self._backlog.load()}
            # The stored events come first, and know whether a refusal has withdrawn an approval.
            self._queue = stored | {name: each for name, each in self._queue.items() if name not in stored}
            self._is_resumed = True
        try:
            while self._queue:
                event = next(iter(self._queue.values()))
                if self._send is not None:
                    await self._send(event)
                del self._queue[event.id]
                if event.event == "statistics":
                    self._recorded_statistics[str(event.facts["dataset"])] = event.facts["shared"]
        finally:
            if self._backlog is not None:
                await self._backlog.store(self._queue.values())

    async def run(self) -> None:
        throttle = LogThrottle()
        self._has_events.set()  # the backlog may have some
        while True:
            try:
                await asyncio.wait_for(self._has_events.wait(), _RESTATE_EVERY_S)
            except TimeoutError:
                for event in filter(None, (self._queued_policies, self._queued_retention)):
                    self._add(event)
            self._has_events.clear()
            try:
                await self.flush()
                throttle.reset()
            except (grpc.aio.AioRpcError, ApiError, UnavailableError) as error:
                cause = error.details() if isinstance(error, grpc.aio.AioRpcError) else str(error)
                if throttle.should_log(type(error).__name__):
                    _log.warning("the gateway does not take events for the audit log yet", extra={"error": cause})
                await asyncio.sleep(RETRY_S)
                self._has_events.set()

    def _add(self, event: SiteEvent) -> None:
        self._queue.setdefault(event.id, event)  # a resumed withdrawal has the id of the refusal that is seen later
        self._has_events.set()


def gateway_sender(address: str, secrets: SecretStore, key: Ed25519PrivateKey, settings: SiteSettings) -> Send:
    """Return a function that signs an event and has the gateway at `address` write it."""
    name = gateway_name(settings.site, settings.federation)
    options = (*rpc.CHANNEL_OPTIONS, ("grpc.ssl_target_name_override", name), ("grpc.enable_http_proxy", 0))
    is_log_noted = False

    async def send(event: SiteEvent) -> None:
        nonlocal is_log_noted
        trusted = (await secrets.read(CERTIFICATE)).get("ca.crt")
        if not trusted:
            raise UnavailableError("the site has not joined yet")
        async with grpc.aio.secure_channel(address, rpc.channel_credentials(trusted), options) as channel:
            stub: FederationAsyncStub = FederationStub(channel)
            await stub.Record(event.sign(key), timeout=_TIMEOUT_S)
        if not is_log_noted:
            await note_log_begun(secrets)
            is_log_noted = True

    return send


def _has_stopped(job: SiteJobView) -> bool:
    """Return whether a job has ended, or is rejected or suspended. The hub also suspends the parts of a failed job."""
    is_current = job.status.get("attempt") == job.spec["attempt"]
    found = (job.status.get("conditions") or ()) if is_current else ()
    is_rejected = (conditions.find(found, "Admitted") or {}).get("status") == "False"
    return bool(job.deleting or job.spec.get("suspend") or is_rejected or conditions.find_outcome(found))


def _decision(job: SiteJobView, admitted: ConditionDict, before: SiteEvent | None) -> SiteEvent | None:
    """Return the audit event for a person's latest decision about a job, such as approving or declining it.

    `admitted` is the job's condition Admitted. `before` is the previous such event, which is returned if there is no
    newer one.
    """
    was_approved = before is not None and before.event == "approved"
    if admitted.get("reason") == reasons.DECLINED:
        if not job.decliner and job.was_declined and before is None:
            return _event("declined", _about(job) | {"by": None, "reason": "before the site was restored"}, job.uid)
        if not job.decliner:
            return before  # the status is outdated
        facts = _about(job) | {"by": job.decliner, "reason": job.decline_reason}
        # An approval and its withdrawal may lie on either side of a restart, so the id is that of a refusal.
        refusal = _event("declined", facts, job.uid, admitted["lastTransitionTime"])
        if before is not None and before.id == refusal.id:
            return before
        return refusal.model_copy(update={"event": "withdrawn"}) if was_approved else refusal
    if approval := job.status.get("approval"):
        facts = {"by": approval["user"], "at": approval["time"], "digest": job.status.get("approvalDigest")}
        if cover := job.status.get("coveredBy"):
            facts |= {"covered_by": cover["job"], "study_digest": cover["digest"]}
        return _event("approved", _about(job) | facts, job.uid)
    if before is not None and "covered_by" in before.facts:
        return _event("withdrawn", _about(job) | {"by": None, "reason": "no study covers the job any more"}, before.id)
    # Somebody has removed annotations; only the API server's own audit log knows who.
    if before is not None and was_approved:
        return _event("withdrawn", _about(job) | {"by": None}, before.id)
    if before is not None and before.facts.get("by"):
        return _event("decline_lifted", _about(job) | {"by": None}, before.id)
    return before


def _end_of_study(job: SiteJobView | None, *, is_over: bool) -> dict[str, JsonValue]:
    """Return who ended the approval of a study that was given on this job, and why."""
    if job is None or job.deleting:
        return {"by": None, "reason": "the approved job was deleted"}
    if job.decliner:
        return {"by": job.decliner, "reason": job.decline_reason}
    return {"by": None, "reason": "its last day is over" if is_over else "it was removed, or no longer fits the job"}


def _rejection(job: SiteJobView, admitted: ConditionDict) -> SiteEvent | None:
    """Return the audit event that the site's policy has rejected a job; None if it has not, or the job has ended."""
    has_ended = conditions.find_outcome(job.status.get("conditions") or ()) is not None
    if admitted.get("status") != "False" or admitted["reason"] == reasons.DECLINED or has_ended:
        return None
    facts = _about(job) | {"reason": admitted["reason"], "message": admitted.get("message", "")}
    return _event("rejected", facts, job.uid, admitted["lastTransitionTime"])


def _about(job: SiteJobView) -> dict[str, JsonValue]:
    """Return the fields that identify a job in the audit log, named as in the gateway's own records."""
    source = job.spec["job"]
    return {
        "job": f"{source['namespace']}/{source['name']}",
        "job_uid": source["uid"],
        "dataset": job.spec["dataset"],
        "plan": job.spec["planDigest"],
        "study": dict(_statement(job.spec["plan"])),
    }


def _statement(plan: str) -> Iterator[tuple[str, str]]:
    """Yield the name and text of each field of a plan's `study`, even if this release cannot run the plan."""
    try:
        study = json.loads(plan).get("study") or {}
        texts = {name: study.get(name) for name in map(to_camel, Study.model_fields)}
    except (ValueError, AttributeError, RecursionError):
        return
    yield from ((name, text[:1000]) for name, text in texts.items() if isinstance(text, str))


def _event(name: EventName, facts: dict[str, JsonValue], *occasion: str) -> SiteEvent:
    text = json.dumps([name, facts, occasion], sort_keys=True)
    return SiteEvent(id=hashlib.sha256(text.encode()).hexdigest(), event=name, facts=facts)


def policy_facts(policies: Iterable[PolicyView], accepted: Iterable[str]) -> dict[str, JsonValue]:
    """Return the facts of the event `policy`. The gateway shows the spent ε by their `budgets`."""
    documents: list[JsonValue] = []
    budgets: dict[str, JsonValue] = {}
    for policy in sorted(policies, key=lambda each: each.name):
        spec = cast(JsonValue, policy.spec)
        documents.append({"name": policy.name, "uid": policy.uid, "generation": policy.generation, "spec": spec})
        try:
            rules = SitePolicySpec.model_validate(spec)
        except ValidationError:
            continue  # it admits no job, and its status names the fault
        for dataset in rules.datasets:
            in_force = budgets_of(rules.for_dataset(dataset.name), dataset.name)
            budgets[dataset.name] = in_force.model_dump(mode="json", exclude_defaults=True)
    return {"policies": documents, "accepted_network_policies": [*sorted(accepted)], "budgets": budgets}
