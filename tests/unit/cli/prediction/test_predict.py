"""`fedward predict`: where model and label values come from, and what happens to bad input."""

import html
import inspect
import json
import re
from importlib import import_module
from typing import get_args

import nibabel
import numpy as np
import pytest
from tests.unit.cli import trained_models as models
from tests.unit.cli.trained_models import predict, table, voxels
from tests.unit.node.trainer import brats_folders as folders
from tests.unit.node.trainer import program_agent as agent

from fedward_cli import api
from fedward_cli.folders.grid_channel import write_grid_channel
from fedward_protocol.plan import Model
from fedward_protocol.tasks import TaskName

pytestmark = pytest.mark.torch


@pytest.fixture(autouse=True)
def _in_a_folder_with_a_scan(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    folders.save(tmp_path / "scans/a.nii.gz", models.draw()[0], models.AFFINE)


def untrained(plan, folder):
    return models.deliver(folder / "model", plan, agent.create_model(plan, folder))


@pytest.fixture
def run(tmp_path):
    return untrained(models.organ_plan(values=models.VALUES, spacing=[2, 2, 2]), tmp_path)


def page(out):
    return html.unescape((out / "outlines.html").read_text("utf-8"))


def values(out):
    found = [(row["region"], int(row["value"])) for row in table(out)]
    (written,) = out.glob("*.nii.gz")
    assert set(np.unique(voxels(written))) - {0} == {value for _, value in found}
    return found


def test_label_values_come_from_the_best_source_and_a_guess_has_a_warning(tmp_path, capsys):
    run = untrained(models.organ_plan(), tmp_path)

    def chosen(*options):
        assert predict(run, "scans", "--out=out", "--overwrite", *options) == 0
        return dict(values(tmp_path / "out")), "--labels-from" in capsys.readouterr().err

    assert chosen() == ({"Liver_lobe": 1, "kidney": 2, "spleen": 3}, True)
    models.organ_dataset(tmp_path / "north")
    models.organ_dataset(tmp_path / "south", labels={"spleen": 2, "Liver lobe": 300, "kidney": 7})
    (run / "run/attempt.json").write_text(json.dumps({"attempt": 1, "data": {"north": "north", "south": "south"}}))
    assert chosen() == ({"spleen": 7, "Liver_lobe": 300, "kidney": 2}, True)
    (run / "labels.json").write_text('[{"region": "kidney", "value": 9}]')
    assert chosen() == ({"kidney": 9}, False)
    assert chosen("--labels-from=south") == ({"spleen": 2, "Liver_lobe": 300, "kidney": 7}, False)
    assert chosen("--label=spleen=4") == ({"spleen": 4}, False)


@pytest.mark.parametrize(
    ("layout", "expected"), [("brats2021", [2, 1, 4]), ("brats2023", [2, 1, 3]), ("decathlon", [1, 2, 3])]
)
def test_brain_tumours_get_the_values_of_their_release(layout, expected, tmp_path):
    run = untrained(folders.a_plan(), tmp_path)
    if layout == "decathlon":
        folders.decathlon(tmp_path / "data", 1)
    else:
        folders.brats(tmp_path / "data", 1, layout)
    assert predict(run, folders.brats_case(tmp_path / "new", 0), "--out=out", "--labels-from=data") == 0
    assert values(tmp_path / "out") == list(zip(("wt", "tc", "et"), expected, strict=True))


def test_bad_scans_do_not_stop_the_rest_and_equal_names_do_not_collide(run, tmp_path, capsys):
    image, _ = models.draw()
    folders.save(tmp_path / "more/a.nii.gz", image[:12], models.AFFINE)
    folders.save(tmp_path / "scans/flat.nii.gz", image[..., :1])
    folders.save(tmp_path / "scans/micrometres.nii.gz", image, np.diag([1000, 1000, 1000, 1.0]))
    (tmp_path / "scans/0-cut.nii.gz").write_bytes((tmp_path / "scans/a.nii.gz").read_bytes()[:900])

    assert predict(run, "scans", "more", "--out=out") == 1

    assert sorted(len(voxels(path)) for path in tmp_path.glob("out/*.nii.gz")) == [12, 20]
    failed = {row["case"]: row["note"] for row in table(tmp_path / "out") if not row["region"]}
    assert failed.keys() == {"0-cut", "flat", "micrometres"}
    assert "2D" in failed["flat"]
    assert "spacing" in failed["micrometres"]
    assert capsys.readouterr().err.count("error: ") == 3


def test_scans_unlike_the_training_data_get_a_warning(run, tmp_path, capsys):
    image, _ = models.draw()
    folders.save(tmp_path / "scans/raw.nii.gz", image + 1024, models.AFFINE)
    folders.save(tmp_path / "scans/fine.nii.gz", image, np.diag([0.2, 0.2, 0.2, 1]))
    folders.save(tmp_path / "scans/holes.nii.gz", np.where(image == 0, np.nan, image), models.AFFINE)
    folders.save(tmp_path / "scans/lost.nii.gz", image, np.eye(4))
    assert predict(run, "scans", "--out=out", "--label=spleen=1") == 0
    notes = {row["case"]: row["note"] for row in table(tmp_path / "out")}
    assert re.fullmatch(r"the confidence of spleen is [^;]*; review its mask", notes["a"]), "it is untrained"
    assert "no geometry" in notes["lost"]
    assert "NaN" in notes["holes"]
    assert "Hounsfield" in notes["raw"]
    assert "trained at 2 × 2 × 2 mm" in notes["fine"]
    assert all(warning.lower() in page(tmp_path / "out").lower() for warning in notes["raw"].split(". "))
    printed = capsys.readouterr()
    assert "5 of 5 results flagged for review" in printed.out
    assert "not checked: whether the scans" in printed.out
    assert len((printed.out + printed.err).splitlines()) == 6
    assert printed.out.splitlines()[-2].startswith("volumes may be too small")


def test_every_file_among_the_inputs_is_accounted_for(run, tmp_path, capsys):
    folders.save(tmp_path / "scans/masks/a.nii.gz", models.draw()[1], models.AFFINE)
    for name in ("photo.webp", "notes.pdf"):
        (tmp_path / "scans" / name).write_bytes(b"not read")

    assert predict(run, "scans", "--out=out", "--label=spleen=1") == 0

    printed = capsys.readouterr()
    assert "1 scan file (a.nii.gz)" in page(tmp_path / "out")
    assert "unused: 1 file taken for masks: masks/a.nii.gz" in printed.out
    assert "unused: 1 file of another kind: notes.pdf" in printed.out
    assert "warning: no result for 1 file in a format that is not read: photo.webp" in printed.err


def test_a_scan_that_is_only_named_like_a_mask_gets_a_result(run, tmp_path):
    image, mask = models.draw()
    for name, content in {"with_mask": image, "before_segmentation": image, "a_mask": mask}.items():
        folders.save(tmp_path / f"scans/{name}.nii.gz", content, models.AFFINE)
    assert predict(run, "scans", "--out=out") == 0
    assert {row["case"] for row in table(tmp_path / "out")} == {"a", "with_mask", "before_segmentation"}


def test_a_model_without_profiles_gives_a_confidence_and_states_what_it_cannot_check(tmp_path, capsys):
    run = untrained(models.organ_plan(values=models.VALUES), tmp_path)
    folders.save(tmp_path / "scans/a.nii.gz", models.draw()[0], np.eye(4))
    assert predict(run, "scans", "--out=out") == 0
    assert all(0 < float(row["confidence"]) < 1 for row in table(tmp_path / "out"))
    assert all(gap in page(tmp_path / "out").lower() for gap in ("not checked:", "not calibrated:", "not known:"))
    printed = capsys.readouterr().out
    assert "not known: the geometry" in printed
    assert "not checked: whether the scans" in printed


def test_a_time_series_is_refused_with_a_remedy_that_needs_no_other_model(run, tmp_path):
    folders.save(tmp_path / "cine.nii.gz", np.stack([models.draw()[0]] * 5, axis=-1), models.AFFINE)
    assert predict(run, "cine.nii.gz", "--out=out") == 1
    assert "each time point as a file" in table(tmp_path / "out")[0]["note"]


def test_organs_that_cover_each_other_get_a_warning(run, tmp_path):
    assert predict(run, "scans", "--out=out") == 0
    assert "cover much of spleen, Liver_lobe in" in page(tmp_path / "out")


def test_results_are_replaced_only_on_request_and_inputs_never(run, tmp_path):
    scan = tmp_path / "scans/a.nii.gz"
    before = scan.read_bytes()
    (tmp_path / "link").symlink_to("scans")
    assert predict(run, "scans", "--out=link", "--overwrite") == 2
    assert scan.read_bytes() == before
    assert predict(run, "scans", "--out=out") == 0
    scan.write_bytes(before[:900])
    assert predict(run, "scans", "--out=out") == 2
    assert (tmp_path / "out/a.nii.gz").exists()
    assert predict(run, "scans", "--out=out", "--overwrite") == 1
    assert not (tmp_path / "out/a.nii.gz").exists(), "it would pass for the new result"


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("scans model", "No trained model found"),
        ("nothing scans", "no such folder"),
        ("model scans nothing", "nothing: there is no such"),
        ("model scans --label=lung=1", "no region lung"),
        ("model scans --label=spleen=0", "REGION=VALUE"),
        ("model scans --labels-from=scans", "--labels-from scans"),
    ],
)
def test_bad_arguments_write_nothing(arguments, message, run, tmp_path, capsys):
    assert predict(*arguments.split(), "--out=out") == 2
    assert message in capsys.readouterr().err
    assert not (tmp_path / "out").exists()


