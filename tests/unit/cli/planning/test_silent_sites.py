"""A job file's policies keep statistics out of its plan, and a silent site checks that plan against its dataset."""

import json
import shutil

import nibabel
import pytest
import yaml
from tests.unit.cli.scans import LABELS, write_site

from fedward_cli.errors import InputError
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.loading import load_job
from fedward_imaging.segmentation.cases import load_cases
from fedward_protocol.reasons import Reason, RefusedError

pytestmark = pytest.mark.torch
PATIENTS = [f"p{number}" for number in range(7)]


@pytest.fixture
def root(tmp_path):
    write_site(tmp_path / "north", PATIENTS)
    write_site(tmp_path / "east", PATIENTS, spacing=(2, 2, 2))
    return tmp_path


def plan_of(root, *overrides, north="statistics", east="name"):
    job = {"model": {"auto": {}}, "data": {"dataset": "data"}, "sites": {"names": ["north", "east"]}}
    resources = [("FederatedJob", "job", job)]
    for site, share in {"north": north, "east": east}.items():
        dataset = {"name": "data", "volume": {"hostPath": {"path": site}}, "share": share}
        resources.append(("SitePolicy", site, {"datasets": [dataset], "privacy": {"exactResults": True}}))
    documents = [
        {"apiVersion": "fedward.io/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec}
        for kind, name, spec in resources
    ]
    (root / "job.yaml").write_text(yaml.safe_dump_all(documents))
    return configure_job(load_job(root / "job.yaml", overrides), print, runs_here=False).plan()


def declare(folder, **fields):
    file = folder / "dataset.json"
    file.write_text(json.dumps(json.loads(file.read_text()) | fields))


def refusal(root, plan):
    try:
        load_cases([root / "east"], plan, 1, site="east")
    except RefusedError as refused:
        return refused.reason
    return None


def test_nothing_of_a_silent_sites_data_shapes_the_plan(root):
    before = plan_of(root)
    write_site(root / "east", [*PATIENTS, *"abcdefgh"], spacing=(3, 3, 3))
    declare(root / "east", labels={"background": 0, **LABELS, "cyst": 9})
    assert plan_of(root) == before


def test_a_shared_count_shapes_the_plan(root):
    write_site(root / "east", [f"p{number}" for number in range(60)])
    assert plan_of(root, east="counts") == plan_of(root, "model.auto.patients={east: 60}") != plan_of(root)


def test_a_job_without_model_auto_takes_no_labels_from_a_silent_site(root):
    explicit = ("model={network: {}}", "rounds.count=1")
    assert set(plan_of(root, *explicit, east="statistics").data.regions) == set(LABELS)
    with pytest.raises(InputError, match=r"data\.regions"):
        plan_of(root, *explicit)


def test_a_site_that_shares_no_name_must_be_described_as_for_a_hub(root):
    with pytest.raises(InputError, match=r"model\.auto\.patients"):
        plan_of(root, east="none")
    assert plan_of(root, "model.auto.patients={east: 7}", east="none") == plan_of(root)


def test_without_statistics_the_named_fields_give_a_plan_that_reads_the_data(root):
    with pytest.raises(InputError, match=r"model\.auto\.scanSize"):
        plan_of(root, north="name")
    auto = "model.auto={scanSize: [16, 16, 16], scanSpacing: [1, 1, 1], patients: {north: 7, east: 7}}"
    plan = plan_of(root, auto, "data.modalities=[ct]", "data.regions={liver: [liver]}", north="name")
    assert refusal(root, plan) is None


@pytest.mark.parametrize(
    ("declared", "code"),
    [
        ({}, None),
        ({"labels": {"background": 0, **LABELS, "cyst": 9}}, Reason.LABEL_CONVENTION),
        ({"labels": {"background": 0, **LABELS, "cyst": 9}, "undrawn": ["cyst"]}, None),
        ({"labels": {"background": 0, "milz": 3, "liver": 7}}, Reason.LABEL_CONVENTION),
        ({"channel_names": {"0": "T2"}}, Reason.MODALITY_MISSING),
    ],
)
def test_a_silent_site_stops_with_a_code_if_its_declarations_do_not_fit(root, declared, code):
    declare(root / "east", **declared)
    assert refusal(root, plan_of(root)) == code


@pytest.mark.parametrize(("is_declared", "code"), [(True, None), (False, Reason.LABEL_CONVENTION)])
def test_one_patients_further_mask_does_not_change_the_code(root, is_declared, code):
    east = root / "east"
    for patient in PATIENTS:
        (east / patient / "segmentations").mkdir(parents=True)
        (east / f"imagesTr/{patient}_0000.nii.gz").rename(east / patient / "ct.nii.gz")
        labels = nibabel.load(east / f"labelsTr/{patient}.nii.gz")
        for label, value in LABELS.items():
            mask = nibabel.Nifti1Image((labels.get_fdata() == value).astype("uint8"), labels.affine)
            nibabel.save(mask, east / patient / f"segmentations/{label}.nii.gz")
    shutil.rmtree(east / "labelsTr")
    (east / "dataset.json").write_text(json.dumps({"labels": {"background": 0, **LABELS}} if is_declared else {}))
    plan = plan_of(root, "training.activation=sigmoid")
    assert refusal(root, plan) == code
    nibabel.save(mask, east / "p0/segmentations/cyst.nii.gz")
    assert refusal(root, plan) == code
