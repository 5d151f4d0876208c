"""A site for the aggregator's bench that takes part in secure aggregation."""

import asyncio
from functools import partial
from types import SimpleNamespace

from tests.unit.protocol.updates import encode_update
from tests.unit.server.aggregator_bench import DAY, FEDERATION, REF, SiteClient, update

from fedward_node.gateway.updates.filters import filter_update
from fedward_node.gateway.updates.masking import Masking
from fedward_protocol.encodings.updates import write_update
from fedward_protocol.pki import Certificate, Identity
from fedward_protocol.tensors import Layout, TensorFile, write_tensors
from fedward_protocol.wire import federation_pb2 as pb


class Site(SiteClient):
    """A site whose gateway answers the steps of secure aggregation."""

    def __init__(self, bench, name):
        super().__init__(bench, name)
        credentials = bench.authority.issue(Identity(FEDERATION, "site", name), [], bench.now, DAY)
        self.masking = Masking(bench.folder / name, lambda: Certificate.parse(credentials))
        self.token = SimpleNamespace(site=name, attempt=1, job=bench.plan.job)
        self.instructions = asyncio.Queue()

    async def __aenter__(self):
        await self.attend(cases=0)
        self.answering = asyncio.create_task(self.answer())
        return self

    async def __aexit__(self, *_):
        self.answering.cancel()
        await self.channel.close()

    async def answer(self):
        while isinstance(message := await self.stream.read(), pb.HubMessage):
            if message.HasField("masking"):
                post = await self.masking.answer(self.token, self.bench.plan, message.masking)
                await self.stream.write(pb.SiteMessage(masking=post))
            elif not message.HasField("heartbeat"):
                self.instructions.put_nowait(message)

    async def instruction(self, kind):
        while (message := await self.instructions.get()).WhichOneof("body") != kind:
            pass
        return getattr(message, kind)

    async def masked(self, value, samples, **tensors):
        """Return an update's header and bytes, as the gateway sends them."""
        train = await self.instruction("train")
        await self.masking.wait(self.token, train.round)
        path = self.bench.folder / f"{self.name}.safetensors"
        path.write_bytes(update(self.bench.folder, value, **tensors))
        plain = TensorFile(path)
        masked = self.masking.mask(self.token, self.bench.plan, self._own_header(train, samples), plain, plain.layout)
        encode_update(path, masked, plain.layout, "fp32")
        data = path.read_bytes()
        report = masked.report and masked.report.message()
        return self.header(train, data, samples=0, masked_samples=masked.samples, masking=report), data

    def _own_header(self, train, samples):
        header = pb.UpdateHeader(job=REF, round=train.round, samples=samples, model_digest=train.model.digest)
        header.masking.repeat = self.masking.repeat(self.token, train.round)
        return header

    async def submit_masked(self, value, samples):
        return await self.submit(*await self.masked(value, samples))

    async def submit_filtered(self, train, tensors, *, samples=100):
        """Pass an update through the gateway's filters and masks, submit it, and return its bytes."""
        await self.masking.wait(self.token, train.round)
        plain, raw, out = (self.bench.folder / f"{self.name}.{ending}" for ending in ("plain", "raw", "out"))
        write_tensors(plain, tensors)
        source = TensorFile(plain)
        layout = Layout.read(self.bench.folder / "initial.safetensors")
        with raw.open("wb") as file:
            write_update(file, source, source.layout, "fp32", packs=True)
        mask = partial(self.masking.mask, self.token, self.bench.plan, self._own_header(train, samples))
        release = filter_update(raw, layout, (), "fp32", out, bytes(32), mask)
        data = out.read_bytes()
        report = release.masking and release.masking.message()
        await self.submit(
            self.header(train, data, samples=0, masked_samples=release.masked_samples, masking=report), data
        )
        return len(data)