@pytest.mark.parametrize(
    ("model", "message"),
    [({"script": {}}, "a script"), ({"bundle": {"files": {}}}, "of your own"), ({"local": ["*.bias"]}, "model.local")],
)
def test_models_that_need_more_than_their_weights_are_refused(model, message, run, capsys):
    plan = models.organ_plan().model_copy(update={"model": Model.model_validate(model)})
    (run / "run/plan.json").write_bytes(plan.canonical())
    assert predict(run, "scans", "--out=out") == 2
    assert message in capsys.readouterr().err


@pytest.mark.parametrize(
    ("file", "content", "message"),
    [
        ("configs/fedward.json", '{"version": 2}', "newer Fedward"),
        ("configs/fedward.json", "{", "damaged"),
        ("configs/fedward.json", None, "lacks configs/fedward.json"),
        ("models/model.safetensors", "cut off", "model.safetensors"),
        ("models/model.safetensors", None, "is missing"),
    ],
)
def test_a_damaged_bundle_is_refused(file, content, message, run, tmp_path, capsys):
    bundle = (run / "bundle").rename(tmp_path / "alone")
    (bundle / file).unlink()
    if content:
        (bundle / file).write_text(content)
    assert predict(bundle, "scans", "--out=out") == 2
    assert message in capsys.readouterr().err


