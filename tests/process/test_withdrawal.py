"""A real classifier: one patient opts out before a run is continued, and another is erased afterwards."""

import asyncio
import shutil

import numpy as np
import pytest
import yaml
from PIL import Image
from tests.process.in_process import fedward
from tests.process.patient_traces import files_naming
from tests.process.stored_files import undocumented_in_run
from tests.unit.imaging.classification.factories import published_backbone
from tests.unit.node.factories import Audit
from tests.unit.protocol.job_tokens import job_token

from fedward_cli.folders.run import Folder
from fedward_cli.folders.run_cohorts import key_file
from fedward_cli.folders.site_copy import read_folder
from fedward_cli.records import read_result
from fedward_node.gateway.audit_log.audit import read_records
from fedward_node.gateway.storage.cohorts import Cohorts
from fedward_protocol.datasets.cohort import Cohort, pseudonym
from fedward_protocol.files import digest_file
from fedward_protocol.kept_models import list_models
from fedward_protocol.splits import validation_patients
from fedward_protocol.tensors import read_tensors, write_tensors

pytestmark = [
    pytest.mark.process,
    pytest.mark.extended,
    pytest.mark.torch,
    pytest.mark.usefixtures("classification_server"),
]

PATIENTS = {f"Patient{number:02}" for number in range(40)}
VALIDATION = sorted(validation_patients(PATIENTS, PATIENTS, 0.3, 0))
LEAVING, ERASED, STAYING, *_ = VALIDATION
WITH_LYMPHOMA = {VALIDATION[-1], min(PATIENTS.difference(VALIDATION))}


