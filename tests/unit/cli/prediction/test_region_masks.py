"""Overlapping regions come out whole, in a layout that training reads."""

import re
import shutil

import numpy as np
import pytest
from hack.dicom_files import write_series
from PIL import Image
from scipy import ndimage
from tests.unit.cli import trained_models as models
from tests.unit.cli.prediction.new_scans import save
from tests.unit.imaging.datasets.found import find_cases
from tests.unit.imaging.datasets.sites import declare
from tests.unit.importers.dicom.reading import OBLIQUE
from tests.unit.node.trainer import brats_folders as folders
from tests.unit.node.trainer import program_agent as agent

from fedward_cli.prediction.log import Log
from fedward_cli.prediction.options import Options
from fedward_cli.prediction.run import predict_with
from fedward_imaging.datasets.opening import scan_reader
from fedward_imaging.io.reading import read_file, read_grid
from fedward_imaging.survey.measurements import mask_of

pytestmark = pytest.mark.torch


def untrained(root, dimensions=2, activation="sigmoid"):
    plan = models.organ_plan(("mri",), models.VALUES, patch=[16] * dimensions, activation=activation)
    root.mkdir(exist_ok=True)
    return models.deliver(root / "model", plan, agent.create_model(plan, root))


def write_images(root):
    for seed, name in enumerate("ab"):
        save(root / f"scans/{name}.png", np.random.default_rng(seed).integers(1, 255, (20, 24)))
    return root / "scans"


def masks_in(folder):
    return sorted(path.relative_to(folder).as_posix() for path in folder.glob("*/*"))


ALL_MASKS = sorted(f"{region}/{case}.png" for region in models.REGIONS for case in "ab")


@pytest.mark.parametrize(("dimensions", "ending"), [(2, ".png"), (3, ".nii.gz")])
def test_training_reads_back_each_whole_region(tmp_path, dimensions, ending):
    if dimensions == 2:
        write_images(tmp_path)
    else:
        folders.save(tmp_path / "scans/a.nii.gz", np.abs(models.draw()[0]), models.AFFINE)
    out = tmp_path / "out"
    assert models.predict(untrained(tmp_path, dimensions), tmp_path / "scans", "--out", out, "--probabilities") == 0
    rows = [row for row in models.table(out) if row["case"] == "a"]
    assert any(int(row["label_voxels"]) < int(row["voxels"]) for row in rows), "the regions must overlap"

    dataset = tmp_path / "dataset"
    shutil.copytree(tmp_path / "scans", dataset / "images")
    shutil.copytree(out / "masks", dataset / "masks")
    declare(dataset, scanPath="images/{case}" + ending, maskPath="masks/{label}/{case}" + ending)
    folder = find_cases(dataset)
    scan = scan_reader(folder.channels, lambda _, scan: scan)(folder)[0].kept
    grid = read_grid(folder.cases[0].image_files[0])
    for row in rows:
        read = mask_of(scan, [row["region"]])
        assert read.sum() == int(row["voxels"])
        assert np.array_equal(grid.from_ras(read).squeeze(), _probabilities(out, row["region"]) > 0.5)


def _probabilities(out, region):
    path = out / f"probabilities/a/{region}.tif"
    return np.asarray(Image.open(path)).T if path.exists() else models.voxels(path.with_suffix(".nii.gz"))


def test_a_dicom_series_gets_masks_on_the_grid_of_its_label_map(tmp_path):
    write_series(tmp_path / "study", np.rint(np.abs(models.draw()[0])), OBLIQUE, "MR")
    out = tmp_path / "out"
    assert models.predict(untrained(tmp_path, 3), tmp_path / "study", "--out", out) == 0
    (label_map,) = out.glob("*.nii.gz")
    masks = [models.voxels(out / "masks" / label["region"] / label_map.name) == 1 for label in models.VALUES]
    painted = np.select(masks[::-1], [label["value"] for label in models.VALUES[::-1]])
    assert np.array_equal(painted, models.voxels(label_map))


def test_overwriting_leaves_no_mask_of_the_earlier_model(tmp_path):
    scans, out = write_images(tmp_path), tmp_path / "out"
    assert models.predict(untrained(tmp_path / "first"), scans, "--out", out) == 0
    assert masks_in(out / "masks") == ALL_MASKS
    exclusive = untrained(tmp_path / "second", activation="softmax")
    assert models.predict(exclusive, scans, "--out", out, "--overwrite") == 0
    assert masks_in(out / "masks") == []


def test_overwriting_spares_drawn_masks_in_the_same_layout(tmp_path):
    scans, drawn = write_images(tmp_path), tmp_path / "masks/spleen/a.png"
    save(drawn, np.eye(20, 24))
    before = drawn.read_bytes()
    assert models.predict(untrained(tmp_path / "first"), scans, "--out", tmp_path, "--overwrite") == 0
    assert drawn.read_bytes() == before
    assert masks_in(tmp_path / "masks-2") == ALL_MASKS


class CtrlCAfterOneScan(Log):
    def with_progress(self, cases, _device):
        yield cases[0]
        raise KeyboardInterrupt


def test_a_resumed_call_keeps_an_edited_mask_from_being_replaced_and_completes_the_rest(tmp_path):
    model, scans, out = untrained(tmp_path), write_images(tmp_path), tmp_path / "out"
    with pytest.raises(KeyboardInterrupt):
        predict_with(model, Options([scans], out, log=CtrlCAfterOneScan(quiet=True)))
    save(out / "masks/spleen/a.png", np.eye(20, 24))
    assert models.predict(model, scans, "--out", out) == 2

    # A call of version 0.10 has neither the masks nor their entries in its journal.
    shutil.rmtree(out / "masks")
    journal = out / "volumes.partial"
    journal.write_text(re.sub(r', "masks/[^"]*": "[0-9a-f]*"', "", journal.read_text()))
    assert models.predict(model, scans, "--out", out) == 0
    assert masks_in(out / "masks") == ALL_MASKS


def test_the_table_counts_the_lesions_of_each_whole_region(tmp_path):
    model = untrained(tmp_path / "model")
    image = np.ones((64, 64))
    image[4:12, 4:12] = image[40:48, 40:48] = image[4:12, 50:58] = 255
    save(tmp_path / "scans/a.png", image)
    assert models.predict(model, tmp_path / "scans", "--out", tmp_path / "out") == 0

    for row in models.table(tmp_path / "out"):
        mask = read_file(tmp_path / f"out/masks/{row['region']}/a.png").values.squeeze() > 0
        _, lesions = ndimage.label(ndimage.binary_dilation(mask, np.ones((7, 7))), np.ones((3, 3)))
        assert int(row["lesions"]) == lesions
