"""Many jobs at many hospitals: the decisions of hub and sites together, minute by minute."""

from dataclasses import dataclass, field, replace
from datetime import timedelta

from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule
from tests.unit.operator.hub import factories
from tests.unit.operator.site.conftest import NOW, VOLUME, site_job

from fedward_operator import conditions
from fedward_operator.api.policy import Volume
from fedward_operator.api.turn import Turn
from fedward_operator.hub.cache import view_site_job
from fedward_operator.hub.queue import standing_of
from fedward_operator.pods import Problem
from fedward_operator.site.admission import Admitted, Pending, Rejected
from fedward_operator.site.decide import ObservedSiteJob, SiteJobStage, decide
from fedward_operator.site.mirror import status_for_hub
from fedward_operator.site.queue import Candidate, Place, allocate
from fedward_operator.site.status import build_status
from fedward_protocol.wire import federation_pb2 as pb

SITES = tuple(f"site-{number}" for number in range(10))
ADMITTED = Admitted(Volume.model_validate(VOLUME), "image")
UNDECIDED, REJECTED, CLOSED = Pending("ApprovalPending", ""), Rejected("TooManyGpus", ""), Pending("OutsideWindow", "")
SPEC = site_job()
READY = replace(factories.pod(), ready=True)
UNSCHEDULABLE = replace(factories.pod("Pending"), problem=Problem("Unschedulable", ""))
WINDOW = 12
"""Minutes of a day's or a night's window."""


@dataclass
class Part:
    """A SiteJob. `age` counts the minutes of its trainer, which starts in the first; None without one."""

    verdict: object
    turn: Turn = field(default_factory=Turn)
    status: dict = field(default_factory=dict)
    age: int | None = None
    is_broken: bool = False

    @property
    def is_training(self):
        return bool(self.age) and not self.is_broken


class Job:
    """A job and its aggregator. A round's work is lost if the trainer stops before `minutes` are over."""

    def __init__(self, name, sites, quorum, verdict, rounds, minutes):
        self.name, self.quorum, self.rounds, self.minutes = name, quorum, rounds, minutes
        self.spec = factories.spec(sites={"names": list(sites)}, rounds={"count": rounds, "quorum": quorum})
        self.parts = {site: Part(verdict) for site in sites}
        self.status, self.arrived, self.work = {}, set(), {}
        self.closed, self.is_suspended, self.had_quorum = 0, False, False

    def train(self):
        working = [site for site, part in self.parts.items() if part.is_training and site not in self.arrived]
        self.work = {site: self.work.get(site, 0) + 1 for site in working}
        self.arrived |= {site for site, minutes in self.work.items() if minutes >= self.minutes}
        if len(self.arrived) >= self.quorum:
            self.closed, self.arrived, self.work = self.closed + 1, set(), {}


