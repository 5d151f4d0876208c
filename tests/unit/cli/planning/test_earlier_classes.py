"""A classifier that starts from another one reads its outputs as that one did."""

import json

import numpy as np
import pytest
import yaml
from tests.unit.autoconfig.classification.factories import hospital, plan_for

from fedward.initial import load_initial
from fedward_autoconfig.initial_weights import initial_class_conflicts
from fedward_cli.errors import InputError
from fedward_cli.folders.bundles import WEIGHTS, write_files
from fedward_cli.folders.run import Folder
from fedward_cli.jobs.begun import BegunRun
from fedward_cli.jobs.loading import load_job
from fedward_cli.jobs.saving import save_job
from fedward_cli.local.ancestry import with_forgotten_sites
from fedward_cli.local.outdated import reading_data
from fedward_cli.local.request import Request
from fedward_imaging.classification import exact_fit, head
from fedward_imaging.training.description import DESCRIPTION, describe
from fedward_protocol.linear_head import SQUARES, WEIGHT
from fedward_protocol.plan import Target, Training
from fedward_protocol.reasons import RefusedError
from fedward_protocol.tensors import write_tensors

CLASSES = ("malignant", "benign")
TARGETS = [{"name": "diagnosis", "classes": CLASSES}]


@pytest.fixture(params=["run", "bundle"])
def weights(request, tmp_path):
    plan = plan_for(hospital(), data={"targets": TARGETS})
    if request.param == "run":
        write_files(tmp_path, {"run/plan.json": plan.canonical().decode(), "model.safetensors": ""})
        return tmp_path / "model.safetensors"
    write_files(tmp_path, {DESCRIPTION: describe(plan, None).model_dump_json(by_alias=True), WEIGHTS: ""})
    return tmp_path / WEIGHTS


def classes_after(weights, target, rounds):
    overrides = [f"model.initial.file={weights}", f"rounds.count={rounds}"]
    job = Request(None, [f"north={weights.parent}"], targets=[target], overrides=overrides).job().job
    # The automatic configuration receives only the fields that are set.
    return job.spec.model_dump(exclude_unset=True)["data"]["targets"][0].get("classes")


def test_classes_that_are_left_out_are_those_of_the_earlier_model(weights):
    assert classes_after(weights, "Diagnosis", 0) == CLASSES


@pytest.mark.parametrize("target", ["diagnosis=benign,malignant", "grade"])
def test_an_evaluation_that_would_misread_the_earlier_model_is_refused(weights, target):
    with pytest.raises(InputError, match=r"predicts diagnosis: malignant or benign \(positive\)"):
        classes_after(weights, target, 0)


def test_a_job_that_trains_may_have_another_target(weights):
    assert classes_after(weights, "grade=low,high", 20) == ("low", "high")


def test_weights_without_a_description_are_not_checked(tmp_path):
    (tmp_path / "model.safetensors").touch()
    assert classes_after(tmp_path / "model.safetensors", "diagnosis", 0) is None


def test_a_linear_head_starts_from_its_bundle_which_has_the_backbone_and_no_solver(tmp_path):
    trained = head.first_head(4, 1) | {SQUARES: np.ones(4, np.float32), WEIGHT: np.ones((1, 4), np.float32)}
    write_tensors(tmp_path / "bundled.safetensors", trained | {"embeddings.cls_token": np.ones(3, np.float32)})
    plan = plan_for(hospital()).model_dump(mode="json", by_alias=True)
    first = exact_fit.first_tensors(4, 1)

    load_initial(first, tmp_path / "bundled.safetensors", plan)

    assert first[WEIGHT].tolist() == [[1, 1, 1, 1]]
    with pytest.raises(RefusedError, match="another classifier"):  # a private head scales its features differently
        load_initial(head.first_head(4, 1), tmp_path / "bundled.safetensors", plan)


def explicit_job(weights, *overrides):
    spec = {"model": {"network": {}}, "data": {"dataset": "data"}, "rounds": {"count": 0}}
    return load_job(None, [f"model.initial.file={weights}", *overrides], {"north": weights.parent}, spec=spec)


def test_a_local_job_is_asked_for_the_direction_of_an_unknown_metric(tmp_path):
    spec = {"model": {"network": {}}, "data": {"dataset": "data"}, "rounds": {"count": 2}}
    (warning,) = load_job(None, ["evaluation.metric=gap"], {"north": tmp_path}, spec=spec).cautions()
    assert "evaluation.direction" in warning.message


def test_a_saved_job_states_what_it_inherits_because_a_hub_cannot_read_the_description(weights, tmp_path):
    save_job(explicit_job(weights), tmp_path / "job.yaml")
    (saved,) = yaml.safe_load_all((tmp_path / "job.yaml").read_text())

    assert saved["metadata"]["name"] == "classification"
    assert saved["spec"]["data"]["modalities"] == ["image"]
    assert saved["spec"]["training"]["normalization"][0]["upper"] == 255
    assert saved["spec"]["training"]["initialTargets"] == [{"name": "diagnosis", "classes": list(CLASSES)}]


