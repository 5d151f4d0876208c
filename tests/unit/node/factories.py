"""A fake hub, a hospital with its gateway, and updates; all servers listen on 127.0.0.1."""

from __future__ import annotations

import asyncio
import hashlib
from collections import defaultdict
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import partial

import grpc
import numpy as np
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from tests.unit.channels import secure_channel
from tests.unit.protocol.updates import encode_update

from fedward_node.gateway.calls.service import Gateway
from fedward_node.gateway.metrics import Metrics
from fedward_node.sending import file_chunks, send_update, submitter
from fedward_operator.site.audit import policy_facts
from fedward_operator.site.views import PolicyView
from fedward_protocol import job_token, rpc
from fedward_protocol.pki import CertificateFolder, Identity, aggregator_name, gateway_name
from fedward_protocol.plan import Data, Evaluation, JobIdentity, Model, Network, Plan, Privacy, Rounds, Transport
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.releases import SOFTWARE
from fedward_protocol.rpc import Server
from fedward_protocol.site_events import SiteEvent
from fedward_protocol.tensors import Layout
from fedward_protocol.wire import federation_pb2 as pb
from fedward_protocol.wire.federation_pb2_grpc import (
    FederationServicer,
    FederationStub,
    add_FederationServicer_to_server,
)

MIB = 1 << 20


class Hub(FederationServicer):
    """An aggregator that records and accepts all messages; tests configure its failures."""

    def __init__(self, credentials):
        self.credentials = credentials
        self.port = 0
        self.models = {}
        self.received = asyncio.Queue()
        self.certificates = []
        self.headers = []
        self.stored = {}
        self.complete = {}
        self.offsets = []
        self.fetches = []
        self.requests = []
        self.fetch_fails_after = None
        self.fails_after = None
        self.refusal = None
        self.receipts_lost = 0
        self.failures_lost = 0
        self.instruction = None
        self.attached = asyncio.Event()
        self.heartbeat_s = 0.05
        self._streams = []
        self._changed = asyncio.Event()
        self._locks = defaultdict(asyncio.Lock)
        self._server = None

    async def start(self):
        self._server = grpc.aio.server(options=rpc.SERVER_OPTIONS)
        add_FederationServicer_to_server(self, self._server)
        self._tls = rpc.server_credentials(lambda: self.credentials, require_client=True)
        self.port = self._server.add_secure_port(f"127.0.0.1:{self.port}", self._tls)
        await self._server.start()

    async def stop(self):
        await self._server.stop(None)

    def send(self, message):
        """Send a message to all connected sites."""
        for stream in self._streams:
            stream.put_nowait(message)

    async def receive(self, kind):
        """Return the next message of a kind from the site."""
        while True:
            message = await self.received.get()
            if message.WhichOneof("body") == kind:
                return getattr(message, kind)

    async def until(self, condition):
        """Wait until the condition is true; it is checked whenever the hub receives something."""
        while not condition():
            self._changed.clear()
            await self._changed.wait()

    async def Attend(self, messages, context):  # noqa: N802 - the wire's name
        self.certificates += context.auth_context()["x509_pem_cert"]
        outgoing = asyncio.Queue()
        receiving = asyncio.create_task(self._receive_all(messages, outgoing))
        try:
            outgoing.put_nowait(
                pb.HubMessage(welcome=pb.Welcome(version=1, attempt=1, heartbeat_seconds=self.heartbeat_s))
            )
            if self.instruction is not None:
                outgoing.put_nowait(self.instruction)
            self._streams.append(outgoing)
            self.attached.set()
            while (message := await outgoing.get()) is not None:
                if message == "died":
                    await context.abort(grpc.StatusCode.UNAVAILABLE, message)
                yield message
        finally:
            receiving.cancel()
            self._streams.remove(outgoing)
            self._changed.set()

    async def _receive_all(self, messages, outgoing):
        async for message in messages:
            if self.failures_lost and message.HasField("failure"):
                self.failures_lost -= 1
                outgoing.put_nowait("died")
            self.received.put_nowait(message)
        outgoing.put_nowait(None)

    async def FetchModel(self, request, context):  # noqa: N802
        self.fetches.append(request.offset)
        self.requests.append(request)
        self._changed.set()
        if request.digest not in self.models:
            await rpc.abort(context, RefusedError(Reason.MODEL_UNKNOWN))
        model = self.models[request.digest]
        for count, start in enumerate(range(request.offset, len(model), MIB)):
            if count == self.fetch_fails_after:
                self.fetch_fails_after = None
                await context.abort(grpc.StatusCode.UNAVAILABLE, "died")
            yield pb.Chunk(offset=start, data=model[start : start + MIB])

    async def SubmitUpdate(self, parts, context):  # noqa: N802
        header = (await anext(parts)).header
        self.headers.append(header)
        self._changed.set()
        if self.refusal is not None:
            yield pb.UpdateReply(refusal=pb.Refusal(reason=self.refusal.value, message="by the test"))
            return
        async with self._locks[header.digest]:
            async for reply in self._take(header, parts, context):
                yield reply

    async def _take(self, header, parts, context):
        bytes_so_far = self.stored.setdefault(header.digest, bytearray())
        if header.digest not in self.complete:
            self.offsets.append(len(bytes_so_far))
            yield pb.UpdateReply(resume_from=len(bytes_so_far))
            count = 0
            digest = header.digest
            async for part in parts:
                digest = part.chunk.digest or digest  # that of a masked update comes last
                assert part.chunk.offset == len(bytes_so_far)
                bytes_so_far += part.chunk.data
                count += 1
                if count == self.fails_after:
                    self.fails_after = None
                    await context.abort(grpc.StatusCode.UNAVAILABLE, "died")
            assert hashlib.sha256(bytes_so_far).digest() == digest
            self.complete[header.digest] = header
            self._changed.set()
        if self.receipts_lost:
            self.receipts_lost -= 1
            self._changed.set()
            await context.abort(grpc.StatusCode.UNAVAILABLE, "died before the receipt")
        yield pb.UpdateReply(
            receipt=pb.Receipt(job=header.job, site=header.site, round=header.round, digest=header.digest)
        )

    async def Observe(self, request, context):  # noqa: N802
        await context.abort(grpc.StatusCode.UNIMPLEMENTED)
        yield


