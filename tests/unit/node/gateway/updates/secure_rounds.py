"""Simulate rounds of secure aggregation at five sites."""

import json
import struct
from datetime import UTC, datetime
from functools import partial
from types import SimpleNamespace

import numpy as np
from tests.unit.node.factories import DAY, FEDERATION, SITE, make_plan
from tests.unit.protocol.updates import encode_update

from fedward_node.gateway.updates.masking import Masking
from fedward_protocol.pki import Certificate, Identity
from fedward_protocol.plan import DifferentialPrivacy, FedAvg, Model, Optimizer, Rounds, SharedNoise, Training
from fedward_protocol.secure_aggregation import FULL, exponents
from fedward_protocol.tensors import TensorFile, write_tensors
from fedward_protocol.wire import federation_pb2 as pb
from fedward_server import events, state
from fedward_server.unmasking import UnmaskedMean

Step = pb.MaskingStep
SITES = ("central", "east", SITE, "north", "south")
SAMPLES = dict(zip(SITES, (77, 3, 20, 11, 900), strict=True))
JOB = pb.JobRef(uid="uid-00000001", attempt=1)
MODEL = b"m" * 32
PLAN = make_plan().model_copy(
    update={
        "sites": SITES,
        "aggregation": FedAvg(secure=True),
        "rounds": Rounds(count=1, quorum=3, deadline_s=60, grace_s=0),
    }
)
MULTIPLIER, BOUND, CAP, SIZE = 6.0, 0.5, 100, 200_003
SHARED = PLAN.model_copy(
    update={
        "model": Model(task="classification"),
        "rounds": Rounds(count=1, quorum=4, deadline_s=60, grace_s=0),
        "training": Training(
            weight_cap=CAP,
            optimizer=Optimizer(lr=1),
            differential_privacy=DifferentialPrivacy(noise_multiplier=MULTIPLIER, shared_noise=SharedNoise()),
        ),
    }
)


def write_model(path):
    """Write a model whose tensors are in another order than those of its updates."""
    specs = {"w": {"shape": [200_003], "data_offsets": [0, 800_012]}, "b": {"shape": [3, 2]}}
    specs["b"]["data_offsets"] = [800_012, 800_036]
    header = json.dumps({name: {"dtype": "F32", **spec} for name, spec in specs.items()}).encode()
    path.parent.mkdir(exist_ok=True)
    values = np.linspace(-2, 2, 200_003, dtype="f4").tobytes() + bytes(24)
    path.write_bytes(struct.pack("<Q", len(header)) + header + values)


def update_of(site):
    """Return a site's update, the same each time."""
    values = np.random.default_rng(SITES.index(site))
    return {"w": values.normal(0, 0.1, 200_003).astype("f4"), "b": values.normal(0, 0.1, (3, 2)).astype("f4")}


class Round:
    """A round of five sites, and its hub; `posts` has what the sites' gateways posted, by step."""

    def __init__(self, folder, authority):
        self.plan, self.folder, self.authority, self.posts, self.ranges = PLAN, folder, authority, {}, {}
        self.attempt = self.round = 1
        self.encoding, self.repeat = Step.ADAPTIVE, 0
        self.weights, self.reports = {}, {}
        self.aliases = {}
        self.compaction, self.compactions = FULL, {}
        self.changes = None
        self.standings = {}
        self.sites = {site: Masking(folder / site, self.certify(site, self.authority)) for site in SITES}
        self.model = folder / "model.safetensors"
        write_model(self.model)

    def certify(self, site, authority):
        credentials = authority.issue(Identity(FEDERATION, "site", site), [], datetime.now(UTC), DAY)
        return lambda: Certificate.parse(credentials)

    def token(self, site):
        return SimpleNamespace(site=site, attempt=self.attempt, job=self.plan.job)

    async def ask(self, site, step, posts=()):
        ranges = self.ranges.get(site, exponents(TensorFile(self.model), self.plan)) if step == Step.MASK else ()
        message = pb.MaskingStep(round=self.round, step=step, posts=dict(posts), exponents=ranges, repeat=self.repeat)
        if step == Step.MASK:
            message.encoding = self.encoding
            if compaction := self.compactions.get(site, self.compaction):
                message.compaction.CopyFrom(compaction.message())
        message.aliases.extend(self.aliases.get(site, ()))
        return (await self.sites[site].answer(self.token(site), self.plan, message, self.standings.get(site))).data

    async def ask_all(self, step, sites, posts=()):
        self.posts[step] = {site: await self.ask(site, step, posts) for site in sites}
        return self.posts[step]

    async def agree(self, sites=SITES):
        """Run the steps before the updates."""
        keys = await self.ask_all(Step.ADVERTISE_KEYS, sites)
        shares = await self.ask_all(Step.SHARE_KEYS, sites, keys)
        await self.ask_all(Step.MASK, sites, shares)

    def update_of(self, site):
        return update_of(site)

    def submit(self, site, model=MODEL):
        """Return the site's update, and its masked file with the masked number of cases."""
        path, update = self.folder / f"{site}.safetensors", self.update_of(site)
        write_tensors(path, update)
        header = pb.UpdateHeader(job=JOB, round=self.round, samples=SAMPLES[site], model_digest=model)
        header.masking.repeat = self.repeat
        plain = TensorFile(path)
        masked = self.sites[site].mask(self.token(site), self.plan, header, plain, plain.layout)
        encode_update(path, masked, plain.layout, "fp32")
        self.weights[site], self.reports[site] = masked.weight, masked.report
        return update, path, masked.samples

    async def unmask(self, submitted):
        digests = dict.fromkeys(submitted, b"d" * 32)
        signatures = await self.ask_all(Step.CHECK_CONSISTENCY, submitted, digests)
        await self.ask_all(Step.UNMASK, submitted, signatures)

    def unmasked(self, submitted):
        rules = events.MASKING_RULES if self.encoding == Step.ADAPTIVE else events.MaskingRules.OWN_SHARES
        is_compact = self.changes is not None
        masking = state.Masking(0.0, rules=rules, repeat=self.repeat, changes=self.changes, tries_compaction=is_compact)
        for step, posts in self.posts.items():
            for site, data in posts.items():
                masking = masking.add(events.MaskingPosted(at=0.0, site=site, step=step, data=data))
        update = partial(SimpleNamespace, attempt=self.attempt, round=self.round)
        reports = {site: report and report.message() for site, report in self.reports.items()}
        arrived = [
            (update(site=site, masked_samples=samples, masked_weight=self.weights[site], masking=reports[site]), path)
            for site, (_, path, samples) in submitted.items()
        ]
        return UnmaskedMean(self.plan, masking, arrived, TensorFile(self.model), MODEL)

    def mean(self, submitted):
        mean = self.unmasked(submitted)
        return {"w": mean.read("w", 0, 200_003), "b": mean.read("b", 0, 6).reshape(3, 2)}

    async def sum(self, sites):
        """Run the whole round, and return the sum of the sites' updates."""
        await self.agree(sites)
        submitted = {site: self.submit(site) for site in sites}
        await self.unmask(submitted)
        return self.mean(submitted)["w"] * sum(map(SAMPLES.get, sites))


class Connected:
    """The gateway of a connected trainer, which answers over the wire."""

    def __init__(self, hub):
        self.hub = hub

    async def answer(self, _token, _plan, step, _standing):
        self.hub.send(pb.HubMessage(masking=step))
        return await self.hub.receive("masking")