def test_expressions_in_a_bundle_are_not_evaluated(run, tmp_path):
    bundle = (run / "bundle").rename(tmp_path / "alone")
    for file in bundle.glob("configs/*.json"):
        file.write_text(file.read_text().replace('"num_res_units": 1', '''"num_res_units": "$open('ran', 'w')"'''))
    assert predict(bundle, "scans", "--out=out") == 2
    assert not (tmp_path / "ran").exists()


def test_python_gets_the_results_that_the_command_writes(run, tmp_path, capsys):
    assert predict(run, "scans", "--out=shell", "--label=kidney=9", "--label=spleen=4") == 0
    capsys.readouterr()

    found = api.predict(run, "scans", out="python", labels={"kidney": 9, "spleen": 4}, quiet=True)

    assert capsys.readouterr() == ("", "")
    assert table(found.folder) == table(tmp_path / "shell")
    (result,) = found.scans
    written = voxels(result.label_map)
    np.testing.assert_array_equal(written, voxels(tmp_path / "shell/a.nii.gz"))
    assert result.regions["spleen"].voxels == np.count_nonzero(written == 4) > 0
    voxel_ml = abs(np.linalg.det(models.AFFINE)) / 1000
    assert result.regions["spleen"].volume_ml == pytest.approx(np.count_nonzero(written == 4) * voxel_ml, rel=1e-3)
    assert ". ".join(result.notes) == table(found.folder)[0]["note"]
    assert any(each.startswith("not calibrated") for each in found.warnings)


def test_python_raises_for_a_failed_scan_and_keeps_the_other_results(run, tmp_path):
    (tmp_path / "broken.nii.gz").write_bytes((tmp_path / "scans/a.nii.gz").read_bytes()[:2000])
    with pytest.raises(api.PredictionFailedError, match=r"1 of 2 .*broken") as raised:
        api.predict(run, ["broken.nii.gz", tmp_path / "scans"], out="out")
    results = {each.case: each for each in raised.value.predictions.scans}
    assert results["broken"].failure
    assert results["a"].label_map.is_file()
    with pytest.raises(api.InputError, match="exists already"):
        api.predict(run, "scans", out="out")
    with pytest.raises(api.InputError, match="empty"):
        api.predict(run, [], out="other")


@pytest.mark.parametrize("task", get_args(TaskName))
def test_every_task_has_a_module_that_predicts(task):
    function = import_module(f"fedward_cli.prediction.{task}").predict
    assert list(inspect.signature(function).parameters) == ["model", "options"]


@pytest.mark.parametrize("declared_by", ["scans", "run", "bundle"])
def test_sequences_on_two_grids_get_a_result_on_the_declared_one(tmp_path, declared_by):
    run = untrained(folders.a_plan(), tmp_path)
    case = folders.brats_case(tmp_path / "new", 0)
    for path in case.iterdir():  # an identity matrix gives no position
        folders.save(path, voxels(path), nibabel.affines.from_matvec(np.eye(3), (5, 6, 7)))
    (path,) = case.glob("*-t2w.nii.gz")
    coarse = nibabel.load(path).slicer[::2, ::2]
    nibabel.save(coarse, path)
    (tmp_path / "new/dataset.json").write_text('{"resampleTo": "t2w"}')
    if declared_by != "scans":
        write_grid_channel(run / "bundle", folders.a_plan(), [tmp_path / "new"])
        (tmp_path / "new/dataset.json").unlink()
    if declared_by == "bundle":
        run = (run / "bundle").rename(tmp_path / "passed-on")

    assert predict(run, "new", "--out=out") == 0

    (result,) = map(nibabel.load, (tmp_path / "out").glob("*.nii.gz"))
    assert result.shape == coarse.shape
    np.testing.assert_allclose(result.affine, coarse.affine)
