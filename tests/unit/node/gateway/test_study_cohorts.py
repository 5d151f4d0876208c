"""The jobs under one approval of a study score the same cases, whoever joins or leaves."""

import itertools
import random
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from fedward_node.gateway.storage.cohort_store import CohortStore
from fedward_node.gateway.storage.cohorts import Cohorts
from fedward_node.gateway.storage.erasure import Retention
from fedward_protocol.datasets.enrolment import VARIABLE, Candidate, CohortFolder, Enrolment
from fedward_protocol.files import write_file
from fedward_protocol.job_token import JobToken, StudyScope
from fedward_protocol.plan import JobIdentity
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.wire import federation_pb2 as pb

SINCE = datetime(2020, 1, 1, tzinfo=UTC)
STUDY = StudyScope(job="uid-of-first", since=SINCE)
PARTS = ("training", "validation", "test")


class Hospital:
    """A dataset and a gateway's cohorts. Patient p0 trains, p1 validates, p2 tests, and so on."""

    def __init__(self, folder):
        self.data = folder / "data"
        self.data.mkdir()
        self.state = folder / "gateway"
        self.trainer = CohortFolder.of_trainer(folder)
        write_file(self.trainer.data, bytes(self.data.resolve()))
        write_file(self.trainer.key, b"k" * 32)
        self.cases = {}
        for number in range(12):
            self.add(f"p{number}", PARTS[number % 3])

    async def write(self, event, token, **facts):
        """Discard an audit record."""

    def add(self, name, part, **fields):
        self.cases[name] = replace(Candidate(name, name, part, image=f"scan of {name}", label="mask"), **fields)

    def change(self, name, **fields):
        self.cases[name] = replace(self.cases[name], **fields)

    def withdraw(self, name):
        with (self.data / "opt-out.txt").open("a") as file:
            file.write(f"{name}\n")

    async def run(self, name, study=STUDY, **kind):
        """Start or resume a job, and return each case's split; None if a person has to decide."""
        token = token_of(name, study)
        cohorts = Cohorts(self.state, self)
        write_file(self.trainer.fixed, (await cohorts.read(token, "")).to_json())
        enrolment = Enrolment(self.data, **{"has_test": True, "is_external": False} | kind)
        parts = enrolment.place(list(self.cases.values()))

        async def upload():
            yield pb.Chunk(data=self.trainer.found.read_bytes())

        try:
            await cohorts.keep(token, upload())
        except RefusedError as refused:
            if refused.reason is Reason.HELD_OUT_CHANGED:
                return None
            raise
        return dict(zip(self.cases, parts, strict=True))


def token_of(name, study=STUDY):
    return JobToken(
        token_id="1",
        federation="fed.example.org",
        job=JobIdentity(namespace="research", name=name, uid=f"uid-of-{name}"),
        attempt=1,
        site="north",
        dataset="liver",
        plan_digest="0" * 64,
        aggregator="unused:1",
        aggregator_name="unused",
        min_cases=3,
        not_before=SINCE,
        expires=SINCE + timedelta(days=1),
        study=study,
    )


@pytest.fixture
def hospital(tmp_path, monkeypatch):
    made = Hospital(tmp_path)
    monkeypatch.setenv(VARIABLE, str(made.trainer.path))
    return made


@pytest.mark.parametrize(
    ("fields", "part"),
    [
        ({}, "training"),
        ({"patient": "p0"}, "training"),
        ({"patient": "p2"}, "unused"),
        ({"image": "scan of p1"}, "unused"),
        ({"drawn_with": "p2"}, "unused"),
        ({"is_held_out": True, "is_listed_for_test": True}, "unused"),
    ],
)
async def test_a_new_case_trains_unless_that_would_spoil_a_score(hospital, fields, part):
    first = await hospital.run("first")
    hospital.change("p2", split="training", drawn_with="p2")
    hospital.add("new", "test", **fields)
    assert await hospital.run("second") == first | {"new": part}


async def test_a_repeated_evaluation_leaves_a_new_patient_out(hospital):
    for name in hospital.cases:
        hospital.change(name, split="test")
    first = await hospital.run("first", is_external=True)
    hospital.add("new", "test")
    assert await hospital.run("second", is_external=True) == first | {"new": "unused"}


CHANGES = {
    "withdrawn": Hospital.withdraw,
    "deleted": lambda hospital, name: hospital.cases.pop(name),
    "unreadable": lambda hospital, name: hospital.change(name, is_usable=False, split="unused"),
    "relabelled": lambda hospital, name: hospital.change(name, label="another mask"),
}


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize(("patient", "is_covered"), [("p0", True), ("p1", False), ("p2", False)])
async def test_only_a_change_of_a_held_out_patient_needs_a_person(hospital, change, patient, is_covered):
    await hospital.run("first")
    await hospital.run("running")
    CHANGES[change](hospital, patient)
    assert [bool(await hospital.run(name)) for name in ("new", "running", "first")] == [is_covered] * 3


