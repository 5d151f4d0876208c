"""An aggregator in this process with a manual clock, and gRPC clients for its sites."""

import asyncio
import errno
import hashlib
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import UTC, datetime, timedelta

import grpc
import numpy as np
from tests.unit.channels import secure_channel
from tests.unit.protocol.updates import encode_update

from fedward_protocol import rpc
from fedward_protocol.pki import Authority, CertificateFolder, Identity, aggregator_name
from fedward_protocol.plan import Data, JobIdentity, Model, Network, Plan, Rounds
from fedward_protocol.rpc import Server
from fedward_protocol.tensors import TensorFile, write_tensors
from fedward_protocol.wire import federation_pb2 as pb
from fedward_protocol.wire.federation_pb2_grpc import FederationStub
from fedward_server import events
from fedward_server.connections import Connections
from fedward_server.job import Job
from fedward_server.journal import Journal
from fedward_server.metrics import Metrics
from fedward_server.models import Models
from fedward_server.service import Aggregator
from fedward_server.transitions import replay
from fedward_server.uploads import Disk, Uploads

FEDERATION = "north.example"
UID = "0123456789"
SITES = ("east", "north", "south")
NAME = aggregator_name("job", "research", FEDERATION)
DAY = timedelta(days=1)
PLAN = Plan(
    federation=FEDERATION,
    job=JobIdentity(name="job", namespace="research", uid=UID),
    sites=SITES,
    model=Model(network=Network()),
    data=Data(dataset="brats"),
    rounds=Rounds(count=2, quorum=2, deadline_s=100, grace_s=10),
)
REF = pb.JobRef(uid=UID, attempt=1)


class Timer:
    def __init__(self, alarms, when, callback):
        self.alarms, self.when, self.callback = alarms, when, callback

    def cancel(self):
        if self in self.alarms:
            self.alarms.remove(self)


class ManualClock:
    """A clock that only moves in `advance`, which calls the timers that are due."""

    def __init__(self):
        self.time = 1_000.0
        self._alarms = []

    def now(self):
        return self.time

    def call_at(self, when, callback):
        alarm = Timer(self._alarms, when, callback)
        self._alarms.append(alarm)
        return alarm

    async def advance(self, seconds):
        self.time += seconds
        for alarm in [alarm for alarm in self._alarms if alarm.when <= self.time]:
            alarm.cancel()
            alarm.callback()


class FullDisk(Disk):
    """A disk that takes `room` bytes, though its file system reports more free space."""

    def __init__(self, room):
        self.room = room

    def write(self, fd, data, offset):
        if offset + len(data) > self.room:
            raise OSError(errno.ENOSPC, "No space left on device")
        super().write(fd, data, offset)


class ObservableConnections(Connections):
    """Connections that notify a test of received heartbeats."""

    def __init__(self, sites, now):
        super().__init__(sites, now)
        self.received = asyncio.Condition()
        self._tasks = set()

    def seen(self, site, now):
        super().seen(site, now)
        task = asyncio.create_task(self._notify())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _notify(self):
        async with self.received:
            self.received.notify_all()


class Bench:
    """An aggregator in this process, and channels to it with a certificate for any identity."""

    def __init__(self, folder, clock, **changes):
        self.folder, self.clock = folder, clock
        self.plan = PLAN.model_copy(update=changes)
        self.now = datetime.now(UTC)
        self.authority = Authority.create(FEDERATION, self.now)
        self.disk = Disk()
        self.server = None

    @asynccontextmanager
    async def running(self, attempt=1):
        async with Journal(self.folder / "journal.db") as journal:
            metrics = Metrics(self.plan)
            state = replay(self.plan, await journal.open(), metrics.take)
            uploads = Uploads(self.folder / "spool", self.disk)
            self.job = job = Job(state, journal, Models(self.folder / "models"), uploads, self.clock, metrics)
            metrics.watch_job(job)
            job.connections = ObservableConnections(self.plan.sites, self.clock.now())
            if attempt > state.attempt:
                started = lambda _, now: events.AttemptStarted(at=now, attempt=attempt, plan=self.plan.digest())  # noqa: E731
                await job.record(started)
            self.certify()
            certificates = CertificateFolder(self.folder / "tls-aggregator")
            self.service = Aggregator(job)
            self.server = Server(self.service.handler(), certificates, "127.0.0.1:0", require_client=True)
            self.port = self.server.port
            await self.server.start()
            running = asyncio.create_task(job.run(self.folder / "initial.safetensors"))
            try:
                yield self
            finally:
                running.cancel()
                await asyncio.gather(running, return_exceptions=True)
                await self.server.stop(None)

    def certify(self):
        """Put a new certificate into the aggregator's folder."""
        issued = self.authority.issue(Identity(FEDERATION, "job", UID), [NAME], datetime.now(UTC), DAY)
        issued.write(self.folder / "tls-aggregator")

    async def until(self, condition):
        with self.job.changes.subscribe() as changed:
            while not condition(self.job.state):
                await changed.wait()
                changed.clear()

    def sample(self, name, **labels):
        """Read a sample of /metrics by its name without the prefix; None where there is none."""
        labels |= {"job_namespace": self.plan.job.namespace, "job_name": self.plan.job.name}
        return self.job.metrics.registry.get_sample_value(f"fedward_aggregator_{name}", labels)

    def channel(self, identity, options=rpc.CHANNEL_OPTIONS):
        credentials = self.authority.issue(identity, [], self.now, DAY)
        trust = rpc.channel_credentials(credentials)
        options = (*options, ("grpc.ssl_target_name_override", NAME))
        return secure_channel(f"127.0.0.1:{self.port}", trust, options=options)