FEDERATION = "north.example"
SITE = "mercy"
DAY = timedelta(days=1)


@dataclass
class Audit:
    """An audit log in memory that can fail."""

    records: list = field(default_factory=list)
    is_broken: bool = False

    def append(self, event, facts):
        if self.is_broken:
            raise OSError(5, "the disk is broken")
        self.records.append((event, dict(facts)))

    def of(self, event):
        return [facts for kind, facts in self.records if kind == event]


@dataclass
class Site:
    """A hospital: its gateway, and its trainers' tokens."""

    folder: object
    authority: object
    hub: Hub
    operator: Ed25519PrivateKey
    audit: Audit
    plan: Plan
    required_filters: tuple = ()
    budget: object = None
    port: int = 0
    exports: tuple = ()
    metrics: Metrics | None = None
    server: object = None
    channels: list = field(default_factory=list)
    name: str = SITE

    async def start(self):
        self.certify()
        self.metrics = Metrics(self.name)
        certificates = CertificateFolder(self.folder / "tls")
        self.gateway = Gateway(
            self.folder / "gateway", self.audit.append, certificates, self.operator.public_key(), self.metrics
        )
        self.server = Server(self.gateway.handler(), certificates, f"127.0.0.1:{self.port}", require_client=False)
        self.port = self.server.port
        await self.server.start()

    def certify(self, lifetime=DAY):
        """Write a new certificate to the gateway's folder, and return it."""
        identity = Identity(FEDERATION, "site", self.name)
        issued = self.authority.issue(identity, [gateway_name(self.name, FEDERATION)], datetime.now(UTC), lifetime)
        issued.write(self.folder / "tls")
        return issued

    async def stop(self):
        await self.server.stop(None)

    async def restart(self):
        await self.stop()
        await self.start()

    async def record_policy(self, *datasets, **privacy):
        """Send the gateway a policy with these datasets and privacy settings, as the site's operator does."""
        offered = [{"volume": {"hostPath": {"path": "/data"}}} | each for each in datasets or [{"name": "brats"}]]
        view = PolicyView(self.name, "uid", 1, {"datasets": offered, "privacy": privacy}, {})
        await self.stub().Record(
            SiteEvent(id="0" * 64, event="policy", facts=policy_facts([view], [])).sign(self.operator)
        )

    async def submit(self, update, header=None, compression="none", **token):
        """Send an update as a trainer does; return the gateway's response."""
        call = submitter(self.channel())(metadata=self.metadata(**token))
        try:
            return await send_update(call, header or update.header, partial(file_chunks, update.path, compression))
        finally:
            call.cancel()

    async def close(self):
        for channel in self.channels:
            await channel.close()
        await self.stop()

    def token(self, **changes):
        now = datetime.now(UTC)
        facts = {
            "token_id": "token-1",
            "federation": FEDERATION,
            "job": self.plan.job,
            "attempt": 1,
            "site": self.name,
            "dataset": "brats",
            "plan_digest": self.plan.digest().hex(),
            "aggregator": f"127.0.0.1:{self.hub.port}",
            "aggregator_name": aggregator_name(self.plan.job.name, self.plan.job.namespace, FEDERATION),
            "required_filters": self.required_filters,
            "budget": self.budget,
            "exports": self.exports,
            "not_before": now - DAY,
            "expires": now + DAY,
        }
        return job_token.JobToken(**{**facts, **changes})

    def sample(self, name, **labels):
        """Return a metric of the site's job; None if there is none."""
        return self.value(name, job_namespace=self.plan.job.namespace, job_name=self.plan.job.name, **labels)

    def value(self, name, **labels):
        """Return a metric; None if there is none."""
        return self.metrics.registry.get_sample_value(f"fedward_{name}", {"site": self.name, **labels})

    def envelope(self, **changes):
        return job_token.sign(self.token(**changes), self.operator)

    def channel(self):
        options = (*rpc.CHANNEL_OPTIONS, ("grpc.ssl_target_name_override", gateway_name(self.name, FEDERATION)))
        credentials = rpc.channel_credentials(self.authority.ca_pem)
        channel = secure_channel(f"127.0.0.1:{self.port}", credentials, options=options)
        self.channels.append(channel)
        return channel

    def stub(self):
        return FederationStub(self.channel())

    def metadata(self, **changes):
        return ((job_token.METADATA_KEY, self.envelope(**changes)),)

    def hello(self, **changes):
        facts = {
            "job": pb.JobRef(uid=self.plan.job.uid, attempt=1),
            "site": self.name,
            "versions": pb.VersionRange(lowest=1, highest=1),
            "software": SOFTWARE,
            "training_cases": 20,
            "validation_cases": 5,
            "plan": self.plan.canonical(),
        }
        return pb.SiteMessage(hello=pb.Hello(**{**facts, **changes}))

    async def connect(self, hello=None, **token):
        """Open a trainer's stream, so that the gateway receives the plan, and return it."""
        call = self.stub().Attend(metadata=self.metadata(**token))
        await call.write(hello or self.hello())
        assert (await call.read()).WhichOneof("body") == "welcome"
        return call


