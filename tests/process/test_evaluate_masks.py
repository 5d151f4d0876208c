"""`fedward evaluate` scores another tool's masks, and the held-out patients of a site that has trained."""

import csv
import json
import shutil

import nibabel as nib
import numpy as np
import pytest
from hack.forks import standing_in
from PIL import Image
from tests.e2e.lesion_pictures import draw
from tests.process.in_process import fedward
from tests.unit.cli import trained_models as models

from fedward_cli import api
from fedward_cli.errors import InputError
from fedward_cli.local.evaluation import evaluation_job
from fedward_cli.local.processes import preloaded_for_task
from fedward_cli.records import read_result
from fedward_protocol.tasks import SEGMENTATION

pytestmark = [pytest.mark.process, pytest.mark.torch]


@pytest.fixture(scope="module", autouse=True)
def masks_server(share):
    """The segmentation's server has also imported the slow modules of the program that scores masks."""
    server = share(preloaded_for_task(SEGMENTATION.program))
    with standing_in(server, preloaded_for_task("fedward_node.trainer.programs.given_masks")):
        yield


def save(path, values):
    path.parent.mkdir(parents=True, exist_ok=True)
    if path.suffix == ".png":
        Image.fromarray(values.astype(np.uint8)).save(path)
    else:
        nib.save(nib.Nifti1Image(values.astype(np.int16), np.diag([-1.0, 1.0, 2.0, 1.0])), path)


def write_site(folder, numbers):
    for number in numbers:
        picture, lesion = draw(number)
        save(folder / f"images/case{number}.png", picture)
        save(folder / f"masks/case{number}.png", 255 * lesion)
    return folder


def shifted(number):
    return np.roll(draw(number)[1], 1 + number % 3, axis=0)


def write_masks(folder, numbers):
    """Write the masks of a tool that is a little off, as zeros and ones."""
    for number in numbers:
        save(folder / f"case{number}.png", shifted(number))
    return folder


def case_rows(out, site):
    with (out / f"run/trainers/{site}/cases.csv").open(encoding="utf-8-sig") as file:
        return {row["case"]: row for row in csv.DictReader(file)}


def overall(out, metric="dice"):
    scores = read_result(out).scores
    (score,) = (each for each in scores if (each.metric, each.site, each.label) == (metric, "", ""))
    return score


def test_masks_are_paired_with_a_run_and_corrected_ground_truth_is_scored_again(tmp_path):
    north, east = write_site(tmp_path / "north", range(10)), write_site(tmp_path / "east", range(10, 13))
    run, tool = tmp_path / "run", tmp_path / "tool"
    settings = ["model.network={name: UNet, args: {channels: [4, 8], strides: [2]}}", "training.localSteps=1"]
    options = ["--rounds=1", "--test-fraction=0.4", *(f"--set={each}" for each in settings)]
    fedward("run", f"--site=north={north}", f"--external-site=east={east}", *options, "--out", run)
    tested = [int(case[4:]) for case, row in case_rows(run, "north").items() if row["split"] == "test"]
    masks = write_masks(tmp_path / "nnunet", range(13))

    printed = fedward("evaluate", masks, north, "--patients-of", run, "--out", tool)

    expected = np.mean([models.dice(shifted(number), draw(number)[1]) for number in tested])
    score = overall(tool)
    assert (score.split, score.cases, score.value) == ("test", 4, pytest.approx(expected, abs=1e-4))
    assert "external" not in printed.lower()
    assert {each.split for each in read_result(tool).scores} == {"test"}
    assert "test,north,all,,,4" in (tool / "tables/patients.csv").read_text()
    assert "lacks the plan" not in (tool / "report.html").read_text()
    assert "Dice on 4 test" in fedward("report", tool, run)
    assert not {"model.safetensors", "bundle", "model-card.md"} & {path.name for path in tool.iterdir()}
    assert "no model" in fedward("predict", tool, north / "images", "--out", tmp_path / "labels", code=2)
    own = np.mean([float(case_rows(run, "north")[f"case{number}"]["dice"]) for number in tested])
    assert f"{expected - own:+.3f}" in fedward("report", run, tool)

    fedward("evaluate", masks, north, east, "--patients-of", run, "--out", tmp_path / "both")
    scores = read_result(tmp_path / "both").scores
    by_split = {each.split: each.value for each in scores if (each.metric, each.site, each.label) == ("dice", "", "")}
    at_east = np.mean([models.dice(shifted(number), draw(number)[1]) for number in range(10, 13)])
    assert by_split == pytest.approx({"test": expected, "external": at_east}, abs=1e-4)
    assert "external,east,all,,,3" in (tmp_path / "both/tables/patients.csv").read_text()

    save(masks / f"case{tested[0]}.png", draw(tested[0])[1])
    assert "different settings" in fedward("evaluate", masks, north, "--patients-of", run, "--out", tool, code=2)

    for number in tested:
        save(north / f"masks/case{number}.png", 255 * shifted(number))
    assert "Held-out test" in fedward("evaluate", run, north, "--out", tmp_path / "again")
    assert case_rows(tmp_path / "again", "north").keys() == {f"case{number}" for number in tested}


