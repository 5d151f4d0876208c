"""Simulate a job by the events of its journal."""

from tests.unit.server import aggregator_bench

from fedward_protocol.plan import Evaluation, Rounds
from fedward_protocol.reasons import Reason
from fedward_server import events
from fedward_server.decide import Aggregate, Record, Wait, decide
from fedward_server.messages import instruction_for
from fedward_server.state import Phase, Step
from fedward_server.sum_steps import is_asked
from fedward_server.transitions import apply, begin, replay

SITES = ("a", "b", "c", "d")
PLAN = aggregator_bench.PLAN.model_copy(
    update={
        "sites": SITES,
        "rounds": Rounds(count=3, quorum=2, deadline_s=50, grace_s=5),
        "evaluation": Evaluation(metric="dice"),
    }
)


def plan_with(direction="maximize", **rounds):
    evaluation = Evaluation(metric="dice", direction=direction)
    return PLAN.model_copy(update={"rounds": PLAN.rounds.model_copy(update=rounds), "evaluation": evaluation})


class Run:
    """A job without I/O: the journal is a list."""

    def __init__(self, plan=PLAN):
        self.now = 1000.0
        self.plan = plan
        self.history = []
        self.state = begin(plan)
        self.away = dict.fromkeys(plan.sites, self.now)
        self.trained = {}
        self.record(events.AttemptStarted(at=self.now, attempt=1, plan=self.plan.digest()))
        self.record(events.ModelMade(at=self.now, model=model(0), seconds=0, shares={}))

    def record(self, event):
        self.history.append(event)
        self.state = apply(self.state, event)

    def start_attempt(self):
        self.record(events.AttemptStarted(at=self.now, attempt=self.state.attempt + 1, plan=self.plan.digest()))

    def settle(self):
        """Apply decisions until there is nothing left to do."""
        for _ in range(40):
            match decide(self.state, self.away, self.now):
                case Record(event):
                    self.record(event)
                case Aggregate(closed):
                    shares = dict.fromkeys(closed.counted, 1 / len(closed.counted))
                    self.record(events.ModelMade(at=self.now, model=model(closed.round), seconds=1, shares=shares))
                case Wait():
                    if not self.answer():
                        return
        raise AssertionError("more than 40 decisions without waiting")

    def answer(self):
        """Answer the open step of secure aggregation for all connected sites; return whether there was one."""
        state = self.state
        step = state.sum_step
        asked = [name for name in self.plan.sites if name not in self.away and is_asked(state, name)]
        if step == Step.READY:
            asked = [name for name in asked if (name, state.attempt, state.round) in self.trained]
        for name in asked:
            if step == Step.READY:
                self.record(events.UpdateReady(at=self.now, site=name))
            elif step == Step.MASK:
                self.record(self.update(name, self.trained[name, state.attempt, state.round]))
            else:
                self.record(events.SumPosted(at=self.now, site=name, step=step, data=b""))
        return bool(asked)

    def submit(self, name, metrics=None):
        """Send a site's update or, with secure aggregation, leave it at the gateway until the aggregator asks."""
        if self.state.masking is None:
            self.record(self.update(name, metrics))
        else:
            self.trained[name, self.state.attempt, self.state.round] = metrics

    def perform(self, step, what):  # noqa: C901 - one case for each kind of step
        if what in self.state.dismissed_sites:
            pass  # all its calls are refused
        elif step == "connect":
            self.away.pop(what, None)
            cases = events.Cases(training=5, validation=2, skipped=0)
            if self.state.sites[what].cases is None or self.state.sites[what].failure:
                self.record(events.SiteJoined(at=self.now, site=what, cases=cases, software="test"))
        elif step == "disconnect":
            self.away.setdefault(what, self.now)
        elif step == "submit" and instruction_for(self.state, what).HasField("train"):
            self.submit(what)
        elif step == "evaluate" and self.state.phase is Phase.EVALUATING and what not in self.state.evaluations:
            self.record(
                events.SiteEvaluated(at=self.now, site=what, round=self.state.round, metrics=dice(0.5), seconds=1)
            )
        elif step in ("fail", "spend") and not self.state.is_over and self.state.sites[what].failure is None:
            reason = Reason.TRAINING_FAILED if step == "fail" else Reason.BUDGET_SPENT
            self.record(events.SiteFailed(at=self.now, site=what, reason=reason, message=""))
        elif step == "dismiss":
            self.record(events.SiteDismissed(at=self.now, site=what))
        elif step == "pass":
            self.now += what
        elif step == "attempt":
            self.start_attempt()
        elif step == "restart":
            self.state = replay(self.plan, [events.from_json(events.to_json(event)) for event in self.history])
            self.away = dict.fromkeys(self.plan.sites, self.now)
        self.settle()

    def update(self, name, metrics=None):
        number = len(self.history) % 256
        return aggregator_bench.update_arrived(
            name,
            dice(number / 256) if metrics is None else metrics,
            at=self.now,
            attempt=self.state.attempt,
            round=self.state.round,
            digest=bytes([number]) * 32,
        )


def model(round_number):
    return events.Model(round=round_number, digest=bytes([round_number]) * 32, nbytes=100)


def dice(value):
    return {"dice": events.Mean(sum=2 * value, count=2)}


def run_of(actions, plan=PLAN):
    run = Run(plan)
    run.settle()
    for step, what in actions:
        run.perform(step, what)
    return run
