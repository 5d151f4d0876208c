"""The aggregator's and the gateways' own rules, run one action at a time, without a network and with a manual clock."""

import hashlib
import math
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial

import numpy as np
from tests.unit.protocol.updates import encode_update
from tests.unit.server.aggregator_bench import FEDERATION, PLAN, update_arrived
from tests.unit.server.masking_sites import Arrays, Gateway, Step

from fedward_node.gateway.updates.sum_records import SumRecords
from fedward_protocol.normalisation import norm_of
from fedward_protocol.pki import Authority
from fedward_protocol.plan import FedAvg, Rounds, Training
from fedward_protocol.plan.document import NO_WEIGHT_CAP
from fedward_protocol.tensors import TensorFile, read_tensors, write_tensors
from fedward_server import events
from fedward_server.aggregation import aggregate_round
from fedward_server.connections import Connections
from fedward_server.decide import Aggregate, Record, Wait, decide
from fedward_server.messages import check_header, instruction_for, job_status
from fedward_server.models import Models
from fedward_server.screening import trained_tensors
from fedward_server.sum_steps import is_asked, read_post, step_for
from fedward_server.transitions import apply, begin, replay
from fedward_server.unmasking import propose_encoding

DEADLINE_S = 100
GRACE_S = 10


def masked_plan(sites="abcd", quorum=3, count=3, **changes):
    defaults = {
        "sites": tuple(sites),
        "rounds": Rounds(count=count, quorum=quorum, deadline_s=DEADLINE_S, grace_s=GRACE_S),
        "aggregation": FedAvg(secure=True),
        "training": Training(weight_cap=NO_WEIGHT_CAP),
    }
    return PLAN.model_copy(update=defaults | changes)


@dataclass
class Hospital:
    """A site. It connects at the time `back_at`, and does nothing else before `busy_until`.

    Attributes:
        change: What its training adds to every weight, or a function from the model and the round to its update.
        trained: What the update that it holds was trained for, and on how many cases.
    """

    gateway: Gateway
    change: object
    samples: int = 100
    has_no_findings: bool = False
    software: str = "fedward 0.14.0"
    metrics: dict = field(default_factory=dict)
    back_at: float = 0.0
    busy_until: float = 0.0
    trained: tuple | None = None
    update: dict | None = None
    answered: tuple | None = None


@dataclass
class SeenSum:
    """What the hub has received of a sum, whether or not a restore has removed that from its journal.

    Attributes:
        samples: Each member's cases.
        terms: For each masked update, its site, its digest and its weight.
    """

    round: int
    model: bytes
    samples: dict = field(default_factory=dict)
    terms: set = field(default_factory=set)
    revealed: set = field(default_factory=set)


