"""The aggregator's gRPC methods by which a job's progress is watched and sites are removed from the job."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from functools import partial
from itertools import chain

from fedward_protocol.members import Members
from fedward_protocol.pki import Identity
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.rpc import peer_identity
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events
from fedward_server.calls import Context, hub_identity, refusing
from fedward_server.connections import wait_for_change
from fedward_server.job import Job
from fedward_server.messages import (
    History,
    check_caller,
    job_status,
    round_of,
)
from fedward_server.state import JobState

PROGRESS_S = 0.5
"""How often observers see a site's progress within a stage."""
_FEW_SITES = 8
_PAUSE_FOR_EACH_SITE_S = 0.004
"""The seconds to pause between two status messages, per site. Without it, a large job would spend its time on them."""


class Supervision:
    """Serves the gRPC calls `Observe`, which streams the job's progress, and `Dismiss`, which removes sites from it.

    Attributes:
        end_observed: set once the hub has read the job's end.
    """

    def __init__(self, job: Job) -> None:
        self._job = job
        self.end_observed = asyncio.Event()

    async def observe(self, request: pb.ObserveRequest, context: Context) -> AsyncIterator[pb.Observation]:
        """Send the job's history and status, and whatever changes, until the observer leaves."""
        job = self._job
        async with refusing(job, "Observe", "", context):
            peer = peer_identity(context)
            check_caller(peer, hub_identity(job), Identity(job.plan.federation, "observer", job.plan.job.uid))
            self._check_uid(request.job)
        history, read, sent = History(), 0, b""
        try:
            with job.changes.subscribe() as changed:
                while True:
                    changed.clear()
                    state = job.state  # before the history, so that the job's end is sent after all of it
                    async for last, page in job.journal.pages(read):
                        read = last
                        for entry in chain.from_iterable(map(history.add, page)):
                            if round_of(entry) >= request.from_round:
                                yield entry
                    status = job_status(state, job.connections, 0.0)
                    if (content := status.SerializeToString(deterministic=True)) != sent:
                        sent = content
                        status.updated_at = job.clock.now()
                        yield pb.Observation(status=status)
                    if len(state.sites) > _FEW_SITES:
                        await asyncio.sleep(_PAUSE_FOR_EACH_SITE_S * len(state.sites))
                    await wait_for_change(job.clock, changed, job.clock.now() + PROGRESS_S)
        finally:
            if peer == hub_identity(job) and job.state.is_over:
                self.end_observed.set()
            job.changes.notify()

    async def dismiss(self, request: pb.DismissRequest, context: Context) -> pb.DismissReply:
        """Remove the requested sites from the job, and record which sites are members, and which are excused.

        The whole request is refused if a site to remove is not in the plan.
        """
        job = self._job
        async with refusing(job, "Dismiss", "", context):
            check_caller(peer_identity(context), hub_identity(job))
            self._check_uid(request.job)
            if strangers := set(request.sites) - set(job.plan.sites):
                raise RefusedError(Reason.SITE_NOT_IN_PLAN, min(strangers)[:63])
            for site in request.sites:
                await job.record(partial(_dismissed, site))
            if request.HasField("members"):
                await job.record(partial(members_changed, Members.read(request.members)))
            if request.HasField("excused"):
                job.connections.excused = frozenset(request.excused.sites)
                job.connections.scheduled |= frozenset(request.excused.scheduled)
                job.changes.notify()
        return pb.DismissReply()

    def _check_uid(self, job: pb.JobRef) -> None:
        if job.uid != self._job.plan.job.uid:
            raise RefusedError(Reason.JOB_UNKNOWN, job.uid[:64])


def members_changed(members: Members, state: JobState, now: float) -> events.MembersChanged | None:
    """Return the journal event that records which of the job's sites are members of the federation.

    The result is None if the job's state has the same members already, and none of them is marked as dismissed.
    """
    is_known = state.members is not None and state.members.since == members.since
    if is_known and not state.dismissed_sites & members.since.keys():
        return None
    return events.MembersChanged(at=now, members=members)


def _dismissed(site: str, state: JobState, now: float) -> events.SiteDismissed | None:
    return None if state.sites[site].is_dismissed else events.SiteDismissed(at=now, site=site)