def test_volumes_are_scored_by_the_names_of_the_labels_that_their_folder_declares(tmp_path):
    site, masks = tmp_path / "site", tmp_path / "masks"
    truth = np.zeros((16, 16, 8), int)
    truth[2:10, 2:10, 2:6] = 1
    truth[11:15, 11:15, 2:4] = 2
    predicted = np.zeros_like(truth)
    predicted[2:10, 2:6, 2:6] = 2  # half of the liver
    predicted[11:15, 11:15, 2:4] = 1
    for number in range(3):
        scan = np.random.default_rng(number).normal(100, 9, truth.shape) + 50 * truth
        save(site / f"imagesTr/c{number}_0000.nii.gz", scan)
        save(site / f"labelsTr/c{number}.nii.gz", truth)
        save(masks / f"c{number}.nii.gz", predicted)
    described = {"channel_names": {"0": "MRI"}, "file_ending": ".nii.gz"}
    (site / "dataset.json").write_text(json.dumps(described | {"labels": {"background": 0, "liver": 1, "spleen": 2}}))
    (masks / "dataset.json").write_text(json.dumps(described | {"labels": {"background": 0, "spleen": 1, "liver": 2}}))

    api.evaluate(masks, site, out=tmp_path / "out", quiet=True)

    row = case_rows(tmp_path / "out", "site")["c0"]
    assert (float(row["dice_liver"]), float(row["dice_spleen"])) == pytest.approx((2 / 3, 1), abs=1e-4)
    assert float(row["hd95_liver"]) == pytest.approx(4)

    (masks / "dataset.json").write_text(json.dumps(described | {"labels": {"background": 0, "lien": 1, "hepar": 2}}))
    with pytest.raises(InputError, match="but the ground truth has liver, spleen"):
        evaluation_job(masks, [str(site)])

    (masks / "dataset.json").unlink()
    (masks / "volumes.csv").write_text("case,region,value,voxels,label_voxels,scan,note\nc0,liver,2,9,9,c0,\n")
    with pytest.raises(InputError, match="has the value 2 for liver"):
        evaluation_job(masks, [str(site)])

    (masks / "volumes.csv").unlink()
    assert "number its labels differently" in fedward("evaluate", masks, site, "--out", tmp_path / "unnamed", code=1)


def test_a_missing_mask_is_never_left_out_unless_the_masks_are_those_of_the_declared_test(tmp_path):
    north = write_site(tmp_path / "north", range(6))
    masks = write_masks(tmp_path / "masks", range(4, 6))
    with pytest.raises(InputError, match=r"no mask for 4 of 6 cases .*--patients-of"):
        evaluation_job(masks, [str(north)])

    (north / "split.json").write_text(json.dumps({"test": ["case4", "case5"]}))
    assert len(evaluation_job(masks, [str(north)]).masks["north"].cases) == 2


def test_sites_with_the_same_names_need_a_subfolder_each(tmp_path):
    sites = [str(write_site(tmp_path / name, range(3))) for name in ("north", "south")]
    flat = write_masks(tmp_path / "flat", range(3))
    with pytest.raises(InputError, match="could be the mask of case0 of north or of case0 of south"):
        evaluation_job(flat, sites)

    for name in ("north", "south"):
        shutil.copytree(flat, tmp_path / "masks" / name)
    assert evaluation_job(tmp_path / "masks", sites).masks.keys() == {"north", "south"}


def test_overlapping_structures_are_scored_whole_from_a_mask_each(tmp_path):
    site, masks = tmp_path / "site", tmp_path / "predicted"
    for number in range(3):
        lung, opacity = np.zeros((2, *draw(number)[1].shape))
        lung[4:20, 4:20] = opacity[12:28, 4:20] = 1
        save(site / f"images/case{number}.png", draw(number)[0])
        save(masks / f"case{number}.png", np.where(opacity, 2, lung))
        for folder in (site, masks):
            save(folder / f"masks/lung/case{number}.png", lung)
            save(folder / f"masks/opacity/case{number}.png", opacity)
        save(masks / f"masks/opacity/case{number}.png", opacity * lung)
    described = {"scanPath": "images/{case}.png", "maskPath": "masks/{label}/{case}.png"}
    (site / "dataset.json").write_text(json.dumps(described))

    api.evaluate(masks, site, out=tmp_path / "out", quiet=True)

    row = case_rows(tmp_path / "out", "site")["case0"]
    assert (float(row["dice_lung"]), float(row["dice_opacity"])) == pytest.approx((1, 2 / 3), abs=1e-4)


def test_two_files_for_one_case_and_swapped_arguments_are_refused(tmp_path):
    north = write_site(tmp_path / "north", range(3))
    masks = write_masks(tmp_path / "masks", range(3))
    with pytest.raises(InputError, match="name them first"):
        evaluation_job(north, [str(masks)])

    (masks / "case0.seg.nrrd").write_text("NRRD0004")
    with pytest.raises(InputError, match="could both be the mask"):
        evaluation_job(masks, [str(north)])
