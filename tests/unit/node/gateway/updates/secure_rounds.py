"""Simulate rounds of secure aggregation at five sites."""

import asyncio
import json
import struct
from dataclasses import replace
from datetime import UTC, datetime

import numpy as np
from tests.unit.node.factories import DAY, FEDERATION, SITE, make_plan

from fedward_node.gateway.updates import offers
from fedward_node.gateway.updates.masking import Masking
from fedward_node.gateway.updates.sum_records import SumRecords
from fedward_protocol.files import digest_file
from fedward_protocol.pki import Authority, Certificate, Identity
from fedward_protocol.plan import DifferentialPrivacy, FedAvg, Model, Optimizer, Rounds, SharedNoise, Training
from fedward_protocol.secure_aggregation import FULL, UpdateVector, exponents
from fedward_protocol.secure_sum.total import Total, shares_for
from fedward_protocol.tensors import TensorFile, write_tensors
from fedward_protocol.wire import federation_pb2 as pb

Step = pb.SumStep
SITES = ("central", "east", SITE, "north", "south")
SAMPLES = dict(zip(SITES, (77, 3, 20, 11, 900), strict=True))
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


def write_model(path, size):
    """Write a model whose tensors are in another order than those of its updates."""
    specs = {"w": {"shape": [size], "data_offsets": [0, 4 * size]}}
    specs["b"] = {"shape": [3, 2], "data_offsets": [4 * size, 4 * size + 24]}
    header = json.dumps({name: {"dtype": "F32", **spec} for name, spec in specs.items()}).encode()
    values = np.linspace(-2, 2, size, dtype="f4").tobytes() + bytes(24)
    path.write_bytes(struct.pack("<Q", len(header)) + header + values)


class LeftError(Exception):
    """A site has left a sum. The arguments are the site and the step."""


class Round:
    """A round of five sites, with a hub that sends whatever a test sets.

    Attributes:
        changes: By site, tensors that replace those of its usual update.
        training: By site, fields that replace those of its usual `Training`.
        other_terms: By site, fields that replace those of the terms that the other sites get.
        posts: What the sites have posted for the last sum, by step.
    """

    def __init__(self, folder, authority=None, plan=PLAN, size=2003):
        folder.mkdir(exist_ok=True)
        self.folder = folder
        self.authority = authority or Authority.create(FEDERATION, datetime.now(UTC))
        self.plan = plan
        self.size = size
        self.round = 1
        self.model = folder / "model.safetensors"
        write_model(self.model, size)
        self.ranges = None
        self.compaction = FULL
        self.model_norm = 0
        self.changes = {}
        self.training = {}
        self.other_terms = {}
        self.sites = {}
        self.updates = {}
        self.posts = {}
        self.roster = pb.Roster()
        self.id = b"0"

    def update_of(self, site):
        values = np.random.default_rng(SITES.index(site))
        usual = {"w": values.normal(0, 0.1, self.size).astype("f4"), "b": values.normal(0, 0.1, (3, 2)).astype("f4")}
        return usual | self.changes.get(site, {})

    def train(self, *sites):
        """Give each site a gateway that has just started, and that holds the site's update."""
        header = pb.UpdateHeader(round=self.round, model_digest=digest_file(self.model).digest)
        for site in sites or SITES:
            path = self.folder / f"{site}.safetensors"
            path.unlink(missing_ok=True)
            self.updates[site] = self.update_of(site)
            digest = write_tensors(path, self.updates[site]).digest
            training = replace(offers.Training(SAMPLES[site], shares_weight=True), **self.training.get(site, {}))
            layout = TensorFile(self.model).layout
            offer = offers.Offer.measure(self.plan, header, layout, TensorFile(path), digest, training)
            credentials = self.authority.issue(Identity(FEDERATION, "site", site), [], datetime.now(UTC), DAY)
            certificate = Certificate.parse(credentials)
            self.sites[site] = Masking(offer, SumRecords(self.folder / site), lambda own=certificate: own)

    def terms(self, site=None):
        fields = {
            "round": self.round,
            "model_digest": digest_file(self.model).digest,
            "exponents": self.ranges or exponents(TensorFile(self.model), self.plan),
            "compaction": self.compaction.message(),
            "model_norm": self.model_norm,
            "roster": self.roster,
        }
        return pb.RoundTerms(**fields | self.other_terms.get(site, {}))

    def step(self, site, step):
        message = pb.SumStep(id=self.id, step=step)
        if step in (Step.READY, Step.KEYS):
            message.terms.CopyFrom(self.terms(site))
        elif step == Step.SHARES:
            message.posts.update(self.posts[Step.KEYS])
        elif step == Step.MASK:
            message.posts.update(shares_for(site, self.posts[Step.SHARES]))
        return message

    async def ask(self, site, step):
        if site not in self.sites:
            self.train(site)
        post = self.sites[site].answer(self.step(site, step))
        if asyncio.iscoroutine(post):
            post = await post
        if post.is_out:
            raise LeftError(site, step)
        return post

    async def ask_all(self, step, sites=None):
        self.posts[step] = {site: (await self.ask(site, step)).data for site in sites or self.roster.members}

    async def ready(self, site=SITE):
        return (await self.ask(site, Step.READY)).ready

    def name(self, members=SITES, abstaining=()):
        """Name the members of a new sum."""
        self.id = str(int(self.id) + 1).encode()
        self.roster = pb.Roster(members=members, abstaining=abstaining)

    async def agree(self, members=SITES, abstaining=(), until=Step.MASK):
        """Run a new sum from the sites' reports up to a step."""
        for site in members:
            await self.ready(site)
        self.name(members, abstaining)
        for step in range(Step.KEYS, until + 1):
            await self.ask_all(step)

    def masked(self, site):
        gateway = self.sites[site]
        return np.frombuffer(b"".join(gateway.masked(gateway.sum)), np.uint8)

    async def open(self, revealing=None):
        """Open the sum, and return the weighted mean of each tensor. `weight` is then the sum of the weights."""
        vectors = {site: self.masked(site) for site in self.roster.members}
        await self.ask_all(Step.REVEAL, revealing)
        total = Total(vectors, self.posts[Step.REVEAL], self.plan.rounds.quorum)
        layout = TensorFile(self.model).layout
        vector = UpdateVector(self.plan, layout, self.round, self.terms().exponents, self.compaction)
        self.weight = vector.total_weight(total)
        return {spec.name: vector.mean(total, self.weight, spec.name, 0, spec.size) for spec in layout.specs}

    async def mean(self, members=SITES, abstaining=()):
        await self.agree(members, abstaining)
        return await self.open()

    def plain_mean(self, name, sites=SITES):
        updates = [self.updates[site][name].ravel() for site in sites]
        return np.average(updates, axis=0, weights=[SAMPLES[site] for site in sites])


