"""What a private job's plan depends on, and whom its guarantee names."""

import json
from datetime import UTC, datetime

import nibabel
import numpy as np
import pytest
import yaml

from fedward_cli.errors import InputError
from fedward_cli.folders.run import Attempt, Folder
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.guarantees import guarantees
from fedward_cli.jobs.loading import load_job
from fedward_cli.local.attempts import begin
from fedward_cli.local.credentials import write_job_tokens
from fedward_cli.local.numbering import clear_false_start
from fedward_cli.observation.observe import History
from fedward_cli.observation.outcome import Ending, result_of
from fedward_cli.records import RESULT, Problem, write_record
from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.splits.patients import group_cases
from fedward_imaging.survey import survey
from fedward_node.gateway.budgets.ledger import Ledger
from fedward_protocol.datasets.inspection import Report
from fedward_protocol.job_token import JobToken
from fedward_protocol.privacy.composition import planned_loss

PRIVATE = {"differentialPrivacy": {"targetEpsilon": 3}}
SHAPE = (64, 64, 4)


def save(path, values):
    path.parent.mkdir(parents=True, exist_ok=True)
    nibabel.save(nibabel.Nifti1Image(values, np.diag([1, 1, 5, 1.0])), path)


def scan(seed):
    return np.random.default_rng(seed).normal(100, 10, SHAPE).astype(np.float32)


def box(start, stop):
    mask = np.zeros(SHAPE, np.uint8)
    mask[start:stop, 10:50, 1:3] = 1
    return mask


def write_nnunet(folder, cases=6, **declared):
    for number in range(cases):
        save(folder / f"imagesTr/c{number}_0000.nii", scan(number))
        save(folder / f"labelsTr/c{number}.nii", box(10, 30 + number))
    description = {"channel_names": {"0": "t2w"}, "labels": {"background": 0, "liver": 1}, "file_ending": ".nii"}
    (folder / "dataset.json").write_text(json.dumps(description | declared))
    return folder


def configured(folder, training=PRIVATE, privacy=None, **data):
    spec = {"model": {"auto": {"effort": "quick"}}, "data": {"dataset": "data", **data}, "training": training}
    privacy = {"exactResults": True} | (privacy or {})
    dataset = {"name": "data", "volume": {"hostPath": {"path": str(folder)}}, "share": "statistics"}
    policy = {"privacy": privacy, "datasets": [dataset]}
    documents = [
        {"apiVersion": "fedward.io/v1alpha1", "kind": kind, "metadata": {"name": "north"}, "spec": content}
        for kind, content in (("FederatedJob", spec | {"sites": {"names": ["north"]}}), ("SitePolicy", policy))
    ]
    folder.with_suffix(".yaml").write_text(yaml.safe_dump_all(documents))
    return configure_job(load_job(folder.with_suffix(".yaml")), lambda _: None)


@pytest.mark.parametrize("training", [PRIVATE, {"differentialPrivacy": {"noiseMultiplier": 2}}, {}])
def test_one_patients_masks_change_only_a_plan_without_privacy(tmp_path, training):
    folder = tmp_path / "north"
    for number in range(5):
        save(folder / f"p{number}/mri.nii", scan(number))
        save(folder / f"p{number}/segmentations/liver.nii", box(10, 11))
        save(folder / f"p{number}/segmentations/spleen.nii", box(40, 41))
    before = configured(folder, training).configuration

    # These are thicker, overlap, and have another order of sizes.
    save(folder / "p0/segmentations/liver.nii", box(10, 40))
    save(folder / "p0/segmentations/spleen.nii", box(5, 60))

    assert (configured(folder, training).configuration == before) == bool(training)


def test_as_many_training_patients_get_the_same_rate_whether_the_others_validate_or_test(tmp_path):
    folder = write_nnunet(tmp_path / "north", cases=25)
    splits = [{"validationFraction": 0.4}, {"validationFraction": 0.2, "testFraction": 0.2}]
    without_test, with_test = (configured(folder, **each).plan() for each in splits)
    assert with_test.model.is_probe
    assert with_test.training.optimizer.lr == without_test.training.optimizer.lr


