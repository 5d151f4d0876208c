"""A model of any release predicts what it predicted then, from its run's folder, its bundle and a hospital's copy."""

import shutil

import numpy as np
import pytest
from PIL import Image
from tests.process.in_process import fedward
from tests.process.scan_profiles import profile_values
from tests.stored import frozen, runs
from tests.unit.cli.prediction.new_scans import UNFAMILIAR
from tests.unit.cli.report.scored_runs import read_csv
from tests.unit.cli.trained_models import table, voxels
from tests.unit.imaging.segmentation.factories import published

from fedward_cli import api
from fedward_protocol.pretrained import DINOV2_SMALL, MOBILENET_V3

pytestmark = pytest.mark.torch

PREDICTING = [name for name in frozen.samples("run") if name.endswith(".0")]
UNFAMILIAR_THEN = "unlike those that trained"


def assert_same_labels(today, then):
    """Another CPU may decide a tie differently."""
    assert len(np.unique(then)) > 1
    assert np.mean(today != then) < 0.002


def predict(model, scans, out, *options):
    return fedward("predict", model, scans, "--out", out, "--overwrite", *options)


def kept_copy(out, job):
    fedward("models", "get", job, "--from", out / "run/gateways/north", "--out", out.parent / "kept")
    return out.parent / "kept"


@pytest.mark.parametrize("release", PREDICTING)
def test_the_model_of_a_run_predicts_the_same_voxels(release, tmp_path):
    out = runs.restore("run", release, tmp_path)
    alone = shutil.copytree(out / "bundle", tmp_path / "elsewhere/bundle")
    if release == "0.1.0":  # its bundle records no label values, and its sites kept no copy
        sources = [[out], [out / "bundle"], [alone, f"--labels-from={tmp_path / 'north'}"]]
    else:
        sources = [[out], [alone], [kept_copy(out, "organs")]]

    for model, *options in sources:
        predict(model, tmp_path / "north/imagesTr/north0_0000.nii.gz", tmp_path / "today", *options)
        assert_same_labels(voxels(tmp_path / "today/north0.nii.gz"), voxels(tmp_path / "predicted/north0.nii.gz"))


@pytest.mark.extended
@pytest.mark.parametrize("release", frozen.samples("model"))
def test_each_network_and_preprocessing_predicts_the_same(release, tmp_path):
    frozen.restore("model", release, tmp_path)
    folders = [path.parent for path in tmp_path.glob("*/model")]

    assert len(folders) > 1
    for folder in folders:
        bundle = (folder / "model/bundle").rename(folder / "bundle")
        for model in (folder / "model", bundle):
            predict(model, tmp_path / "scans", tmp_path / "today")
            assert_same_labels(voxels(tmp_path / "today/a.nii.gz"), voxels(folder / "labels/a.nii.gz"))


@pytest.mark.extended
@pytest.mark.parametrize("release", ["0.3.0", "0.12.0"])
def test_a_classifier_gives_the_same_probabilities(release, tmp_path):
    def logits(folder):
        rows = read_csv(folder / "predictions.csv")
        return [np.log(float(row["probability_malignant"]) / float(row["probability_benign"])) for row in rows]

    frozen.restore("model", release, tmp_path)
    first, second = logits(tmp_path / "classes")

    predict(tmp_path / "classifier/bundle", tmp_path / "pictures/images", tmp_path / "today")

    assert logits(tmp_path / "today") == pytest.approx([first, second], abs=abs(first - second) / 10)


@pytest.mark.extended
def test_a_lesion_model_gives_the_same_probabilities(tmp_path):
    then = frozen.expected(frozen.restore("lesion-model", "0.9.0", tmp_path))
    site = tmp_path / "site"

    found = api.predict(tmp_path / then["bundle"], site / "scans/plain.nii", masks=site / "masks", out=tmp_path / "now")

    assert found.scans[0].classes["shape"].probabilities == pytest.approx(then["probabilities"], abs=1e-4)