class Federation:
    """A job whose journal is the list `history`. Without `random`, the hub acts first, and then the sites in order."""

    def __init__(self, folder, plan, model=None, header=None, random=None):
        self.folder = folder
        self.plan = plan
        self.random = random
        self.now = 1000.0
        self.attempt = 1
        self.waits_for_repair = True
        self.history = []
        self.sums = {}
        self._proposals = {}
        self.state = begin(plan)
        self.connections = Connections(plan.sites, self.now)
        self.models = Models(folder / "models")
        authority = Authority.create(FEDERATION, datetime.now(UTC))
        self.sites = {
            name: Hospital(Gateway(plan, authority, name, folder / name), change=number / 100)
            for number, name in enumerate(plan.sites, 1)
        }
        write_tensors(folder / "initial", model or {"w": np.ones(4, "f4")}, *([header] if header else []))
        self.layout = TensorFile(folder / "initial").layout
        self.record(events.AttemptStarted(at=self.now, attempt=1, plan=plan.digest()))
        self._record_model(self.models.adopt(folder / "initial"), shares={})

    @property
    def status(self):
        return job_status(self.state, self.connections, self.now)

    def model(self, number):
        return read_tensors(self.models.path(number))

    def recorded(self, kind):
        return [event for event in self.history if isinstance(event, kind)]

    def record(self, event):
        self.history.append(event)
        self.state = apply(self.state, event)

    # ---------------------------------------------------------------- faults

    def disconnect(self, name, seconds=math.inf):
        self.sites[name].back_at = self.now + seconds
        if (session := self.connections.of(name).session) is not None:
            self.connections.disconnect(session, self.now)

    def reconnect(self, name):
        self.disconnect(name, 0)
        self._connect(name)

    def restart_gateway(self, name, seconds=0):
        site = self.sites[name]
        site.gateway.masking = None
        site.trained = None
        self.disconnect(name, max(seconds, site.back_at - self.now))

    def lose_volume(self, name, seconds=0):
        self.restart_gateway(name, seconds)
        (self.folder / name / "sums.db").unlink()
        self.sites[name].gateway.records = SumRecords(self.folder / name)

    def restart_hub(self, nevents=None):
        """Restart the aggregator, or restore it from a snapshot with the first `nevents` of its journal."""
        self.now += 1
        self.history = self.history[:nevents]
        self.state = replay(self.plan, self.history)
        self._proposals = {}
        self.connections = Connections(self.plan.sites, self.now)
        if self.attempt > self.state.attempt:
            self.record(events.AttemptStarted(at=self.now, attempt=self.attempt, plan=self.plan.digest()))

    def start_attempt(self):
        self.attempt += 1
        for name in self.sites:
            self.restart_gateway(name)
        self.restart_hub()

    # ---------------------------------------------------------------- running

    def run(self, until=lambda state: state.is_over, seconds=10 * DEADLINE_S):
        """Go on until the state is as described, and return whether that has happened within so many seconds."""
        end = self.now + seconds
        while not until(self.state):
            if not self.act(end):
                return False
        return True

    def finish_round(self):
        number = self.state.latest.round + 1
        assert self.run(lambda state: state.latest.round == number), self.status
        return self.model(number)

    def act(self, end):
        """Take one action, or let time pass until there is one. Return False if there is none before `end`."""
        decision = decide(self.state, self.connections.away(), self.now, waits_for_repair=self.waits_for_repair)
        actors = [partial(self._act_as_hub, decision), *(partial(self._act_as_site, name) for name in self.sites)]
        if self.random:
            self.random.shuffle(actors)
        if any(actor() for actor in actors):
            return True
        times = [decision.until or math.inf]
        times += [at for site in self.sites.values() for at in (site.back_at, site.busy_until) if at > self.now]
        self.now = min(*times, end)
        return min(times) <= end

    def _act_as_hub(self, decision):
        match decision:
            case Record(event):
                self.record(event)
            case Aggregate(closed):
                arrivals = [self.state.arrivals[name] for name in sorted(closed.counted)]
                files = [(arrival, self._upload(arrival.site, arrival.digest)) for arrival in arrivals]
                made = aggregate_round(self.state, closed.round, files, self.models)
                model = events.Model(round=closed.round, digest=made.model.digest, nbytes=made.model.nbytes)
                facts = {"measures": made.measures, "total_weight": made.total_weight, "changes": made.changes}
                self._record_model(model, shares=made.shares, **facts)
        return not isinstance(decision, Wait)

    def _record_model(self, model, **facts):
        norm = norm_of(TensorFile(self.models.path(model.round)), self.layout, trained_tensors(self.layout, self.plan))
        self.record(events.ModelMade(at=self.now, model=model, seconds=0, norm=norm, **facts))

    def _upload(self, name, digest):
        return self.folder / f"{name}.{digest.hex()}"

    def _act_as_site(self, name):
        site = self.sites[name]
        if self.now < site.back_at or name in self.state.dismissed_sites:
            return False
        if self.connections.of(name).session is None:
            self._connect(name)
            return True
        if self.now < site.busy_until or name in self.state.failed_sites:
            return False
        instruction = instruction_for(self.state, name)
        if instruction.HasField("evaluate"):
            number = self.state.round
            self.record(events.SiteEvaluated(at=self.now, site=name, round=number, metrics=site.metrics, seconds=1))
            return True
        if instruction.HasField("train") and self._train(name, instruction.train):
            return True
        return self._answer(name)

    def _connect(self, name):
        site = self.sites[name]
        site.answered = None
        self.connections.connect(name, self.now)
        traits = ("NoFindings",) if site.has_no_findings else ()
        cases = events.Cases(training=site.samples, validation=2, skipped=0, traits=traits)
        self.record(events.SiteJoined(at=self.now, site=name, cases=cases, software=site.software))

    def _train(self, name, train):
        site = self.sites[name]
        task = (train.round, train.model.digest, train.rejections, site.samples)
        is_secure = self.plan.aggregation.is_secure
        if is_secure and site.trained == task:
            return False
        site.trained = task
        model = self.model(train.model.round)
        if callable(site.change):
            site.update = site.change(model, train.round)
        else:
            site.update = {tensor: np.full_like(values, site.change) for tensor, values in model.items()}
        if is_secure:
            site.gateway.hold(train, self.layout, site.update, site.samples, has_no_findings=site.has_no_findings)
            return True
        digest = hashlib.sha256(repr(task).encode()).digest()
        encode_update(self._upload(name, digest), Arrays(site.update), self.layout, "fp32")
        norm = norm_of(Arrays(site.update), self.layout, model)
        self._record_arrival(name, digest=digest, samples=site.samples, norm=norm)
        return True

    def _record_arrival(self, name, **facts):
        state = self.state
        metrics = self.sites[name].metrics
        self.record(update_arrived(name, metrics, at=self.now, attempt=state.attempt, round=state.round, **facts))

    def step_for(self, name):
        state = self.state
        if state.round not in self._proposals:
            self._proposals[state.round] = propose_encoding(state, TensorFile(self.models.path(state.round - 1)))
        return step_for(state, name, self.layout, self._proposals[state.round])

    def _answer(self, name):
        site = self.sites[name]
        state = self.state
        if not is_asked(state, name) or site.answered == (state.sum_id, state.sum_step):
            return False
        step = self.step_for(name)
        if not site.gateway.can_answer(step):
            return False
        site.answered = (step.id, step.step)
        post = site.gateway.answer(step)
        if step.step != Step.READY and not post.is_out:
            seen = self.sums.setdefault(step.id, SeenSum(state.round, state.latest.digest))
            seen.samples[name] = site.gateway.masking.offer.training.samples
            if step.step == Step.REVEAL:
                seen.revealed.add(name)
            if step.step == Step.MASK:
                self._send_masked(name, seen)
                return True
        if (event := read_post(name, post, self.layout, state, self.now)) is not None:
            self.record(event)
        return True

    def _send_masked(self, name, seen):
        gateway = self.sites[name].gateway
        header, data = gateway.masked(self.state.attempt)
        check_header(header, self.state, len(data))
        seen.terms.add((name, gateway.masking.offer.digest, gateway.masking.sum.weight))
        self._upload(name, header.digest).write_bytes(data)
        self._record_arrival(name, digest=header.digest, samples=0, nbytes=len(data))
