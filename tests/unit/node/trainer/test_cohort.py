"""A job's members and split stay as they were at its first start, with a real gateway and real scans."""

import hashlib
import itertools
import shutil
from dataclasses import asdict, replace
from datetime import UTC, datetime

import numpy as np
import pytest
from tests.loading import load
from tests.unit.imaging.datasets.sites import boxes, declare, nnunet, noise, save
from tests.unit.node.factories import FEDERATION, SITE, make_plan, refusal_of
from tests.unit.node.scoring import new_job, released, segmented, trainers_evaluation

from fedward.cases import by_split
from fedward.job_file import Job
from fedward.splits import place
from fedward_imaging.survey import survey
from fedward_node.gateway.records import counts_of
from fedward_node.gateway.storage.cohort_store import CohortStore
from fedward_node.trainer.cohort import CohortKeeper
from fedward_node.trainer.session import GatewayClient
from fedward_protocol.datasets.cohort import KEY_FILE, Cohort, Member
from fedward_protocol.datasets.enrolment import VARIABLE, CohortFolder
from fedward_protocol.job_token import StudyScope
from fedward_protocol.pki import gateway_name
from fedward_protocol.plan import Data, JobIdentity
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.scores.estimates.means import Moments
from fedward_protocol.scores.overall import WITHHELD
from fedward_protocol.wire import federation_pb2 as pb

pytestmark = pytest.mark.extended

NAMES = [f"Müller{number:02}" for number in range(25)]
DATA = Data(dataset="brats", modalities=("CT",), test_fraction=0.2)
MODEL = bytes(range(32))


def split_of(root, seed=0, **options):
    found = load(root, DATA, seed, lambda _: lambda case, _: case.name, **options)
    return {"training": found.training, "validation": found.validation, "test": found.test}


def without(split, *names):
    return {part: [name for name in cases if name not in names] for part, cases in split.items()}


@pytest.fixture
def data(tmp_path):
    return nnunet(tmp_path / "data", NAMES[:15])


@pytest.fixture
def start(site, data, tmp_path, monkeypatch):
    """Read the data as a trainer in a new pod does, and return its split."""
    pods = itertools.count()
    (tmp_path / KEY_FILE).write_bytes(b"k" * 32)

    async def start(seed=0, is_external=False, **token):
        state, file = tmp_path / f"pod-{next(pods)}", tmp_path / "job-token"
        file.write_bytes(envelope := site.envelope(**token))
        address, ca = f"127.0.0.1:{site.port}", site.folder / "tls/ca.crt"
        async with GatewayClient(address, gateway_name(SITE, FEDERATION), ca, file) as client:
            keeper = CohortKeeper(client, site.plan, data, state, file)
            await keeper.fetch(envelope)
            with monkeypatch.context() as patch:
                patch.setenv(VARIABLE, str(CohortFolder.of_trainer(state).path))
                try:
                    split = split_of(data, seed, is_external=is_external)
                except RefusedError:
                    await keeper.abandon(envelope)
                    raise
            await keeper.report(envelope)
            start.digests.append(keeper.training_digest)
        return split

    start.digests = []
    return start


async def test_added_cases_wait_and_move_nobody(site, data, start):
    first = await start(1)
    assert first == split_of(data, 1)  # as without a cohort, so that a job of 0.2 keeps its split
    nnunet(data, NAMES[15:])
    moved = split_of(data, 1)
    assert set(moved["test"] + moved["validation"]) & set(first["training"])

    await site.restart()
    assert await start(1) == first
    assert await start(1) == first

    fixed, grown = site.audit.of("cohort")
    assert fixed["patients"] == {"training": 9, "validation": 3, "test": 3}
    assert (fixed["waiting"], grown["waiting"], grown["digest"]) == (0, 10, fixed["digest"])


