"""Connections to the running aggregators."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping

import grpc

from fedward_operator.kube.client import UnavailableError
from fedward_operator.kube.informer import Key
from fedward_protocol import rpc
from fedward_protocol.backoff import Backoff
from fedward_protocol.members import Members
from fedward_protocol.pki import Credentials, aggregator_name
from fedward_protocol.wire import federation_pb2 as pb
from fedward_protocol.wire.federation_pb2_grpc import FederationStub

_log = logging.getLogger(__name__)

_BACKOFF = Backoff(first=0.5, cap=10.0)
_CALL_TIMEOUT_S = 5.0
_ALL_ROUNDS_KNOWN = 1 << 31


class Aggregators:
    """Observes the aggregator of each running job, and dismisses revoked sites."""

    def __init__(
        self,
        credentials: Callable[[], Credentials],
        address: Callable[[Key], str],
        federation: str,
        changed: Callable[[Key], None],
    ) -> None:
        """Start without connections; `changed` is called with a job's key when its aggregator reports progress."""
        self._credentials, self._address, self._federation = credentials, address, federation
        self._changed = changed
        self._streams: dict[Key, tuple[tuple[str, int], asyncio.Task[None]]] = {}
        self._progress: dict[Key, tuple[tuple[str, int], pb.JobStatus]] = {}
        self._members: dict[Key, Mapping[str, int]] = {}

    def progress(self, key: Key, uid: str, attempt: int) -> pb.JobStatus | None:
        found = self._progress.get(key)
        return found[1] if found and found[0] == (uid, attempt) else None

    def observe(self, key: Key, uid: str, attempt: int) -> None:
        """Connect to the aggregator of this attempt, unless connected."""
        current = self._streams.get(key)
        if current is None or current[0] != (uid, attempt) or current[1].done():
            self.disconnect(key)
            self._streams[key] = (uid, attempt), asyncio.create_task(self._observe(key, uid, attempt))

    def has_members(self, key: Key, since: Mapping[str, int]) -> bool:
        """Return whether a job's aggregator has confirmed this list of member sites.

        `since` gives the Unix time at which each of these sites joined the federation.
        """
        return self._members.get(key) == since

    async def dismiss(self, key: Key, uid: str, sites: frozenset[str], members: Members | None = None) -> None:
        """Have the aggregator dismiss revoked sites, and refuse the certificates that `members` does not accept.

        Raises:
            UnavailableError: it did not answer.
        """
        request = pb.DismissRequest(job=pb.JobRef(uid=uid), sites=sorted(sites))
        if members is not None:
            request.members.CopyFrom(members.message())
        await self._send(key, request, "dismiss revoked sites")
        if members is not None:
            self._members[key] = members.since
        if sites:
            _log.info("revoked sites dismissed", extra={"job": "/".join(key), "sites": sorted(sites)})

    async def excuse(self, key: Key, uid: str, sites: frozenset[str], scheduled: frozenset[str]) -> None:
        """Send the sites that a quorum does not wait for and those with a schedule, unless the aggregator has them.

        Raises:
            UnavailableError: it did not answer.
        """
        _, progress = self._progress[key]
        if progress.state in rpc.FINAL_STATES:
            return
        if sites != set(progress.excused.sites) or not scheduled.issubset(progress.excused.scheduled):
            excused = pb.Excused(sites=sorted(sites), scheduled=sorted(scheduled))
            request = pb.DismissRequest(job=pb.JobRef(uid=uid), excused=excused)
            await self._send(key, request, "excuse sites")

    async def _send(self, key: Key, request: pb.DismissRequest, purpose: str) -> None:
        try:
            async with self._channel(key) as channel:
                await FederationStub(channel).Dismiss(request, timeout=_CALL_TIMEOUT_S)
        except grpc.aio.AioRpcError as error:
            raise UnavailableError(f"cannot {purpose}: {error.code().name}: {error.details()}") from error

    def disconnect(self, key: Key) -> None:
        self._members.pop(key, None)
        if key in self._streams:
            self._streams.pop(key)[1].cancel()

    def forget(self, key: Key) -> None:
        """Close a job's connections and drop its last report."""
        self.disconnect(key)
        self._progress.pop(key, None)

    def _channel(self, key: Key) -> grpc.aio.Channel:
        namespace, name = key
        override = ("grpc.ssl_target_name_override", aggregator_name(name, namespace, self._federation))
        credentials = rpc.channel_credentials(self._credentials())
        return grpc.aio.secure_channel(self._address(key), credentials, (*rpc.CHANNEL_OPTIONS, override))

    async def _observe(self, key: Key, uid: str, attempt: int) -> None:
        request = pb.ObserveRequest(job=pb.JobRef(uid=uid, attempt=attempt), from_round=_ALL_ROUNDS_KNOWN)
        failures = 0
        while True:
            try:
                async with self._channel(key) as channel:
                    async for observation in FederationStub(channel).Observe(request):
                        if observation.HasField("status"):
                            self._progress[key] = (uid, attempt), observation.status
                            self._changed(key)
                            if observation.status.state in rpc.FINAL_STATES:
                                break  # the aggregator exits once its end was read
                        failures = 0
            except grpc.aio.AioRpcError as error:
                if failures % 30 == 0:
                    extra = {"job": "/".join(key), "code": error.code().name, "details": error.details()}
                    _log.warning("cannot observe the aggregator", extra=extra)
            failures += 1
            await asyncio.sleep(_BACKOFF.after(failures))