def write_study(root):
    random = np.random.default_rng(0)
    (root / "north").mkdir()
    rows = ["image,patient,diagnosis"]
    for number, patient in enumerate([*VALIDATION, *sorted(PATIENTS.difference(VALIDATION))]):
        Image.fromarray(random.integers(20, 230, (28, 28), np.uint8)).save(root / f"north/{patient}left.png")
        diagnosis = "lymphoma" if patient in WITH_LYMPHOMA else ("malignant", "benign")[number % 2]
        rows.append(f"{patient}left.png,{patient},{diagnosis}")
    for patient in (LEAVING, ERASED):  # the trainer's log names a damaged case
        (root / f"north/{patient}right.png").write_bytes(b"damaged")
        rows.append(f"{patient}right.png,{patient},benign")
    (root / "north/labels.csv").write_text("\n".join(rows))
    targets = [{"name": "diagnosis", "classes": ["benign", "malignant"]}]
    window = {"method": "window", "lower": 0, "upper": 255}
    job = {
        "sites": {"names": ["north"]},
        "model": {"network": {"name": "DINOv2", "pretrained": "facebook/dinov2-small", "args": {"depth": 1}}},
        "data": {"dataset": "data", "modalities": ["image"], "targets": targets, "validationFraction": 0.3},
        "training": {"patch": [28, 28], "normalization": [window], "penalties": [1.0]},
        "evaluation": {"every": 20},
        "rounds": {"count": 20},
    }
    datasets = [{"name": "data", "volume": {"hostPath": {"path": "north"}}, "share": "statistics"}]
    privacy = {"exactResults": True, "minCases": 3}
    policy = {"datasets": datasets, "privacy": privacy, "keepCaseScores": True, "keepModels": 2}
    documents = [
        {"apiVersion": "fedward.io/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec}
        for kind, name, spec in (("FederatedJob", "lesions", job), ("SitePolicy", "north", policy))
    ]
    (root / "job.yaml").write_text(yaml.safe_dump_all(documents))


def fingerprints(folder, patient):
    own = pseudonym(key_file(folder).read_bytes(), patient)
    paths = [*folder.run.glob("gateways/*/cohorts/*.members.json"), *folder.run.glob("trainers/*/cohort/*.json")]
    members = [each for path in paths for each in Cohort.parse(path.read_bytes()).members if each.patient == own]
    return {mark for each in members for mark in (each.image, each.label)} - {""}


def facts(folder, *events):
    return [each["facts"] for each in read_records(folder.audit("north")) if each["event"] in events]


@pytest.fixture(scope="module")
def run(tmp_path_factory, classification_server):
    published_backbone()
    root = tmp_path_factory.mktemp("withdrawal")
    write_study(root)
    command = ("run", root / "job.yaml", f"--out={root / 'out'}")
    fedward(*command)
    assert {".csv", ".gz", ".log"} <= {path.suffix for path in files_naming(root / "out", LEAVING)}
    (root / "north/opt-out.txt").write_text(LEAVING)
    fedward(*command, "--rounds=21")
    return Folder(root / "out")


def test_no_file_names_a_patient_who_has_opted_out(run):
    assert (files_naming(run.out, LEAVING), fingerprints(run, LEAVING)) == ([], set())
    assert run.out / "earlier/rounds-20/run/trainers/north/cases.csv" in files_naming(run.out, STAYING)
    assert {each["cause"] for each in facts(run, "erased")} == {"opt-out"}


def test_the_released_numbers_of_each_class_do_not_change_with_an_opt_out(run):
    histograms = [
        each["histograms"]["malignant"] for each in facts(run, "update", "evaluation") if "histograms" in each
    ]
    counts = {
        tuple(sum(cell[1] for cell in each[side]["cells"]) for side in ("positive", "negative")) for each in histograms
    }
    assert counts == {(6, 5)}
    result = read_result(run.out)
    assert (result.model.round, result.score) == (21, None)
    assert any("north end early" in each.detail for each in result.problems)


def test_no_check_of_labels_leaves_after_an_opt_out(run):
    assert [each["round"] for each in facts(run, "update", "evaluation") if "label_check" in each] == [20]


def test_patients_of_a_class_that_the_job_does_not_list_are_counted(run):
    hello = facts(run, "attend")[0]
    assert (hello["training_cases"], hello["validation_cases"]) == (28, 12)
    assert {each["samples"] for each in facts(run, "update")} == {28}
    # The loss of a head of zeros would otherwise show the share of such patients.
    assert facts(run, "update")[0]["loss"] == pytest.approx(np.log(2))


def test_the_cohort_does_not_show_who_has_the_same_diagnosis(run):
    assert fingerprints(run, STAYING).isdisjoint(fingerprints(run, VALIDATION[4]))


def test_one_command_lists_and_erases_a_patient_and_keeps_the_others(run, tmp_path):
    folder = Folder(shutil.copytree(run.out, tmp_path / "out"))
    table = folder.trainer("north") / "cases.csv"
    others = [line for line in table.read_bytes().splitlines() if ERASED.encode() not in line]
    ask = ("audit", "patient", f"--from={folder.out}")
    listed = fedward(*ask, ERASED)
    assert "held: perhaps thumbnails" in listed
    assert read_result(folder.out).model.digest[:12] in listed
    assert f"final model {read_result(folder.out).model.announced_digest[:12]}" in listed
    assert ("trainers/north/cases.csv" in listed, table in files_naming(folder.out, ERASED)) == (True, True)
    assert "evidence for" in (folder.out / "report.html").read_text()

    fedward(*ask, f"{ERASED}left", "--erase")

    assert "evidence for" not in (folder.out / "report.html").read_text()
    assert not (folder.out / "examples/north.npz").exists()
    assert (files_naming(folder.out, ERASED), fingerprints(folder, ERASED)) == ([], set())
    assert table.read_bytes().splitlines() == others
    assert "held:" not in fedward(*ask, ERASED)
    *_, of_job, of_record = facts(folder, "erased")
    assert (of_job["cause"], of_record["cause"], of_record["checked_cases"]) == ("request", "request", True)
    fedward("audit", "verify", folder.out)
    store = folder.gateway("north") / "models"
    for receipt in list_models(store).models:
        for name, file in receipt.files.items():
            assert digest_file(store / receipt.plan_digest / name).digest.hex() == file.sha256
    assert "Nothing was erased" in fedward(*ask, "Patient99", "--erase", code=1)


def test_a_site_without_the_weights_takes_the_researchers_file_or_the_announced_one(run, tmp_path):
    state = shutil.copytree(run.gateway("north"), tmp_path / "state")
    model = read_result(run.out).model
    receipt = next(each for each in list_models(state / "models").models if each.model.sha256 == model.announced_digest)
    announced = (state / "models" / receipt.plan_digest / "model.safetensors").rename(tmp_path / "announced")
    get = ("models", "get", receipt.plan_digest, f"--from={state}")
    for weights in (announced, run.model):
        fedward(*get, f"--weights={weights}", f"--out={tmp_path / 'copy'}")
        assert digest_file(read_folder(tmp_path / "copy")[1]).digest.hex() == model.digest

    damaged, other = tmp_path / "damaged", tmp_path / "other"
    damaged.write_bytes(run.model.read_bytes()[:-1] + b"\x01")
    write_tensors(other, {name: values + 1 for name, values in read_tensors(announced).items()})
    fedward("models", "strip", other, f"--out={tmp_path / 'stripped'}")
    for weights in (damaged, tmp_path / "stripped"):
        fedward(*get, f"--weights={weights}", f"--out={tmp_path / 'refused'}", code=2)
    assert not (tmp_path / "refused").exists()


def test_the_researchers_file_is_recognised_by_the_sites_that_received_the_model(run, tmp_path):
    state = shutil.copytree(run.gateway("north"), tmp_path / "state")
    later = job_token(dataset="data")
    cohort = asyncio.run(Cohorts(state, Audit()).read(later, read_result(run.out).model.digest))
    assert pseudonym(key_file(run).read_bytes(), STAYING) in {each.patient for each in cohort.earlier}

    without_models = shutil.copytree(run.out, tmp_path / "out", ignore=shutil.ignore_patterns("models"))
    assert read_result(run.out).model.digest[:12] in fedward("audit", "patient", STAYING, f"--from={without_models}")


def test_the_manual_lists_every_file_that_a_job_leaves_and_those_that_name_patients(run):
    assert undocumented_in_run(run, "north", "Patient") == []