class World:
    """Hospitals with one slot each."""

    def __init__(self):
        self.minute, self.jobs, self.completed = 0, {}, []
        self.windows, self.offline = {}, set()

    @property
    def now(self):
        return NOW + timedelta(minutes=self.minute)

    def submit(self, name, sites, quorum=None, verdict=ADMITTED, rounds=2, minutes=2):
        self.jobs[name] = Job(name, sites, quorum or len(sites), verdict, rounds, minutes)
        return self.jobs[name]

    def run(self, minutes, until=lambda: False):
        for _ in range(minutes):
            if until():
                return
            self.minute += 1
            for job in list(self.jobs.values()):
                self._reconcile_at_hub(job)
            for site in SITES:
                self._reconcile_at_site(site)

    def trainers(self, site):
        return [job.name for job in self.jobs.values() if site in job.parts and job.parts[site].age is not None]

    def _reconcile_at_hub(self, job):
        if job.is_suspended:
            job.status, job.work = {}, {}
            for part in job.parts.values():
                part.turn = Turn()
            return
        job.train()
        if job.closed == job.rounds:
            self.completed.append(self.jobs.pop(job.name).name)
            return
        sites = [pb.SiteStatus(name=site, awaited=site not in job.arrived) for site in job.parts]
        seen = factories.observed(
            job.status,
            self.now,
            spec=job.spec,
            sites=tuple(job.parts),
            connected={site: site not in self.offline for site in job.parts},
            site_jobs={site: at_hub(site, part) for site, part in job.parts.items()},
            pods=[READY],
            progress=pb.JobStatus(state="Training", sites=sites),
        )
        standing = standing_of(seen)
        job.status = {"stalledSince": conditions.show_time(standing.stalled_since)} if standing.stalled_since else {}
        for site, part in job.parts.items():
            part.turn = standing.turns[site]

    def _reconcile_at_site(self, site):
        jobs = [job for job in self.jobs.values() if site in job.parts]
        is_open = self.windows.get(site) in (None, self.minute // WINDOW % 2)
        candidates = [
            Candidate(job.name, "", part.turn, part.age is not None, part.status)
            for job in jobs
            if (part := job.parts[site]).verdict is ADMITTED and not job.is_suspended
        ]
        places = allocate(1, candidates, self.now)
        for job in jobs:
            part, place = job.parts[site], places.get(job.name, Place("WaitingForTurn"))
            job.had_quorum |= sum(each.verdict is ADMITTED for each in job.parts.values()) >= job.quorum
            pods = [] if part.age is None else [UNSCHEDULABLE if part.is_broken else READY]
            verdict = CLOSED if part.verdict is ADMITTED and not is_open else part.verdict
            is_selected = place.reason is None
            seen = ObservedSiteJob(SPEC, 1, part.status, verdict, is_selected, None, pods, None, None, self.now, place)
            decision = decide(seen)
            part.status = build_status(seen, decision, "a" * 64, None)
            runs = decision.stage is SiteJobStage.RUNNING and site not in self.offline
            part.age = (0 if part.age is None else part.age + 1) if runs else None


def at_hub(site, part):
    metadata = {"namespace": site, "name": "job", "uid": "uid", "annotations": part.turn.annotations}
    spec = {"site": site, "job": {"uid": "uid"}, "attempt": 1, "aggregator": {"address": ""}}
    return view_site_job({"metadata": metadata, "spec": spec, "status": status_for_hub(part.status, 1)})


JOBS = st.tuples(st.lists(st.sampled_from(SITES), min_size=1, max_size=4, unique=True), st.booleans())
NUMBER = st.integers(0, 79)


class Federation(RuleBasedStateMachine):
    """20 jobs at 10 hospitals, whose people and machines do anything in any order."""

    def __init__(self):
        super().__init__()
        self.world = World()

    @initialize(jobs=st.lists(JOBS, min_size=20, max_size=20), random=st.randoms(use_true_random=False))
    def submit(self, jobs, random):
        for number, (sites, needs_all) in enumerate(jobs):
            job = self.world.submit(f"job-{number}", sites, len(sites) if needs_all else max(len(sites) - 1, 1))
            for part in job.parts.values():
                part.verdict = random.choice([ADMITTED, ADMITTED, UNDECIDED])

    def pick(self, number):
        parts = [(job, part) for job in self.world.jobs.values() for part in job.parts.values()]
        return [parts[number % len(parts)]] if parts else []

    @rule(number=NUMBER, verdict=st.sampled_from([ADMITTED, REJECTED, UNDECIDED]))
    def decide_on_a_job(self, number, verdict):
        for _, part in self.pick(number):
            part.verdict = verdict

    @rule(number=NUMBER)
    def suspend_or_resume(self, number):
        for job, _ in self.pick(number):
            job.is_suspended = not job.is_suspended

    @rule(number=NUMBER)
    def make_a_pod_unschedulable(self, number):
        for _, part in self.pick(number):
            part.is_broken = True

    @rule(site=st.sampled_from(SITES), window=st.sampled_from([None, 0, 1]))
    def change_a_schedule(self, site, window):
        self.world.windows[site] = window

    @rule(site=st.sampled_from(SITES))
    def stop_or_start_a_hospital(self, site):
        self.world.offline ^= {site}

    @rule(minutes=st.integers(1, 4))
    def wait(self, minutes):
        self.world.run(minutes)

    @invariant()
    def no_trainer_starts_before_a_quorum_has_admitted_its_job(self):
        for job in self.world.jobs.values():
            assert job.had_quorum or all(part.age is None for part in job.parts.values())

    @invariant()
    def no_hospital_runs_more_than_its_policy_allows(self):
        assert all(len(self.world.trainers(site)) <= 1 for site in SITES)

    def teardown(self):
        """Every job that has a quorum completes, although the others stay as they are."""
        world = self.world
        world.offline.clear()
        able = set()
        for job in world.jobs.values():
            usable = sum(part.verdict is ADMITTED and not part.is_broken for part in job.parts.values())
            if usable >= job.quorum and not job.is_suspended:
                able.add(job.name)
        world.run(1500, until=lambda: able <= set(world.completed))
        assert able <= set(world.completed)


TestFederation = Federation.TestCase
TestFederation.settings = settings(max_examples=12, stateful_step_count=30, suppress_health_check=list(HealthCheck))

NORTH, SOUTH = SITES[:2]


def test_two_jobs_that_are_approved_in_opposite_order_both_complete():
    world = World()
    a, b = (world.submit(name, [NORTH, SOUTH], verdict=UNDECIDED) for name in "ab")
    a.parts[NORTH].verdict = b.parts[SOUTH].verdict = ADMITTED
    world.run(10)
    assert world.trainers(NORTH) == world.trainers(SOUTH) == []
    b.parts[NORTH].verdict = ADMITTED
    world.run(3)
    a.parts[SOUTH].verdict = ADMITTED
    world.run(20)
    assert world.completed == ["b", "a"]


def test_a_job_whose_pod_cannot_be_scheduled_frees_both_hospitals_within_minutes():
    world = World()
    world.submit("broken", [NORTH, SOUTH]).parts[NORTH].is_broken = True
    world.run(3)
    for site in (NORTH, SOUTH):
        world.submit(site, [site], rounds=1, minutes=60)
    world.run(6)
    assert (world.trainers(NORTH), world.trainers(SOUTH)) == (["broken"], [SOUTH]), "its pool may be adding a node"
    world.run(12)
    assert (world.trainers(NORTH), world.trainers(SOUTH)) == ([NORTH], [SOUTH])
    assert world.jobs["broken"].parts[NORTH].status["requeued"]["reason"] == "Unschedulable"
    world.run(62)
    assert set(world.completed) == {NORTH, SOUTH}, "further tries of the broken job interrupt no round"
    world.jobs["broken"].parts[NORTH].is_broken = False
    world.run(15)
    assert world.completed[-1] == "broken"


def test_a_large_job_does_not_starve_among_small_ones_although_its_windows_never_overlap():
    for windows in ({}, {NORTH: 0, SOUTH: 1}):
        world = World()
        world.windows = windows
        for number in range(30):
            world.submit(f"small-{number}", [(NORTH, SOUTH)[number % 2]], rounds=1, minutes=5)
            if number == 2:
                world.submit("large", [NORTH, SOUTH], rounds=3)
            world.run(3)
        assert "large" in world.completed
        assert len(world.jobs) > 2, "small jobs were waiting all the time"


def test_a_job_that_advances_keeps_its_slot_while_it_waits_for_a_slower_site():
    world = World()
    first = world.submit("first", [NORTH, SOUTH], rounds=1, minutes=30)
    world.run(4)
    first.arrived.add(NORTH)
    second = world.submit("second", [NORTH])
    world.run(20)
    assert world.trainers(NORTH) == ["first"]
    status = second.parts[NORTH].status
    assert (status["queuePosition"], status["message"]) == (1, "other jobs are running; running: first")
    assert "first" not in str(status_for_hub(status, 1))


def test_with_a_hub_that_gives_no_turns_a_running_job_keeps_its_slot_and_the_oldest_is_next():
    jobs = [Candidate(name, created, None, name == "running") for name, created in (("new", "2"), ("old", "1"))]
    places = allocate(1, [*jobs, Candidate("running", "3", None, has_trainer=True)], NOW)
    assert {name: place.position for name, place in places.items()} == {"running": None, "old": 1, "new": 2}


def test_a_pod_without_a_node_does_not_keep_its_slot_through_windows_shorter_than_the_patience():
    world = World()
    world.windows = {NORTH: 0}
    world.submit("broken", [NORTH]).parts[NORTH].is_broken = True
    world.run(3)
    world.submit("sound", [NORTH])
    world.run(3 * WINDOW)
    assert world.completed == ["sound"]