async def test_a_studys_only_job_goes_on_after_a_withdrawal(hospital):
    await hospital.run("first")
    hospital.withdraw("p2")
    assert await hospital.run("first")
    assert await hospital.run("second") is None


@pytest.mark.parametrize("is_told", [False, True])
async def test_a_new_approval_covers_the_remaining_patients_if_its_review_named_the_change(hospital, is_told):
    await hospital.run("first")
    await hospital.run("second")
    hospital.withdraw("p2")
    await hospital.run("first")
    renewed = StudyScope(job=STUDY.job, since=datetime.now(UTC), accepts_changes=is_told)
    assert [bool(await hospital.run(name, renewed)) for name in ("first", "second", "new")] == [True, is_told, is_told]


async def test_a_cohort_of_0_9_that_missed_an_unnamed_case_covers_nothing(hospital):
    await hospital.run("first", study=None)
    store = CohortStore(hospital.state)
    store.change_cohort(STUDY.job, lambda cohort: replace(cohort, changes=replace(cohort.changes, missing=1)))
    assert await hospital.run("second") is None


async def test_a_job_that_0_9_covered_counts_even_if_the_approved_one_never_ran(hospital):
    await hospital.run("second", study=None)
    hospital.add("new", "test")
    assert await hospital.run("third") is None


@pytest.mark.parametrize("is_relabelled", [False, True])
@pytest.mark.parametrize(
    ("changed", "is_complete", "leaves"), [(0, False, True), (1, True, False), (3, True, True), (3, False, False)]
)
async def test_the_label_check_stays_if_a_few_of_its_patients_can_differ(
    hospital, is_relabelled, changed, is_complete, leaves
):
    await hospital.run("first")
    for number in range(changed):
        hospital.add(f"p{3 * number}" if is_relabelled else f"new{number}", "training", label="another mask")
    await hospital.run("second")
    leaving = pb.Evaluation(summaries={"label_check": {"is_complete": is_complete}})
    Cohorts(hospital.state, hospital).hide_departures(pb.Evaluation(), leaving, token_of("second"), "test")
    assert leaving.summaries.HasField("label_check") == leaves


@pytest.mark.parametrize("seed", range(20))
async def test_no_two_covered_jobs_score_different_cases(hospital, seed):
    draw = random.Random(seed)
    original = dict(hospital.cases)
    scored = []
    for step in range(12):
        job = draw.choice(["first", "second", "third", "fourth"])
        if parts := await hospital.run(job, is_fold=seed % 2 == 0):
            held_out = {name: part for name, part in parts.items() if part in ("validation", "test")}
            scored.append((job, {(name, part, hospital.cases[name].label) for name, part in held_out.items()}))
        hospital.add(f"new{step}", draw.choice(PARTS))
        if draw.random() < 0.4:
            draw.choice(list(CHANGES.values()))(hospital, draw.choice(list(hospital.cases)))
        elif draw.random() < 0.5:
            hospital.cases |= original
    assert scored
    for (one, cases), (other, other_cases) in itertools.combinations(scored, 2):
        assert one == other or cases == other_cases


def erase_fingerprints(hospital):
    retention = Retention(hospital.state, lambda *_: None)
    retention.set_days(30)
    retention.sweep(datetime.now(UTC) + timedelta(days=31))


@pytest.mark.parametrize(("label", "is_covered"), [("mask", True), ("another mask", False)])
async def test_another_label_is_noticed_after_the_period_of_retention(hospital, label, is_covered):
    await hospital.run("first")
    erase_fingerprints(hospital)
    hospital.change("p2", label=label)
    assert bool(await hospital.run("second")) == is_covered


async def test_cohorts_of_0_9_without_fingerprints_cover_nothing(hospital):
    await hospital.run("first", study=None)
    await hospital.run("suspended", study=None)
    erase_fingerprints(hospital)
    hospital.change("p2", label="another mask")
    assert [await hospital.run(name) for name in ("suspended", "new")] == [None, None]


async def test_the_approval_of_one_correction_does_not_cover_the_next(hospital):
    await hospital.run("first")
    await hospital.run("second")
    hospital.change("p2", label="another mask")
    await hospital.run("first")
    renewed = StudyScope(job=STUDY.job, since=datetime.now(UTC), accepts_changes=True)
    assert await hospital.run("first", renewed)
    hospital.change("p2", label="a third mask")
    assert await hospital.run("second", renewed) is None