async def test_an_update_counts_as_the_same_until_a_training_case_leaves_or_is_corrected(data, start):
    first = await start()
    nnunet(data, NAMES[15:])
    correct(data, "mask", first["validation"][0])
    await start()
    correct(data, "mask", first["training"][0])
    await start()
    (data / "opt-out.txt").write_text(first["training"][1])
    await start()
    await start()

    initial, other_changes, corrected, opted_out, restarted = start.digests
    assert other_changes == initial
    assert len({initial, corrected, opted_out}) == 3
    assert restarted == opted_out


async def test_the_gateway_holds_no_name_and_no_unkeyed_hash(site, start):
    await start()
    stored = b"".join(path.read_bytes() for path in (site.folder / "gateway/cohorts").iterdir())
    stored += str(site.audit.records).encode()
    assert b"ller0" not in stored
    assert hashlib.sha256(NAMES[0].encode()).hexdigest()[:16].encode() not in stored
    assert not [
        path for path in (site.folder / "gateway").rglob("*") if path.is_file() and b"k" * 32 in path.read_bytes()
    ]


async def test_a_patient_who_opts_out_does_not_return(site, data, start):
    first = await start()
    leaving = [first["training"][0], first["test"][0]]
    (data / "opt-out.txt").write_text("\n".join([*leaving, "Müller99"]))
    (data / f"imagesTr/{leaving[1]}_0000.nii.gz").unlink()
    assert await start() == without(first, *leaving)
    before, after = site.audit.of("cohort")
    assert (after["left"], after["missing"], after["unknown_opt_outs"]) == (2, 0, 1)
    assert after["digest"] != before["digest"]

    (data / "opt-out.txt").unlink()
    assert await start() == without(first, *leaving)


@pytest.mark.parametrize("are_deleted", [False, True])
async def test_the_last_patients_of_a_site_are_erased_too(site, data, start, tmp_path, are_deleted):
    await start()
    page = tmp_path / "pod-1/labels.html"
    page.parent.mkdir()
    page.write_text(NAMES[0])
    (data / "opt-out.txt").write_text("\n".join(NAMES[:15]))
    for path in list(data.glob("*/*.nii.gz")) if are_deleted else ():
        path.unlink()
    with pytest.raises(RefusedError):
        await start()
    assert not page.exists()
    assert are_deleted or site.audit.of("cohort")[-1]["left"] == 15


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("opt-out.txt", "# withdrawn\r\n\r\n müller03 \r\n".encode("utf-8-sig")),
        ("Opt-Out.txt.txt", "Müller03".encode("utf-16")),
        ("opt-out.txt", "nobody, Müller03\n".encode()),
        ("opt-out.csv", '"Müller03";2026-03-04\n'.encode("cp1252")),
        ("opt-out.txt", "Mu\u0308ller03_0000.nii.gz # by letter".encode()),
    ],
)
def test_an_opt_out_counts_however_it_was_typed(data, name, content):
    patients = survey(data).statistics.patients
    (data / name).write_bytes(content)
    assert sorted(itertools.chain(*split_of(data).values())) == [each for each in NAMES[:15] if each != NAMES[3]]
    assert survey(data).statistics.patients == patients - 1


def test_one_listed_case_takes_its_patient_out_and_an_unreadable_list_everybody(data):
    declare(data, patients={name: name for name in NAMES} | {NAMES[0]: "one", NAMES[1]: "one"})
    (data / "opt-out.txt").write_text(NAMES[1])
    assert sorted(itertools.chain(*split_of(data).values())) == NAMES[2:15]
    (data / "opt-out.txt").write_bytes(b"PK\x03\x04\x00")
    with pytest.raises(RefusedError, match="save it as UTF-8"):
        split_of(data)


async def test_a_patient_who_is_held_back_returns_to_their_part_once_the_line_is_corrected(site, data, start):
    first = await start()
    doubted = first["validation"][0]
    (data / "opt-out.txt").write_text(doubted.replace("ü", "ue"))
    assert await start() == without(first, doubted)
    held = site.audit.of("cohort")[-1]
    assert (held["left"], held["unknown_opt_outs"]) == (0, 1)

    (data / "opt-out.txt").write_text(f"# {doubted} is somebody else")
    assert await start() == first


