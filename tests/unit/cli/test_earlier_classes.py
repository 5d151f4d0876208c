"""A classifier that starts from another one reads its outputs as that one did."""

import numpy as np
import pytest
from tests.unit.protocol.configuration.test_classification import hospital, plan_for

from fedward.initial import load_initial
from fedward_cli.errors import InputError
from fedward_cli.local.request import Request
from fedward_cli.runs.bundles import WEIGHTS, write_files
from fedward_imaging.classification import exact_fit, head
from fedward_imaging.segmentation.prediction.description import DESCRIPTION, describe
from fedward_protocol.reasons import RefusedError
from fedward_protocol.tensors import write_tensors

CLASSES = ("malignant", "benign")


@pytest.fixture(params=["run", "bundle"])
def weights(request, tmp_path):
    plan = plan_for(hospital(), data={"targets": [{"name": "diagnosis", "classes": CLASSES}]})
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


@pytest.mark.parametrize(
    ("target", "rounds"), [("diagnosis=benign,malignant", 0), ("diagnosis=benign,malignant", 20), ("grade", 0)]
)
def test_a_job_that_would_misread_the_earlier_model_is_refused(weights, target, rounds):
    with pytest.raises(InputError, match=r"predicts diagnosis: malignant or benign \(positive\)"):
        classes_after(weights, target, rounds)


def test_a_job_that_trains_may_have_another_target(weights):
    assert classes_after(weights, "grade=low,high", 20) == ("low", "high")


def test_weights_without_a_description_are_not_checked(tmp_path):
    (tmp_path / "model.safetensors").touch()
    assert classes_after(tmp_path / "model.safetensors", "diagnosis", 0) is None


def test_a_bundles_head_is_refused_with_the_file_to_use_instead(tmp_path):
    bundled = head.first_head(4, 1) | {head.SQUARES: np.ones(4, np.float32)}
    write_tensors(tmp_path / "bundled.safetensors", bundled)
    plan = plan_for(hospital()).model_dump(mode="json", by_alias=True)
    with pytest.raises(RefusedError, match="not the one in its bundle"):
        load_initial(exact_fit.first_tensors(4, 1), tmp_path / "bundled.safetensors", plan)