def test_as_many_training_cases_get_as_many_steps_whether_the_others_validate_or_test(tmp_path):
    folder = write_nnunet(tmp_path / "north", cases=25)
    splits = [{"validationFraction": 0.6}, {"validationFraction": 0.2, "testFraction": 0.4}]
    without_test, with_test = (configured(folder, {"batchSize": 1}, **each).plan() for each in splits)
    assert (with_test.training, with_test.rounds.count) == (without_test.training, without_test.rounds.count)


@pytest.mark.parametrize(
    ("declared", "data", "unit"),
    [
        ({}, {}, "case"),
        ({"patients": {"c0": "A", "c1": "A"}}, {}, "case"),
        ({}, {"patientPattern": "^(P[0-9]+)"}, "case"),
        ({"oneCasePerPatient": True}, {}, "patient"),
        ({"patientPattern": "^(c[0-9])"}, {}, "patient"),
    ],
)
def test_only_declared_patients_get_a_guarantee_and_a_budget(tmp_path, declared, data, unit):
    job = configured(write_nnunet(tmp_path / "north", **declared), privacy={"patientBudget": {"epsilon": 3}}, **data)

    (stated,) = guarantees(job, job.plan())
    assert f"each training {unit} " in stated["summary"]
    assert "statistics" in stated["summary"].partition("nothing limits")[2]
    job.check_local(is_new=unit == "patient")
    if unit == "case":
        with pytest.raises(InputError, match="oneCasePerPatient"):
            job.check_local()


def test_a_local_job_that_replaces_a_false_start_gets_the_budget_that_was_reserved_for_it(tmp_path):
    data, privacy = write_nnunet(tmp_path / "north", oneCasePerPatient=True), {"patientBudget": {"epsilon": 3}}
    folder, now = Folder(tmp_path / "out"), datetime.now(UTC)
    folder.make()
    folder.gateway("north").mkdir(parents=True)
    ledger = Ledger(folder.gateway("north") / "ledger.db")
    for fraction in (0.2, 0.3):
        job = configured(data, privacy=privacy, validationFraction=fraction)
        clear_false_start(folder, job)
        attempt = begin(folder, job, again=True)
        write_job_tokens(folder, job, attempt, "localhost:1", now)
        token = JobToken.model_validate_json(json.loads(folder.job_token("north").read_bytes())["token"])

        ledger.reserve(token, planned_loss(attempt.plan, "north"))

        assert list(ledger.reservations("data")) == [attempt.plan.job.uid]
        write_record(folder.out / RESULT, result_of(attempt, History(folder.out), now, Ending("Failed")))


@pytest.mark.parametrize("is_local", [True, False])
def test_a_completed_job_without_scores_says_once_that_it_cannot_judge_its_model(tmp_path, is_local):
    job, now = configured(write_nnunet(tmp_path / "north")), datetime.now(UTC)
    assert any("may end without any score" in each.message for each in job.cautions())
    warnings = tuple(Problem.of(each) for each in job.cautions(has_run=True) if is_local)
    result = result_of(Attempt(job.plan(), 1), History(tmp_path), now, Ending("Completed", now, problems=warnings))

    (found,) = (each for each in result.problems if "no held-out patient was scored" in each.detail)
    assert "performance is unknown" in found.statement
    assert not any("may end without any score" in each.detail for each in result.problems)


def test_a_table_with_one_scan_for_each_patient_declares_them_and_keeps_the_split(tmp_path):
    before = survey(write_nnunet(tmp_path))
    (tmp_path / "labels.csv").write_text("case,patient\n" + "".join(f"c{n},P{9 - n}\n" for n in range(6)))
    after = survey(tmp_path)

    assert after.cases_used == before.cases_used
    reports = [
        Report(each.inspection, patients=6, declares_patients=each.declares_patients) for each in (before, after)
    ]
    assert [Report.read("".join(each.parts())).declares_patients for each in reports] == [False, True]


@pytest.mark.parametrize("pattern", ["^(P[0-9]+)", "(.*)"])
@pytest.mark.parametrize("name", ["sub-{}_ses-{}", "BraTS-GLI-0000{}-00{}", "scan{}_jpg.rf.0123456789abcde{}"])
def test_a_jobs_pattern_never_divides_what_the_names_have_grouped(name, pattern):
    names = [name.format(patient, visit) for patient in range(4) for visit in range(3)]
    assert len(set(group_cases([Case(name, {}, None) for name in names], pattern))) == 4