@pytest.mark.parametrize(
    ("layout", "line", "left_out"),
    [
        ("images/P{}_visit2_0000.nii.gz", "P1_visit2", {1}),
        ("images/P{}.nii.gz", "p1", {1}),
        ("P{}/scan.png", "P1", {1}),
        ("images/4711000{}.dcm", "47110001", {1}),
        ("1/P{}.png", "1", {1}),  # the folder of all names nobody, and the number nearly fits
        ("{}/scan.png", "7", {7}),
        ("images/P{}.dcm", "D:\\export\\P1.dcm", {1}),
    ],
)
def test_an_opt_out_counts_whatever_a_program_calls_its_patients(tmp_path, layout, line, left_out):
    (tmp_path / "opt-out.txt").write_text(line)
    cases = [{"image": tmp_path / layout.format(number), "number": number} for number in range(12)]
    job = Job(make_plan().model_dump(mode="json", by_alias=True), SITE, (tmp_path,), tmp_path)
    split = by_split(cases, place(cases, [f"subject {number}" for number in range(12)], job).splits)
    assert {case["number"] for case in split.training + split.validation + split.test} == set(range(12)) - left_out


async def test_changed_files_are_reported_and_no_trained_scan_is_scored(site, data, start):
    first = await start()
    trained, relabelled, *_ = first["training"]
    save(data / f"labelsTr/{relabelled}.nii.gz", boxes(1, 1, 2))
    images = data / "imagesTr"
    shutil.move(images / f"{trained}_0000.nii.gz", images / f"{first['test'][0]}_0000.nii.gz")

    assert await start() == without(first, trained, first["test"][0])
    record = site.audit.of("cohort")[-1]
    assert (record["changed_labels"], record["missing"]) == (1, 2)


def correct(data, what, name):
    """Change one case or the whole dataset."""
    match what:
        case "mask":
            save(data / f"labelsTr/{name}.nii.gz", boxes(1, 1, 2))
        case "names of labels":
            declare(data, labels={"background": 0, "liver": 2, "tumour": 1})
        case "values of labels":
            declare(data, labels={"background": 0, "tumour": 1, "liver": 2})
            for each in NAMES[:15]:
                save(data / f"labelsTr/{each}.nii.gz", boxes(2, 1))
        case "spacing":
            save(data / f"imagesTr/{name}_0000.nii.gz", noise(name), np.diag([3.0, 3, 3, 1]))
            save(data / f"labelsTr/{name}.nii.gz", boxes(1, 2), np.diag([3.0, 3, 3, 1]))


async def revision_at_hub(site, hub, update, **token):
    (await site.connect(**token)).cancel()
    await site.submit(update, **token)
    return hub.headers[-1].report.summaries.validation_revision


@pytest.mark.parametrize(
    ("what", "part", "changed", "revision"),
    [
        ("mask", "validation", (0, 1), 1),
        ("mask", "training", (0, 1), 0),
        ("mask", "test", (0, 1), 0),
        ("spacing", "validation", (1, 0), 1),
        ("names of labels", "validation", (0, 15), 1),
        ("values of labels", "validation", (0, 0), 0),
    ],
)
async def test_the_hub_learns_that_validation_cases_mean_something_else(
    site, hub, data, start, make_update, what, part, changed, revision
):
    correct(data, what, (await start())[part][0])
    await start()

    record = site.audit.of("cohort")[-1]
    assert (record["changed_scans"], record["changed_labels"]) == changed
    assert await revision_at_hub(site, hub, make_update()) == revision
    assert site.audit.of("update")[-1].get("validation_revision", 0) == revision