async def leaving(steps):
    """Return the site that leaves a sum during these steps, and the step; None if all sites stay."""
    try:
        await steps
    except LeftError as error:
        return error.args
    return None


class Connected:
    """The real gateway of `site` as a member of a `Round`. It answers over the wire."""

    def __init__(self, site, round_):
        self.site = site
        self.hub = site.hub
        self.round = round_
        self.sum = None
        self._calls = []
        site.plan = round_.plan
        round_.sites[SITE] = self
        self.hub.models[digest_file(round_.model).digest] = round_.model.read_bytes()

    async def attend(self, attempt=1):
        """Connect a trainer, and return the hello that the hub receives."""
        self.attempt = attempt
        self.job = pb.JobRef(uid=self.site.plan.job.uid, attempt=attempt)
        self.stream = await self.site.connect(self.site.hello(job=self.job), attempt=attempt)
        self._calls.append(self.stream)
        return await self.hub.receive("hello")

    def submit(self, **fields):
        """Begin to submit the site's update as a trainer does, and return the task that ends with the reply."""
        self.path = self.round.folder / f"submitted-{len(self._calls)}"
        self.round.updates[SITE] = self.round.update_of(SITE)
        written = write_tensors(self.path, self.round.updates[SITE])
        self.header = pb.UpdateHeader(
            job=self.job,
            site=SITE,
            round=self.round.round,
            digest=written.digest,
            nbytes=written.nbytes,
            model_digest=digest_file(self.round.model).digest,
            samples=SAMPLES[SITE],
            report=pb.UpdateReport(train_loss=10 / 27, steps=27),
        )
        self.header.MergeFrom(pb.UpdateHeader(**fields))
        self._calls.append(asyncio.create_task(self.site.submit(self, self.header, attempt=self.attempt)))
        return self._calls[-1]

    async def disconnect(self):
        for call in self._calls:
            call.cancel()
        await asyncio.gather(*(call for call in self._calls if isinstance(call, asyncio.Task)), return_exceptions=True)

    async def answer(self, step):
        self.hub.send(pb.HubMessage(sum=step))
        if step.step != Step.MASK:
            return await self.hub.receive("sum")
        self.sum = step.id
        await self.hub.until(lambda: step.id in self.hub.complete)
        return pb.SumPost()

    def masked(self, sum_id):
        return [self.hub.stored[sum_id]]