async def refusal_of(call):
    """Return why a call is refused."""
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await call
    return rpc.from_rpc_error(caught.value).reason


class Update:
    """An update on disk, with the header that announces it."""

    def __init__(self, folder, model_path, model_digest, seed, round_number=1, encoding="fp32", uid="uid-00000001"):
        layout = Layout.read(model_path)
        self.path = folder / f"update-{seed}-{round_number}.safetensors"
        generator = np.random.default_rng(seed)

        class Noise:
            def read(self, name, start, stop):
                return generator.standard_normal(stop - start, dtype=np.float32)

        written = encode_update(self.path, Noise(), layout, encoding)
        self.header = pb.UpdateHeader(
            job=pb.JobRef(uid=uid, attempt=1),
            site=SITE,
            round=round_number,
            digest=written.digest,
            nbytes=written.nbytes,
            model_digest=model_digest,
            samples=20,
            report=pb.UpdateReport(metrics={"dice": pb.MeanMetric(sum=3.5, count=5)}, train_loss=0.5, steps=40),
        )


def make_plan(filters=(), **transport):
    return Plan(
        federation=FEDERATION,
        job=JobIdentity(name="brain", namespace="research", uid="uid-00000001"),
        sites=(SITE, "other"),
        model=Model(network=Network()),
        data=Data(dataset="brats"),
        rounds=Rounds(count=3, quorum=1, deadline_s=60, grace_s=0),
        privacy=Privacy(filters=filters),
        evaluation=Evaluation(metric="dice"),
        transport=Transport(**transport),
    )