async def test_each_correction_of_a_case_counts_once(site, hub, data, start, make_update):
    name = (await start())["validation"][0]
    for mask in (boxes(1, 1, 2), boxes(1, 1, 2), boxes(2, 1)):
        save(data / f"labelsTr/{name}.nii.gz", mask)
        await site.restart()
        await start()
    assert await revision_at_hub(site, hub, make_update()) == 2


async def test_a_cohort_of_0_11_is_accepted_and_later_corrections_count(site, hub, data, start, make_update):
    first = await start()
    store = CohortStore(site.folder / "gateway")
    store.change_cohort(site.plan.job.uid, Cohort.without_other_names)
    assert await start() == first
    assert await revision_at_hub(site, hub, make_update()) == 0

    correct(data, "names of labels", "")
    await start()
    assert await revision_at_hub(site, hub, make_update(2)) == 1


async def test_the_count_of_corrections_stays_here_with_withheld_scores(site, hub, data, start, make_update):
    name = (await start())["validation"][0]
    await revision_at_hub(site, hub, make_update(), min_cases=2)
    correct(data, "mask", name)
    await start()
    assert await revision_at_hub(site, hub, make_update(2), min_cases=2) == 0
    assert list(hub.headers[-1].report.metrics) == [WITHHELD]


@pytest.mark.parametrize(("what", "revision"), [("opt-out", 0), ("deletion", 0), ("mask", 1)])
async def test_noisy_scores_do_not_show_that_a_validation_patient_has_left(site, data, start, what, revision):
    new_job(site, epsilon=8, classifies=False)
    name = (await start())["validation"][0]
    if what == "opt-out":
        (data / "opt-out.txt").write_text(name)
    elif what == "deletion":
        (data / f"labelsTr/{name}.nii.gz").unlink()
    correct(data, what, name)
    await start()

    left = await released(site, trainers_evaluation(site, segmented([0.2, 0.9])))

    assert left.summaries.noisy_means
    assert left.summaries.validation_revision == revision


@pytest.mark.parametrize("known_by", ["model", "name", "ancestor"])
async def test_a_job_scores_no_patient_that_its_first_model_was_trained_on(site, hub, data, start, known_by):
    first = await start()
    if known_by == "model":
        call = await site.connect(keep_models=0)
        hub.send(pb.HubMessage(finish=pb.Finish(model=pb.ModelRef(round=3, digest=MODEL))))
        await call.read()
        call.cancel()
    nnunet(data, NAMES[15:])
    site.plan = site.plan.model_copy(update={"model": site.plan.model.model_copy(update={"initial": MODEL.hex()})})
    if known_by == "ancestor":  # the site took no part in the job between the two
        site.plan = site.plan.model_copy(update={"ancestors": site.plan.lineage})
    parent = {"initial_job": "brain"} if known_by == "name" else {}

    second = await start(7, job=JobIdentity(name="second", namespace="research", uid="uid-second"), **parent)
    assert set(first["training"]) & set(split_of(data, 7)["test"] + split_of(data, 7)["validation"])
    assert all(set(first[part]) <= set(second[part]) for part in first)
    assert sum(map(len, second.values())) == 25

    third = JobIdentity(name="third", namespace="research", uid="uid-third")
    tested = await start(is_external=True, job=third, initial_job="second")
    assert sorted(tested["test"]) == sorted(second["test"])


async def test_another_key_is_refused_instead_of_moving_the_split(start, tmp_path):
    await start()
    (tmp_path / KEY_FILE).write_bytes(b"x" * 32)
    with pytest.raises(RefusedError, match="key for cohorts has changed"):
        await start()


async def test_the_gateway_accepts_neither_names_nor_another_split(site, start):
    await start()
    call = site.stub().ReadCohort(pb.ReadCohortRequest(), metadata=site.metadata())
    cohort = Cohort.parse(b"".join([chunk.data async for chunk in call]))

    def keep(**change):
        text = replace(cohort, members=tuple(replace(each, **change) for each in cohort.members)).to_json()
        return site.stub().KeepCohort(iter([pb.Chunk(data=text)]), metadata=site.metadata())

    assert await refusal_of(keep(split="test")) is Reason.PLAN_MISMATCH
    assert await refusal_of(keep(patient="Erika Mustermann")) is Reason.MALFORMED


