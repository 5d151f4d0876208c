"""An interrupted prediction leaves no table, and the same call finishes it with the same results."""

import shutil

import numpy as np
import pytest
from PIL import Image
from tests.unit.cli import trained_models as models
from tests.unit.cli.prediction.interrupting import CtrlCAfterTwoScans, interrupt
from tests.unit.imaging.classification.factories import mobilenet_plan
from tests.unit.node.trainer import brats_folders as folders
from tests.unit.node.trainer import program_agent as agent

from fedward_cli import api
from fedward_cli.folders.bundles import write_classifier_bundle
from fedward_cli.folders.run import Folder
from fedward_cli.prediction.options import Options
from fedward_cli.prediction.run import predict_with

pytestmark = pytest.mark.torch


def segmenter(root):
    for number, name in enumerate("abc"):
        folders.save(root / f"scans/{name}.nii.gz", np.roll(models.draw()[0], number), models.AFFINE)
    plan = models.organ_plan(values=models.VALUES, spacing=[2, 2, 2])
    return models.deliver(root / "model", plan, agent.create_model(plan, root))


def classifier(root):
    (root / "scans").mkdir()
    for number, name in enumerate("abc"):
        pixels = np.random.default_rng(number).integers(1, 255, (64, 64), np.uint8)
        Image.fromarray(pixels).save(root / f"scans/{name}.png")
    plan, folder = mobilenet_plan(patch=[64, 64]), Folder(root / "model")
    folder.make()
    agent.create_model(plan, root).rename(folder.model)
    write_classifier_bundle(folder, plan, {})
    return folder.bundle


def interrupted(root, make):
    model, scans, out = make(root), root / "scans", root / "out"
    interrupt(model, scans, out)
    return model, scans, out


@pytest.mark.parametrize("make", [segmenter, classifier])
def test_a_resumed_prediction_equals_an_uninterrupted_one(tmp_path, make, capsys):
    model, scans, out = interrupted(tmp_path, make)
    (journal,) = out.glob("*.partial")
    assert (list(out.glob("*.csv")), journal.stat().st_mode & 0o077) == ([], 0)
    journal.write_bytes(journal.read_bytes() + b'\n{"scan": "cut off by a ki')

    assert models.predict(model, scans, "--out", out) == 0

    assert "2 of 3 scans have a result" in capsys.readouterr().out
    whole = api.predict(model, scans, out=tmp_path / "whole").folder
    assert {path.name for path in out.iterdir()} == {path.name for path in whole.iterdir()}
    for path in (*whole.glob("*.csv"), *whole.glob("*.html")):
        assert (out / path.name).read_bytes() == path.read_bytes()


def test_a_model_with_other_weights_does_not_finish_the_table(tmp_path, capsys):
    from safetensors.numpy import load_file, save_file

    model, scans, out = interrupted(tmp_path, segmenter)
    for path in model.rglob("model.safetensors"):
        save_file({name: -each for name, each in load_file(path).items()}, path)

    assert models.predict(model, scans, "--out", out) == 2
    assert "another model" in " ".join(capsys.readouterr().err.split())


def test_a_scan_whose_voxels_could_change_unnoticed_is_predicted_again(tmp_path, capsys):
    def with_detached_voxels(root):
        model = segmenter(root)
        (root / "scans/a.nii.gz").unlink()
        models.draw()[0].T.tofile(root / "a.raw")
        header = "NDims = 3\nDimSize = 20 26 23\nElementType = MET_FLOAT\nElementDataFile = ../a.raw\n"
        (root / "scans/a.mha").write_text(header)
        return model

    model, scans, out = interrupted(tmp_path, with_detached_voxels)

    assert models.predict(model, scans, "--out", out) == 0
    assert "1 of 3 scans have a result" in capsys.readouterr().out


def test_probabilities_are_resumed_and_replaced_with_their_mask(tmp_path, capsys):
    model, scans, out = segmenter(tmp_path), tmp_path / "scans", tmp_path / "out"
    with pytest.raises(KeyboardInterrupt):
        predict_with(model, Options([scans], out, log=CtrlCAfterTwoScans(quiet=True), probabilities=True))
    (out / "probabilities/b/spleen.nii.gz").unlink()

    assert models.predict(model, scans, "--out", out) == 2
    assert models.predict(model, scans, "--out", out, "--probabilities") == 0
    assert "1 of 3 scans have a result" in capsys.readouterr().out
    assert len(list(out.glob("probabilities/*/*"))) == 9

    again = api.predict(model, scans / "a.nii.gz", out=out, overwrite=True)
    assert not list(out.glob("probabilities/a/*"))
    assert any("b.nii.gz" in each and "c.nii.gz" in each for each in again.warnings)


def test_only_the_results_of_unchanged_scans_and_options_are_kept(tmp_path):
    model, scans, out = interrupted(tmp_path, segmenter)
    written = (out / "a.nii.gz").stat().st_mtime_ns
    assert models.predict(model, scans, "--out", out, "--label=spleen=9") == 2
    (scans / "b.nii.gz").write_bytes((scans / "b.nii.gz").read_bytes()[:900])

    assert models.predict(model, scans, "--out", out) == 1

    assert (out / "a.nii.gz").stat().st_mtime_ns == written
    assert not (out / "b.nii.gz").exists()


def test_resuming_neither_deletes_nor_adopts_the_files_of_a_user(tmp_path):
    model, scans, out = interrupted(tmp_path, segmenter)
    predicted = (out / "a.nii.gz").read_bytes()
    (out / ".scratch-notes").mkdir()
    for name in ("c.nii.gz", "c.png", "volumes.csv", "b.nii.gz"):
        (out / name).write_text("made by hand")
        assert models.predict(model, scans, "--out", out) == 2
        assert (out / name).read_text() == "made by hand"
        (out / name).unlink()
    (out / "a.nii.gz").write_text("of another model")

    assert models.predict(model, scans, "--out", out, "--overwrite") == 0

    assert (out / "a.nii.gz").read_bytes() == predicted
    assert (out / ".scratch-notes").exists()


def test_other_scans_of_the_same_names_do_not_replace_unfinished_results(tmp_path):
    model, scans, out = interrupted(tmp_path, segmenter)
    assert models.predict(model, shutil.copytree(scans, tmp_path / "others"), "--out", out) == 2
