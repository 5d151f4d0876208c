"""An interrupted prediction leaves no table, and the same call finishes it with the same results."""

import shutil

import numpy as np
import pytest
from PIL import Image
from tests import releases
from tests.unit.cli import trained_models as models
from tests.unit.imaging.classification.factories import mobilenet_plan
from tests.unit.node.trainer import brats_folders as folders
from tests.unit.node.trainer import program_agent as agent

from fedward_cli import api
from fedward_cli.folders.bundles import write_classifier_bundle
from fedward_cli.folders.run import Folder
from fedward_cli.prediction.log import Log
from fedward_cli.prediction.options import Options
from fedward_cli.prediction.run import predict_with

pytestmark = pytest.mark.torch

INTERRUPT = """
import sys
from importlib.metadata import distribution
from pathlib import Path

root, version = Path(sys.argv[1]), sys.argv[2]
# An unpacked release would otherwise report the version that is installed.
installed = distribution("fedward")
metadata = installed.read_text("METADATA").replace(f"Version: {installed.version}", f"Version: {version}")
(root / "fedward.dist-info").mkdir()
(root / "fedward.dist-info/METADATA").write_text(metadata, "utf-8")
sys.path.insert(0, str(root))

from tests.unit.cli.prediction.test_predict_resumption import agent, classifier, interrupted, models, segmenter

def softmax_segmenter(root):
    segmenter(root)  # for its scans
    plan = models.organ_plan(values=models.VALUES, spacing=[2, 2, 2], activation="softmax")
    (root / "softmax").mkdir()
    return models.deliver(root / "softmax/model", plan, agent.create_model(plan, root / "softmax"))

for make in (segmenter, softmax_segmenter, classifier):
    folder = root / make.__name__
    folder.mkdir()
    model, _, _ = interrupted(folder, make)
    (folder / "used").symlink_to(model)
"""


class CtrlCAfterTwoScans(Log):
    def with_progress(self, cases, _device):
        yield from cases[:2]
        raise KeyboardInterrupt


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
    with pytest.raises(KeyboardInterrupt):
        predict_with(model, Options([scans], out, log=CtrlCAfterTwoScans(quiet=True)))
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


@pytest.mark.extended
@pytest.mark.parametrize("version", releases.each_since("0.8.0"))
def test_a_prediction_that_a_release_began_is_finished_with_todays_results(tmp_path, version, capsys):
    releases.run_python(version, INTERRUPT, tmp_path, version)

    for root in (tmp_path / "softmax_segmenter", tmp_path / "classifier"):
        model, scans, out = (root / "used").resolve(), root / "scans", root / "out"
        assert models.predict(model, scans, "--out", out) == 0

        assert "2 of 3 scans have a result" in capsys.readouterr().out
        (table,) = api.predict(model, scans, out=root / "whole").folder.glob("*.csv")
        expected = table.read_bytes().splitlines()
        if table.name == "volumes.csv":
            # No release up to 0.11 has counted lesions, and 0.8 did not test whether a region is partial.
            cells, ending = (2, b",unknown,") if version == "0.8.0" else (1, b",")
            expected = [row.rsplit(b",", cells)[0] + ending if row[:2] in (b"a,", b"b,") else row for row in expected]
        # The notes that a release has stored keep their wording.
        found = (out / table.name).read_bytes().replace(b"check its outline", b"review its mask")
        assert found.splitlines() == expected

    # Up to 0.10, no mask was written for each overlapping region, so such scans are predicted again.
    root = tmp_path / "segmenter"
    assert models.predict((root / "used").resolve(), root / "scans", "--out", root / "out") == 0
    masks = {(path.parent.name, path.name) for path in (root / "out").glob("masks/*/*")}
    assert masks == {(region, f"{name}.nii.gz") for region in models.REGIONS for name in "abc"}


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