async def test_min_cases_counts_the_cohorts_patients(site, hub, start, make_update):
    await start()  # 9 training and 3 validation patients, whatever the trainer reports
    (await site.connect(min_cases=5)).cancel()
    assert (await hub.receive("hello")).validation_cases == 0
    await site.submit(make_update(), min_cases=5)
    assert not hub.headers[0].report.metrics
    assert (await site.submit(make_update(2), min_cases=10)).refusal.reason == Reason.TOO_FEW_CASES


async def test_no_mean_counts_more_cases_than_the_cohort_has(site, hub, start, make_update):
    await start()
    (await site.connect(site.hello(validation_cases=0))).cancel()
    await site.submit(make_update())  # a Dice of 0.7 over 5 cases
    dice = hub.headers[0].report.metrics["dice"]
    assert (dice.sum, dice.count) == (pytest.approx(2.1), 3)


async def test_no_mean_of_a_test_counts_more_cases_than_the_cohort_has(site, hub, start):
    site.plan = site.plan.model_copy(update={"data": DATA})
    await start()
    call = await site.connect()
    hub.send(pb.HubMessage(evaluate=pb.Evaluate(model=pb.ModelRef(digest=MODEL), test=True)))
    await call.read()
    voxels = {"dice": pb.MeanMetric(sum=700, count=1000)}
    await call.write(pb.SiteMessage(evaluation=pb.Evaluation(model_digest=MODEL, test=True, metrics=voxels)))
    dice = (await hub.receive("evaluation")).metrics["dice"]
    call.cancel()
    assert (dice.sum, dice.count) == (pytest.approx(2.1), 3)


async def test_the_labels_of_one_case_do_not_pass_for_enough_cases(site, hub, make_update):
    (await site.connect(site.hello(validation_cases=1), min_cases=5)).cancel()
    assert (await hub.receive("hello")).validation_cases == 0
    await site.submit(make_update(), min_cases=5)
    assert not hub.headers[0].report.metrics


def keep_cohort(site, part, cases):
    """Store a cohort of ten training patients, and of patients with these numbers of cases in one more split."""
    sizes = [("training", 1)] * 10 + [(part, count) for count in cases]
    members = [
        Member(f"{patient:08x}{case:08x}", f"{patient:016x}", own)
        for patient, (own, count) in enumerate(sizes)
        for case in range(count)
    ]
    chunk = pb.Chunk(data=Cohort(members=tuple(members)).to_json())
    return site.stub().KeepCohort(iter([chunk]), metadata=site.metadata())


@pytest.mark.parametrize("names_patients", [False, True])
@pytest.mark.parametrize(
    ("cases", "announced", "count", "min_cases", "released"),
    [
        ([1] * 10, 100, 10, 5, None),  # the ten slices of one patient
        ([1] * 10, 100, 50, 5, 50),
        ([1] * 10, 100, 90, 5, 100),  # all but one patient
        ([1] * 10, 100, 10, 0, 10),
        ([1] * 10, 10, 5, 5, 5),
        ([9] + [1] * 9, 18, 9, 5, None),  # the nine scans of one patient
        ([9] + [1] * 9, 18, 18, 5, 18),
        ([], 100, 100, 5, None),
        ([], 100, 100, 0, 100),
    ],
)
async def test_a_count_above_the_cohorts_does_not_pass_for_more_patients(
    site, hub, make_update, cases, announced, count, min_cases, released, names_patients
):
    await keep_cohort(site, "validation", cases)
    (await site.connect(site.hello(validation_cases=announced), min_cases=min_cases)).cancel()
    update = make_update()
    report = update.header.report
    for name, own in {"dice": announced, "recall": count}.items():
        report.metrics[name].CopyFrom(pb.MeanMetric(sum=own / 2, count=own))
        if names_patients:  # each slice as a patient of its own
            report.summaries.moments[name].CopyFrom(pb.Moments(**asdict(Moments(own, own, own / 2, own / 4, own / 8))))
            report.summaries.group_sizes[name].patients = own

    await site.submit(update, min_cases=min_cases)

    sent = hub.headers[0].report.metrics
    assert (sent["recall"].count if "recall" in sent else None) == released
    has_enough = len(cases) >= min_cases
    assert ("dice" in sent, (await hub.receive("hello")).validation_cases) == (has_enough, announced * has_enough)


