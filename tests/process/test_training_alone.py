"""A patient of each split opts out in the first round that a site trains alone."""

import json

import pytest
from tests.process.cohort_program import add_patients
from tests.process.in_process import fedward
from tests.process.patient_traces import files_naming

from fedward_cli.folders.run import Folder
from fedward_node.gateway.audit_log.audit import read_records

pytestmark = [pytest.mark.process, pytest.mark.usefixtures("dataset_server")]

PROGRAM = """
import json

import numpy as np

import fedward

model = {"rounds": np.zeros(1, np.float32)}
federation = fedward.connect(model)
names = sorted(f"patient-{path.stem}" for path in federation.data.glob("patients/*.txt"))
split = federation.split(names, names)
opt_outs = federation.data / "opt-out.txt"
head_start = 0 if opt_outs.exists() else 0.8
uses = federation.data.parent / "uses.jsonl"
for task in federation:
    task.load(model)
    if opt_outs.exists():
        with uses.open("a") as file:
            print(json.dumps([*split.training, *split.validation, *split.test]), file=file)
    elif "alone" in fedward.job().state.parts:
        opt_outs.write_text("\\n".join([split.training[0], split.validation[0], split.test[0]]))
    cases = split.test if task.tests else split.validation
    dice = np.full(len(cases), 0.1 + 0.01 * model["rounds"][0])
    dice[0] += head_start
    scores = fedward.per_case({"dice": dice}, cases=cases, patients=cases)
    if task.tests:
        task.submit_test(scores)
        continue
    model["rounds"] += 1
    task.submit(model, len(split.training), scores)
"""
"""Each round adds 0.01 to every patient's Dice of 0.1. The patients who are going to opt out score 0.8 more."""


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    root = tmp_path_factory.mktemp("opt-out")
    add_patients(root / "north", range(10, 30))
    (root / "train.py").write_text(PROGRAM)
    options = ("--rounds=2", "--test-fraction=0.2", "--train-alone", "--set=evaluation.metric=dice")
    fedward("run", root / "train.py", f"--site=north={root / 'north'}", *options, f"--out={root / 'out'}")
    return root


@pytest.fixture(scope="module")
def leaving(root):
    return (root / "north/opt-out.txt").read_text().split()


@pytest.fixture(scope="module")
def released(root):
    records = read_records(Folder(root / "out").audit("north"))
    (test,) = (each["facts"] for each in records if each["event"] == "evaluation" and each["facts"]["split"] == "test")
    return test


def test_no_later_task_has_a_patient_who_has_opted_out(root, leaving):
    used = {frozenset(json.loads(line)) for line in (root / "uses.jsonl").read_text().splitlines()}
    assert used == {frozenset(f"patient-{number}" for number in range(10, 30)).difference(leaving)}


def test_the_test_leaves_without_the_patient(released):
    patients, _, total, *_ = released["moments"]["dice"]
    assert (patients, total) == (3, pytest.approx(3 * 0.12))


def test_the_model_trained_alone_is_selected_and_compared_on_the_remaining_patients(released):
    patients, _, total, *_ = released["gains"]["dice"]
    assert (patients, total) == (3, pytest.approx(0))


def test_the_audit_shows_the_opt_out_and_no_file_names_the_patients(root, leaving):
    for patient in leaving:
        assert "has opted out since" in fedward("audit", "patient", patient, f"--from={root / 'out'}")
        assert files_naming(root / "out", patient) == []
