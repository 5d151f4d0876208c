"""A job whose tests are summed: the real aggregator, real gateways, and trainers that answer with given scores.

The gateways reach the aggregator through a relay, in which a test reads, holds back or changes their messages.
"""

import asyncio
import math
import shutil
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import replace
from datetime import UTC, datetime

import grpc
import numpy as np
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from tests.unit.node.factories import DAY, FEDERATION, Audit, Hub, Site
from tests.unit.node.scoring import trainers_evaluation
from tests.unit.server.aggregator_bench import NAME, PLAN, UID, Bench, ManualClock

import fedward
from fedward_node.trainer.evaluations import gain_summaries
from fedward_protocol import rpc
from fedward_protocol.datasets.cohort import Cohort, Member, key_id, pseudonym
from fedward_protocol.pki import Authority, Identity
from fedward_protocol.plan import Data, Evaluation, FedAvg, Model, Network, Rounds, Target
from fedward_protocol.tensors import write_tensors
from fedward_protocol.wire import federation_pb2 as pb
from fedward_protocol.wire.federation_pb2_grpc import FederationStub
from fedward_server import events
from fedward_server.journal import Journal
from fedward_server.messages import History

Step = pb.SumStep
STEPS = (Step.READY, Step.KEYS, Step.SHARES, Step.MASK, Step.REVEAL, Step.RELEASE)
SITES = ("east", "north", "south", "west")
CLASSES = ("keratosis", "melanoma", "naevus")
MIN_CASES = 5
TRAINING, VALIDATION = 30, 6
"""Each hospital's numbers of patients outside the test."""
DEADLINE_S = 5
"""Shorter than the silence after which the aggregator closes a session."""
KEY = b"k" * 32

CLASSIFIER = PLAN.model_copy(
    update={
        "sites": SITES,
        "model": Model(task="classification", network=Network()),
        "data": Data(dataset="brats", test_fraction=0.2, targets=(Target(name="diagnosis", classes=CLASSES),)),
        "rounds": Rounds(count=0, quorum=3, deadline_s=DEADLINE_S, grace_s=0),
        "aggregation": FedAvg(secure=True),
        "evaluation": Evaluation(metric="auc"),
        "sends_counts_and_sizes": True,
        "sums_tests": True,
    }
)
SEGMENTATION = CLASSIFIER.model_copy(
    update={
        "model": Model(task="segmentation", network=Network()),
        "data": Data(dataset="brats", test_fraction=0.2, regions={"tumour": ("tumour",)}),
        "evaluation": Evaluation(metric="dice"),
    }
)


def skin_test(seed, by_class=(7, 2, 11), first=0):
    """Return a classifier's scores of so many patients of each class, who are numbered from `first` on."""
    labels = np.repeat(range(len(CLASSES)), by_class)
    odds = np.exp(np.random.default_rng(seed).normal(1.5 * np.eye(len(CLASSES))[labels], 1.5))
    names = [f"patient-{first + number}" for number in range(len(labels))]
    probabilities = odds / odds.sum(axis=1, keepdims=True)
    return fedward.classification(probabilities, labels, cases=names, patients=names, classes=CLASSES)


def tumour_test(seed, ill=6, marked=1, unmarked=2):
    """Return a segmentation's scores of patients with a tumour, and of healthy ones whom the model marks or not."""
    dice = [*np.random.default_rng(seed).uniform(0.4, 0.95, ill), *[0.0] * marked, *[math.nan] * unmarked]
    names = [f"patient-{number}" for number in range(len(dice))]
    single = fedward.per_case({"dice": dice, "dice_tumour": dice}, cases=names, patients=names).single
    drawn = [True] * ill + [False] * (marked + unmarked)
    sizes = [900.0] * ill + [20.0] * marked + [0.0] * unmarked
    return fedward.Scores(replace(single, drawn={"tumour": drawn}, sizes={"tumour": sizes}))


def step_of(message):
    """Return the step that a site's message answers."""
    return Step.RELEASE if message.evaluation.test else message.sum.step