def test_a_run_that_inherited_only_the_classes_is_resumed_and_gets_a_warning(weights):
    settings = [
        "data.targets=[{name: diagnosis}]",
        "model.network={name: DINOv2, pretrained: facebook/dinov2-small, args: {trained_blocks: 0}}",
        "model.network.args.multi_level=true",
        "training={patch: [224, 224], penalties: [0.1]}",
        "data.modalities=[image]",
    ]
    job = explicit_job(weights, *settings)
    plan = job.plan()
    data = plan.data.model_copy(update={"targets": (Target(name="diagnosis", classes=CLASSES),)})
    training = Training(patch=(224, 224), penalties=(0.1,), upright_slices=True)
    begun = plan.model_copy(update={"data": data, "training": training})

    assert job.resuming(BegunRun(begun)).plan() == begun != plan
    assert job.cautions(begun)[0].message.startswith(
        "training.normalization of image is nonzero, but model.initial has"
    )


@pytest.fixture
def without_cohorts(tmp_path):
    """The weights of a run whose sites have no record of their split, as if it came from a cluster."""
    plan = plan_for(hospital(), seed=7, data={"targets": TARGETS, "validationFraction": 0.3, "testFraction": 0.1})
    write_files(tmp_path, {"run/plan.json": plan.canonical().decode(), "model.safetensors": ""})
    return tmp_path / "model.safetensors"


@pytest.mark.parametrize("setting", ["seed=0", "seed=3", "data.splitSeed=7"])
def test_a_job_repeats_the_split_of_an_earlier_run_that_left_no_cohorts(without_cohorts, setting):
    plan = explicit_job(without_cohorts, setting).check_local().plan()
    assert (plan.split_seed, plan.data.validation_fraction, plan.data.test_fraction) == (7, 0.3, 0.1)


@pytest.mark.parametrize("field", ["data.splitSeed=3", "data.validationFraction=0.2", "data.testFraction=0.2"])
def test_another_split_is_refused_unless_the_job_has_begun(without_cohorts, field):
    job = explicit_job(without_cohorts, field)
    with pytest.raises(InputError, match=f"remove {field.partition('=')[0]} from"):
        job.check_local()
    assert job.check_local(is_new=False) is job


@pytest.mark.parametrize("weights", ["run"], indirect=True)
@pytest.mark.parametrize("file", ["model.safetensors", f"bundle/{WEIGHTS}"])
@pytest.mark.parametrize("program", [None, "train.py"])
def test_a_site_that_trained_the_earlier_model_is_not_external_under_any_name(weights, file, program):
    out = weights.parent
    files = dict.fromkeys([file, "trained/scan", "other/scan", "new/scan"], "")
    attempt = json.dumps({"data": {"north": str(out / "trained")}})
    write_files(out, files | {"run/attempt.json": attempt, "code/train.py": "fedward.connect()"})

    def external_sites(site, folder):
        request = Request(
            program and out / "code" / program,
            [f"west={out / 'other'}"],
            external_sites=[f"{site}={out / folder}"],
            overrides=[f"model.initial.file={out / file}", "rounds.count=0"],
        )
        return request.job().job.spec.evaluation.external_sites

    assert external_sites("east", "new") == ("east",)
    for site, folder in [("north", "new"), ("east", "trained")]:
        with pytest.raises(InputError, match=f"model.initial was trained on patients of {site}"):
            external_sites(site, folder)


@pytest.mark.parametrize(
    ("site", "folder", "forgotten"),
    [
        ("north", "first", ()),
        ("north", "other", ("north",)),
        ("north", "moved", ()),
        ("renamed", "first", ()),
        ("renamed", "copy", ()),
        ("renamed", "moved", ("north",)),
    ],
)
def test_the_sites_that_a_linear_head_forgets_are_recognised_by_their_data(tmp_path, site, folder, forgotten):
    write_files(tmp_path, {"first/labels.csv": "a", "copy/labels.csv": "a", "other/labels.csv": "b"})
    plan = plan_for(hospital())
    run = Folder(tmp_path / "run")
    attempt = json.dumps({"data": {"north": str(tmp_path / "first")}})
    write_files(
        run.out, {"run/plan.json": plan.canonical().decode(), f"run/{run.attempt.name}": attempt, run.model.name: ""}
    )
    with reading_data(run, plan, {"north": tmp_path / "first"}):
        pass
    if folder == "moved":
        write_files((tmp_path / "first").rename(tmp_path / "moved"), {"new-case.png": ""})

    job = Request(None, [f"{site}={tmp_path / folder}"], overrides=[f"model.initial.file={run.model}"]).job()

    earlier = with_forgotten_sites(job).earlier
    refusals = "".join(initial_class_conflicts(plan, earlier))
    assert earlier.forgotten_sites == forgotten
    assert ("learnt at north" in refusals) == bool(forgotten)