@pytest.mark.parametrize(
    ("patients", "slices", "samples", "validated", "outcome"),
    [
        (2, 10, 10, 10, "refused"),
        (6, 10, 30, 30, "refused"),  # three patients may train
        (20, 10, 190, 10, "withheld"),  # the slices of one patient
        (20, 10, 150, 50, "sent"),
        (30, 1, 20, 10, "sent"),
    ],
)
async def test_without_a_cohort_min_cases_counts_the_datasets_patients(
    site, hub, make_update, patients, slices, samples, validated, outcome
):
    found = pb.DatasetPatients(patients=patients, cases=patients * slices, most_cases=[slices] * min(patients, 5))
    hello = site.hello(training_cases=0, validation_cases=validated, dataset_patients=found)
    if patients < 5:
        assert await refusal_of(site.connect(hello, min_cases=5)) is Reason.TOO_FEW_CASES
        return
    (await site.connect(hello, min_cases=5)).cancel()
    update = make_update()
    update.header.samples = samples
    update.header.report.metrics["dice"].CopyFrom(pb.MeanMetric(sum=1, count=validated))

    reply = await site.submit(update, min_cases=5)

    assert (reply.refusal.reason == Reason.TOO_FEW_CASES) == (outcome == "refused")
    assert any("dice" in header.report.metrics for header in hub.headers) == (outcome == "sent")
    assert not (await hub.receive("hello")).HasField("dataset_patients")


async def test_the_slices_of_one_test_patient_do_not_pass_for_enough_patients(site, hub):
    site.plan = site.plan.model_copy(update={"data": DATA})
    await keep_cohort(site, "test", [1] * 10)
    call = await site.connect(min_cases=5)
    hub.send(pb.HubMessage(evaluate=pb.Evaluate(model=pb.ModelRef(digest=MODEL), test=True)))
    await call.read()
    slices = {"dice": pb.MeanMetric(sum=70, count=100), "recall": pb.MeanMetric(sum=7, count=10)}
    await call.write(pb.SiteMessage(evaluation=pb.Evaluation(model_digest=MODEL, test=True, metrics=slices)))
    sent = (await hub.receive("evaluation")).metrics
    call.cancel()
    assert {name: (mean.sum, mean.count) for name, mean in sent.items()} == {"dice": (pytest.approx(7), 10)}


async def test_a_studys_jobs_hold_out_the_same_scans_until_a_patient_withdraws(site, data, start):
    study = StudyScope(job=site.plan.job.uid, since=datetime.now(UTC))
    second, third = (JobIdentity(namespace="research", name=name, uid=f"uid-of-{name}") for name in ("second", "third"))
    first = await start(1)  # without the study in its token, as with release 0.9
    nnunet(data, NAMES[15:])
    assert await start(1, job=second, study=study) == first | {"training": first["training"] + NAMES[15:]}
    counts = counts_of(site.folder / "gateway", ["brats"])
    assert [(each.patients, each.test) for each in counts] == [(15, 3), (25, 3)]

    (data / "opt-out.txt").write_text(first["test"][0])
    for job in (third, second):
        with pytest.raises(RefusedError) as refused:
            await start(1, job=job, study=study)
        assert refused.value.reason is Reason.HELD_OUT_CHANGED
    assert site.audit.of("cohort")[-1]["left"] == 1