@pytest.mark.extended
@pytest.mark.parametrize("release", ["0.5.0", "0.6.0"])
def test_a_model_of_pictures_predicts_the_same_and_notes_the_same_scans(release, tmp_path):
    def noted(results, note):
        return [row["case"] for row in table(results) if note in row.get("note", "")]

    published(MOBILENET_V3)
    out = runs.restore("profiled-model", release, tmp_path)
    then = noted(tmp_path / "predicted", UNFAMILIAR_THEN)
    assert then == ["stripes"]

    for model in (out, out / "bundle", kept_copy(out, "lesions")):
        predict(model, tmp_path / "scans", tmp_path / "today")
        assert_same_labels(*(np.asarray(Image.open(tmp_path / each / "usual.png")) for each in ("today", "predicted")))
        assert noted(tmp_path / "today", UNFAMILIAR) == then


@pytest.mark.extended
def test_a_private_head_predicts_the_same_and_keeps_its_epsilon(tmp_path):
    out = runs.restore("profiled-model", "0.6.0-private-head", tmp_path)
    (out / "bundle/models/dinov2-small.safetensors").symlink_to(published(DINOV2_SMALL))
    then = np.asarray(Image.open(tmp_path / "predicted/usual.png"))

    for model in (out, out / "bundle", kept_copy(out, "lesions")):
        predict(model, tmp_path / "scans", tmp_path / "today")
        assert_same_labels(np.asarray(Image.open(tmp_path / "today/usual.png")), then)
    fedward("report", out)
    assert "ε = 8" in (out / "report.html").read_text("utf-8")


@pytest.mark.extended
@pytest.mark.parametrize("source", ["out", "out/bundle", "kept"])
def test_a_model_warns_of_its_covariance_and_a_stripped_copy_predicts_the_same(source, tmp_path):
    published(MOBILENET_V3)
    out = runs.restore("profiled-model", "0.5.0", tmp_path)
    kept_copy(out, "lesions")

    fedward("models", "strip", tmp_path / source, "--out", tmp_path / "copy")

    assert "models strip" in predict(tmp_path / source, tmp_path / "scans", tmp_path / "whole")
    assert "models strip" not in predict(tmp_path / "copy", tmp_path / "scans", tmp_path / "stripped")
    (copied,) = (tmp_path / "copy").rglob("model.safetensors")
    assert profile_values(copied) <= 468 < profile_values(out / "model.safetensors")
    assert (tmp_path / "stripped/usual.png").read_bytes() == (tmp_path / "whole/usual.png").read_bytes()
    noted = {row["case"]: UNFAMILIAR in row["note"] for row in table(tmp_path / "stripped")}
    assert noted == {"stripes": True, "usual": False}
    fedward("models", "strip", tmp_path / source, "--out", tmp_path / "copy", code=2)


@pytest.mark.parametrize("name", ["0.9.0-tied", "0.10.0-tied", "0.11.0-fedbn", "0.12.0-fedbn"])
def test_tied_tensors_and_a_sites_own_layers_predict_the_same(name, tmp_path):
    out = runs.restore("weights", name, tmp_path)

    for model in [kept_copy(out, "organs")] if name.endswith("fedbn") else [out, out / "bundle"]:
        predict(model, tmp_path / "north/imagesTr/north0_0000.nii.gz", tmp_path / "today")
        assert_same_labels(voxels(tmp_path / "today/north0.nii.gz"), voxels(tmp_path / "predicted/north0.nii.gz"))


@pytest.mark.parametrize("name", ["0.10.0-pictures", "0.11.0-pictures"])
def test_a_much_larger_picture_is_noted_if_the_model_does_not_resize_it(name, tmp_path):
    def mask(folder, case):
        return np.asarray(Image.open(tmp_path / folder / f"{case}.png"))

    out = runs.restore("weights", name, tmp_path)

    predict(out, tmp_path / "scans", tmp_path / "today")

    for case in ("usual", "large"):
        assert_same_labels(mask("today", case), mask("predicted", case))
    noted = [row["case"] for row in table(tmp_path / "today") if "32 × 32" in row["note"]]
    assert noted == (["large"] if name == "0.10.0-pictures" else [])