class Hospital(Site):
    """A gateway under `minCases`, its trainer, and its line to the aggregator.

    Attributes:
        scores: Those of the final model's test.
        alone: Those of the model that the hospital has trained alone.
        limits: Its policy's limits on evaluations.
        has_tested: While this is clear, the trainer is still testing.
        sent: All messages that have left the gateway.
        change_step: Is called with each step before the gateway receives it.
        change_post: Is called with each post before the aggregator receives it.
    """

    def __init__(self, federation, name, scores):
        folder = federation.folder / name
        folder.mkdir()
        operator = Ed25519PrivateKey.generate()
        super().__init__(folder, federation.authority, federation.relay, operator, Audit(), federation.plan, name=name)
        self.scores = scores
        self.alone = None
        self.limits = None
        self.has_tested = asyncio.Event()
        self.has_tested.set()
        self.sent = []
        self.change_step = self.change_post = lambda message: None
        self.paused_step = None
        self.is_paused = asyncio.Event()
        self.is_resumed = asyncio.Event()
        self.incoming = None
        self.training = None
        self._left = []

    def token(self, **changes):
        return super().token(**{"min_cases": MIN_CASES, "evaluation": self.limits, "keep_models": 0} | changes)

    async def attend(self):
        """Begin a session of the trainer. The task `training` ends with the reason why the session has ended."""
        await self.leave()
        await self._keep_cohort()
        job = pb.JobRef(uid=self.plan.job.uid, attempt=1)
        hello = self.hello(job=job, training_cases=TRAINING, validation_cases=VALIDATION, patients=self._counts())
        self._call = await self.connect(hello)
        self.training = asyncio.create_task(self._follow(self._call))

    async def leave(self):
        if self.training is not None:
            self.training.cancel()
            await asyncio.gather(self.training, return_exceptions=True)
            self._call.cancel()

    async def opt_out(self, scores):
        """Record that the test has lost the patients whom these scores lack. The trainer's next session sends them."""
        self._left = sorted(set(self.scores.single.patients) - set(scores.single.patients))
        self.scores = scores
        await self._keep_cohort()

    async def ask(self, step, members=(), posts=None):
        """Send the gateway a step that the aggregator has not sent, and return the answer."""
        answered = len(self.sent)
        terms = pb.TestTerms(members=members)
        self.incoming.put_nowait(pb.HubMessage(sum=Step(id=b"another sum", step=step, test=terms, posts=posts)))
        await self.hub.until(lambda: self.sent[answered:])
        return self.sent[answered]

    def answers(self, step):
        return [message for message in self.sent if step_of(message) == step]

    async def _follow(self, call):
        try:
            while isinstance(message := await call.read(), pb.HubMessage):
                if message.HasField("evaluate"):
                    await call.write(pb.SiteMessage(evaluation=await self._evaluate(message.evaluate)))
        except grpc.aio.AioRpcError as error:
            return rpc.from_rpc_error(error).reason

    async def _evaluate(self, request):
        if not request.test:
            return pb.Evaluation(round=request.model.round, model_digest=request.model.digest)
        await self.has_tested.wait()
        test = trainers_evaluation(self, self.scores, request.model, test=True, thresholds=request.thresholds)
        if self.alone is not None:
            test.summaries.MergeFrom(gain_summaries(self.scores.single, self.alone.single, test.metrics, MIN_CASES))
        return test

    async def _keep_cohort(self):
        splits = {f"training-{number}": "training" for number in range(TRAINING)}
        splits |= {f"validation-{number}": "validation" for number in range(VALIDATION)}
        splits |= dict.fromkeys([*self.scores.single.patients, *self._left], "test")
        members = [
            Member(pseudonym(KEY, name), pseudonym(KEY, name), split, has_left=name in self._left)
            for name, split in sorted(splits.items())
        ]
        text = Cohort(key_id(KEY), tuple(members)).to_json()
        await self.stub().KeepCohort(iter([pb.Chunk(data=text)]), metadata=self.metadata())

    def _counts(self):
        single = self.scores.single
        classes = np.array(single.labels or single.drawn["tumour"], int)
        by_row = np.bincount(classes, minlength=len(single.classes or "no"))
        return {
            "training": pb.PatientCounts(patients=TRAINING),
            "validation": pb.PatientCounts(patients=VALIDATION),
            "test": pb.PatientCounts(patients=len(classes), by_row=dict(enumerate(by_row.tolist()))),
        }


class Relay(Hub):
    """Forwards each gateway's session to the aggregator that is running."""

    def __init__(self, federation):
        identity = Identity(FEDERATION, "job", UID)
        super().__init__(federation.authority.issue(identity, [NAME], datetime.now(UTC), DAY))
        self._federation = federation

    async def Attend(self, messages, context):  # noqa: N802 - the wire's name
        first = await anext(messages)
        hospital = self._federation.hospitals[first.hello.site]
        hospital.sent.append(first)
        incoming = hospital.incoming = asyncio.Queue()
        async with self._federation.bench.channel(Identity(FEDERATION, "site", hospital.name)) as channel:
            call = FederationStub(channel).Attend()
            await call.write(first)
            up = asyncio.create_task(self._up(hospital, messages, call))
            down = asyncio.create_task(self._down(hospital, call, incoming))
            try:
                while (message := await incoming.get()) is not None:
                    yield message
            finally:
                up.cancel()
                down.cancel()

    async def _up(self, hospital, messages, call):
        with suppress(grpc.aio.AioRpcError, asyncio.InvalidStateError):
            async for message in messages:
                hospital.sent.append(pb.SiteMessage.FromString(message.SerializeToString()))
                self._changed.set()
                if step_of(message) == hospital.paused_step:
                    hospital.paused_step = None
                    hospital.is_paused.set()
                    await hospital.is_resumed.wait()
                if message.HasField("sum"):
                    hospital.change_post(message.sum)
                await call.write(message)

    async def _down(self, hospital, call, incoming):
        with suppress(grpc.aio.AioRpcError):
            async for message in call:
                if message.HasField("sum"):
                    hospital.change_step(message.sum)
                incoming.put_nowait(message)
        incoming.put_nowait(None)