class SiteClient:
    """A site's gRPC client, which sends whatever a test passes."""

    def __init__(self, bench, name="north"):
        self.name, self.bench = name, bench
        self.channel = bench.channel(Identity(FEDERATION, "site", name))
        self.stub = FederationStub(self.channel)

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        await self.channel.close()

    async def attend(self, cases=4, attempt=1, versions=(1, 1), **fields):
        self.stream = self.stub.Attend()
        hello = pb.Hello(
            job=pb.JobRef(uid=UID, attempt=attempt),
            site=self.name,
            versions=pb.VersionRange(lowest=versions[0], highest=versions[1]),
            training_cases=cases,
            **fields,
        )
        await self.stream.write(pb.SiteMessage(hello=hello))
        return await self.stream.read()

    async def receive(self, kind):
        while True:
            message = await self.stream.read()
            if message.WhichOneof("body") == kind:
                return getattr(message, kind)

    async def heartbeat(self, message=None):
        connections, now = self.bench.job.connections, self.bench.clock.now()
        await self.stream.write(message or pb.SiteMessage(heartbeat=pb.Heartbeat()))
        async with connections.received:
            await connections.received.wait_for(lambda: connections.of(self.name).seen_at == now)

    async def fetch(self, ref):
        request = pb.FetchModelRequest(job=REF, digest=ref.digest)
        return b"".join([chunk.data async for chunk in self.stub.FetchModel(request)])

    def header(self, train, data, **changes):
        facts = {
            "job": REF,
            "site": self.name,
            "round": train.round,
            "digest": hashlib.sha256(data).digest(),
            "nbytes": len(data),
            "model_digest": train.model.digest,
            "samples": 4,
        }
        return pb.UpdateHeader(**(facts | changes))

    async def submit(self, header, data, stop_after=None, digest=None):
        """Send an update; return its receipt or refusal, or the offset when `stop_after` bytes were sent.

        A masked update ends with its `digest`.
        """
        call = self.stub.SubmitUpdate()
        await call.write(pb.UpdatePart(header=header))
        reply = await call.read()
        if reply.WhichOneof("body") != "resume_from":
            return reply
        offset = reply.resume_from
        end = len(data) if stop_after is None else stop_after
        for start in range(offset, end, 1 << 20):
            chunk = pb.Chunk(offset=start, data=data[start : min(end, start + (1 << 20))])
            await call.write(pb.UpdatePart(chunk=chunk))
        if digest is not None:
            await call.write(pb.UpdatePart(chunk=pb.Chunk(offset=end, digest=digest)))
        await call.done_writing()
        final = await call.read()
        return offset if final is grpc.aio.EOF else final


@asynccontextmanager
async def attending(bench, cases=4):
    """Connect all sites of the job."""
    async with AsyncExitStack() as stack:
        sites = [await stack.enter_async_context(SiteClient(bench, name)) for name in SITES]
        for site in sites:
            assert (await site.attend(cases)).WhichOneof("body") == "welcome"
        yield sites


def update(folder, value=0.5, **tensors):
    plain, encoded = folder / "plain.safetensors", folder / "encoded.safetensors"
    write_tensors(plain, tensors or {"w": np.full((700, 700), value, "f4"), "b": np.full(3, value, "f4")})
    source = TensorFile(plain)
    encode_update(encoded, source, source.layout, "fp32")
    return encoded.read_bytes()


def update_arrived(site="north", metrics=None, **changes):
    """Return the event of a site's update in the first round; `changes` also replace fields of its report."""
    report = {"train_loss": 0.5, "fetch_seconds": 1, "evaluate_seconds": 2, "train_seconds": 30, "steps": 7}
    report = events.Report(metrics=metrics or {}, **{name: changes.pop(name, value) for name, value in report.items()})
    facts = {"at": 1.0, "attempt": 1, "round": 1, "digest": bytes(32), "nbytes": 10, "samples": 40, "submit_seconds": 4}
    return events.UpdateArrived(site=site, report=report, **({"release": None} | facts | changes))
