"""The rules of a site's gateway in secure aggregation, and a site that follows them at the aggregator's bench."""

import asyncio
import hashlib
from datetime import UTC, datetime

import numpy as np
from tests.unit.server.aggregator_bench import DAY, FEDERATION, SiteClient

from fedward_node.gateway.updates.masking import Masking
from fedward_node.gateway.updates.offers import Offer, Training, check_terms
from fedward_node.gateway.updates.sum_records import SumRecords
from fedward_protocol.pki import Certificate, Identity
from fedward_protocol.tensors import Layout
from fedward_protocol.wire import federation_pb2 as pb

Step = pb.SumStep


class Arrays(dict):
    """An update in memory."""

    def read(self, name, start, stop):
        return np.array(self[name], "f4").ravel()[start:stop]


class Gateway:
    """Holds one update at a time, and has its record of sums in `folder`."""

    def __init__(self, plan, authority, name, folder):
        self.plan = plan
        self.name = name
        issued = authority.issue(Identity(FEDERATION, "site", name), [], datetime.now(UTC), DAY)
        self.certificate = Certificate.parse(issued)
        self.records = SumRecords(folder)
        self.masking = None

    def hold(self, train, layout, tensors, samples, *, has_no_findings=False):
        header = pb.UpdateHeader(round=train.round, model_digest=train.model.digest)
        digest = hashlib.sha256(b"".join(tensors[name].tobytes() for name in sorted(tensors))).digest()
        training = Training(samples, steps=1, shares_weight=True, has_no_findings=has_no_findings)
        offer = Offer.measure(self.plan, header, layout, Arrays(tensors), digest, training)
        self.masking = Masking(offer, self.records, lambda: self.certificate)

    def can_answer(self, step):
        return step.step != Step.READY or (self.masking is not None and self.masking.is_for(step.terms))

    def answer(self, step):
        check_terms(self.plan, step.terms, has_required_filters=False)
        if self.masking is None:
            return pb.SumPost(id=step.id, step=step.step, is_out=True)
        return self.masking.answer(step)

    def masked(self, attempt=1):
        """Return the header and the bytes of the update, masked for the sum that the site has joined."""
        offer = self.masking.offer
        data = b"".join(self.masking.masked(self.masking.sum))
        header = pb.UpdateHeader(
            job=pb.JobRef(uid=self.plan.job.uid, attempt=attempt),
            site=self.name,
            round=offer.round,
            model_digest=offer.model_digest,
            digest=self.masking.sum.id,
            nbytes=len(data),
        )
        return header, data


class Site(SiteClient):
    """A site that answers the steps of secure aggregation by itself. The test trains and uploads for it."""

    def __init__(self, bench, name, gateway=None):
        super().__init__(bench, name)
        self.gateway = gateway or Gateway(bench.plan, bench.authority, name, bench.folder / name)
        self.instructions = asyncio.Queue()
        self._uploads = asyncio.Queue()
        self._held = asyncio.Event()

    async def __aenter__(self):
        await self.attend(cases=0, attempt=self.bench.job.state.attempt)
        self._following = asyncio.create_task(self._follow())
        return self

    async def __aexit__(self, *_):
        self._following.cancel()
        await self.channel.close()

    async def _follow(self):
        while isinstance(message := await self.stream.read(), pb.HubMessage):
            if message.HasField("sum"):
                await self._answer(message.sum)
            elif not message.HasField("heartbeat"):
                self.instructions.put_nowait(message)

    async def _answer(self, step):
        while not self.gateway.can_answer(step):
            self._held.clear()
            await self._held.wait()
        post = self.gateway.answer(step)
        if step.step == Step.MASK and not post.is_out:
            self._uploads.put_nowait(self.gateway.masked(self.bench.job.state.attempt))
        else:
            await self.stream.write(pb.SiteMessage(sum=post))

    async def instruction(self, kind):
        while (message := await self.instructions.get()).WhichOneof("body") != kind:
            pass
        return getattr(message, kind)

    async def train(self, value, samples):
        """Answer the next instruction to train with an update that changes every weight by `value`."""
        train = await self.instruction("train")
        layout = Layout.read(self.bench.folder / "initial.safetensors")
        self.gateway.hold(train, layout, {spec.name: np.full(spec.size, value, "f4") for spec in layout.specs}, samples)
        self._held.set()

    async def masked(self):
        """Return the update's header and bytes, once the aggregator asks for them."""
        return await self._uploads.get()

    async def upload(self):
        header, data = await self.masked()
        return await self.submit(header, data, digest=hashlib.sha256(data).digest())