class Federation:
    """The hub and the hospitals of a job that only validates and tests its initial model."""

    def __init__(self, folder, plan, scores):
        self.folder = folder
        self.plan = plan.model_copy(update={"sites": tuple(scores)})
        self.authority = Authority.create(FEDERATION, datetime.now(UTC))
        self.clock = ManualClock()
        self.relay = Relay(self)
        self.hospitals = {name: Hospital(self, name, each) for name, each in scores.items()}
        self._running = AsyncExitStack()

    def __getitem__(self, name):
        return self.hospitals[name]

    def __iter__(self):
        return iter(self.hospitals.values())

    @property
    def state(self):
        return self.bench.job.state

    async def start_hub(self, history=()):
        """Start the aggregator with its files, or with new ones that hold a `history`."""
        folder = self.folder / f"{self.plan.job.uid}-{len(history)}"
        if not folder.exists():
            folder.mkdir()
            write_tensors(folder / "initial.safetensors", {"w": np.ones(3, "f4")})
            async with Journal(folder / "journal.db") as journal:
                await journal.open()
                await journal.append(*history)
        self.bench = Bench(folder, self.clock, **dict(self.plan))
        self.bench.authority = self.authority
        await self._running.enter_async_context(self.bench.running())
        await self.bench.until(lambda state: state.latest is not None)

    async def stop_hub(self):
        for hospital in self:
            await hospital.leave()
        await self._running.aclose()

    async def restart_hub(self):
        await self.stop_hub()
        await self._running.enter_async_context(self.bench.running())

    async def restore_hub(self):
        """Restore the aggregator from a backup that was made when it had selected the final model."""
        history = await self.journal()
        end = [type(event) for event in history].index(events.ModelSelected)
        await self.stop_hub()
        await self.start_hub(history[: end + 1])

    async def start_later_job(self):
        """Start another job that tests the same model."""
        await self.stop_hub()
        self.plan = self.plan.model_copy(update={"job": self.plan.job.model_copy(update={"uid": "9876543210"})})
        for hospital in self:
            hospital.plan = self.plan
        await self.start_hub()

    async def change_plan(self):
        """Give the job another plan with the same final model, as a local run with added rounds can."""
        await self.stop_hub()
        for path in (self.folder / f"{self.plan.job.uid}-0", *self.folder.rglob("plan-digests")):
            shutil.rmtree(path)
        self.plan = self.plan.model_copy(update={"active_deadline_s": 1e6})
        for hospital in self:
            hospital.plan = self.plan
        await self.start_hub()

    async def attend(self, *names):
        await asyncio.gather(*(self[name].attend() for name in names or self.hospitals))

    async def run_until(self, step, waiting_for):
        """Run the job until all hospitals have answered a step, but hold back the answer of one."""
        self[waiting_for].paused_step = step
        await self.attend()
        await self[waiting_for].is_paused.wait()
        await self.answered(step, *(self.hospitals.keys() - {waiting_for}))

    async def answered(self, step, *names):
        """Wait until the aggregator has these hospitals' answers to a step."""

        def senders():
            summing = self.state.test_sum
            others = {Step.READY: summing.ready, Step.RELEASE: self.state.tested or ()}
            return others.get(step, summing.posts_of(step))

        # Unlike the streams of other sites, a subscriber without a site is woken by every event.
        await self.bench.until(lambda _: set(names) <= set(senders()))

    async def pass_deadline(self, *away):
        """Let the time for a test pass, once the aggregator has noticed that these hospitals are away."""
        await self.bench.until(lambda _: set(away) <= self.bench.job.connections.away().keys())
        for name in self.hospitals:
            self.bench.job.connections.seen(name, self.clock.now() + DEADLINE_S)  # as heartbeats do
        await self.clock.advance(DEADLINE_S)

    async def journal(self):
        _, history = await self.bench.job.journal.read()
        return history

    async def result(self):
        """Wait until the job has completed. Return the total or None, and the tests by site, as observers get them."""
        await self.bench.until(lambda state: state.is_over)
        assert self.state.failure is None
        history = History()
        observed = [each for event in await self.journal() for each in history.add(event)]
        [total] = [each.test_total for each in observed if each.HasField("test_total")] or [None]
        tests = {each.site_test.site: each.site_test.evaluation for each in observed if each.HasField("site_test")}
        return total, tests

    async def run(self):
        await self.attend()
        return await self.result()


@asynccontextmanager
async def running_federation(folder, plan=CLASSIFIER, **scores):
    """Start a federation with these hospitals' test scores; by default each of four has two melanomas."""
    federation = Federation(folder, plan, scores or {name: skin_test(seed) for seed, name in enumerate(SITES)})
    async with AsyncExitStack() as stack:
        await federation.relay.start()
        stack.push_async_callback(federation.relay.stop)
        for hospital in federation:
            await hospital.start()
            stack.push_async_callback(hospital.close)
        await federation.start_hub()
        stack.push_async_callback(federation.stop_hub)
        yield federation
