"""A program that runs alone takes its channels and labels from its folder."""

import numpy as np
import pytest
from PIL import Image

import fedward
from fedward_protocol.reasons import RefusedError

CASES = 8


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.setenv("FEDWARD_DATA", str(tmp_path))
    fedward.job.cache_clear()
    yield tmp_path
    fedward.job.cache_clear()


def write_pictures(folder, *, has_masks=False, columns=()):
    rows = [",".join(["image", *columns])]
    for number in range(CASES):
        pixels = np.random.default_rng(number).integers(0, 256, (20, 24), np.uint8)
        mask = np.zeros_like(pixels)
        mask[4:12, 5 : 9 + number] = 255
        for name, values in {"images": pixels, **({"masks": mask} if has_masks else {})}.items():
            (folder / name).mkdir(exist_ok=True)
            Image.fromarray(values).save(folder / name / f"case{number}.png")
        rows.append(",".join([f"images/case{number}.png", *[("malignant", "benign")[number % 2]] * len(columns)]))
    if columns:
        (folder / "labels.csv").write_text("\n".join(rows))


def cases():
    split = fedward.connect({"w": np.zeros(1, "f4")}).cases()
    return {case.name: case for case in (*split.training, *split.validation)}


def test_pictures_with_masks_give_their_channel_and_label(folder):
    write_pictures(folder, has_masks=True)
    job = fedward.job()
    assert (job.channels, job.labels, job.classes) == (("image",), {"foreground": 1}, {})
    scan = cases()["case0"].read()
    assert (scan.image.shape, scan.mask.sum()) == ((1, 24, 20, 1), 8 * 4)


def test_pictures_without_masks_give_the_classes_of_their_target(folder):
    write_pictures(folder, columns=["diagnosis"])
    assert [case.classes["diagnosis"] for _, case in sorted(cases().items())] == [1, 0] * 4
    assert fedward.job().classes == {"diagnosis": ("benign", "malignant")}


@pytest.mark.parametrize("name", ["channels", "labels"])
def test_a_job_whose_data_only_its_program_knows_has_no_channels_or_labels(tmp_path, name):
    plan = {"data": {"dataset": "signals", "format": "files"}, "lacksChannels": True}
    with pytest.raises(RefusedError, match=r"data\.modalities"):
        getattr(fedward.Job(plan, "north", (), tmp_path), name)


@pytest.mark.parametrize("columns", [None, ["diagnosis", "biopsy"]])
def test_a_folder_that_does_not_show_what_to_learn_is_named(folder, columns):
    if columns:
        write_pictures(folder, columns=columns)
    with pytest.raises(RefusedError, match="FEDWARD_RUN"):
        len(fedward.job().channels)
    with pytest.raises(RefusedError, match="FEDWARD_RUN"):
        cases()
