"""Cases that lack a channel, and files that are only misnamed."""

import numpy as np
import pytest
import torch
from tests.unit.imaging.survey.sites import NAMES, brats, describe, liver, save
from tests.unit.node.trainer.brats_folders import a_plan

from fedward_cli.data.split import split_dataset
from fedward_imaging.datasets.discovery.unlabelled import find_scans, read_images, with_incomplete_scans
from fedward_imaging.segmentation.cases import load_cases
from fedward_imaging.segmentation.loading import load_batches
from fedward_imaging.survey import survey
from fedward_protocol.datasets.inspection import pack_statistics, unpack_statistics
from fedward_protocol.reasons import RefusedError

pytestmark = pytest.mark.torch
CHANNELS = ("t1c", "t1n", "t2w", "t2f")


def without_t1c(folder, names=NAMES):
    brats(folder)
    for name in names:
        (folder / name / f"{name}-t1c.nii.gz").unlink()
    return folder


@pytest.mark.parametrize(
    ("lacking", "min_cases", "measured", "incomplete"),
    [
        (2, 1, CHANNELS, ("t1c",)),
        (6, 1, CHANNELS[1:], ("t1c",)),
        (2, 3, CHANNELS, ()),
        (4, 3, CHANNELS[1:], ("t1c",)),
    ],
)
def test_statistics_name_a_missing_channel_but_no_small_group(tmp_path, lacking, min_cases, measured, incomplete):
    found = survey(without_t1c(tmp_path, NAMES[:lacking]), may_lack_channels=True, min_cases=min_cases)

    assert not found.problems
    assert [(each.code, each.cases) for each in found.notices if "t1c" in each.message] == [
        ("ChannelMissing", NAMES[:lacking])
    ]
    statistics = unpack_statistics(pack_statistics(found.statistics))
    assert {each.name: each.mean for each in statistics.channels} == pytest.approx(dict.fromkeys(measured, 1140), abs=2)
    assert statistics.incomplete_channels == incomplete


@pytest.mark.parametrize("wrong", ["case_0/case_0-t1post.nii.gz", "case_0/contrast.nii.gz", "Case-00-t1c.nii.gz"])
def test_a_misnamed_file_is_shown_at_the_site_and_keeps_its_case_out(tmp_path, wrong):
    brats(tmp_path)
    (tmp_path / "case_0/case_0-t1c.nii.gz").rename(tmp_path / wrong)

    (problem,) = (each for each in survey(tmp_path, may_lack_channels=True).problems if each.code == "ModalityMissing")

    assert problem.cases == ("case_0",)
    assert (tmp_path / wrong).name in problem.setting
    assert (tmp_path / wrong).name not in problem.message + problem.remedy


def test_a_list_of_too_few_images_does_not_show_which_is_missing(tmp_path):
    without_t1c(tmp_path, NAMES[:1])
    listed = [
        {
            "image": [path for each in CHANNELS if (tmp_path / (path := f"{name}/{name}-{each}.nii.gz")).exists()],
            "label": f"{name}/{name}-seg.nii.gz",
        }
        for name in NAMES
    ]
    describe(tmp_path, modality=dict(enumerate(CHANNELS)), training=listed)

    assert [(each.code, each.count) for each in survey(tmp_path, may_lack_channels=True).problems] == [
        ("ModalityMissing", 1)
    ]


@pytest.mark.parametrize(("dropout", "skipped"), [(None, 2), (0, 2), (0.15, 0)])
def test_only_a_job_that_trains_for_it_uses_such_cases(tmp_path, dropout, skipped):
    plan = a_plan(training={"patch": [16, 16, 16], "channelDropout": dropout})

    assert load_cases([without_t1c(tmp_path, NAMES[:2])], plan, 1).skipped == skipped


def test_a_missing_channel_is_always_zero_and_the_others_are_by_chance(tmp_path):
    window = {"method": "window", "lower": 900, "upper": 1200, "mean": 1000}
    changes = {"augmentation": {"noise": 0.1, "gamma": 0.3}, "normalization": [window] * 4}
    plan = a_plan(training={"patch": [8, 8, 8], "channelDropout": 0.3, **changes})
    cases = load_cases([without_t1c(tmp_path)], plan, 1).training

    batches = load_batches(cases, [[(0, seed)] for seed in range(200)], plan, torch.device("cpu"), 0, [])
    is_shown = np.array([crop.image.numpy().any(axis=(1, 2, 3)) for batch in batches for crop in batch])

    assert not cases[0]()["image"][0].any()
    assert not is_shown[:, 0].any()
    assert is_shown.any(axis=1).all()
    assert is_shown[:, 1:].mean() == pytest.approx(0.7 + 0.3**3, abs=0.06)


def test_a_split_keeps_such_cases(tmp_path):
    split_dataset(without_t1c(tmp_path / "all", NAMES[:4]), tmp_path / "sites", sites=2)

    assert len(list(tmp_path.glob("sites/*/*/*-seg.nii.gz"))) == len(NAMES)


def scan_of(folder, names):
    for name in names:
        save(folder / f"{name}.nii.gz", np.random.default_rng(0).normal(size=liver().shape))
    return with_incomplete_scans(find_scans([folder], CHANNELS), [folder], CHANNELS)[0]


@pytest.mark.parametrize(
    ("names", "present"),
    [(["p_0000"], [0]), (["p_0001", "p_0003"], [1, 3]), (["p/t1", "p/flair", "p/seg"], [1, 3]), (["p-t2w"], [2])],
)
def test_the_files_of_a_scan_to_predict_keep_their_places(tmp_path, names, present):
    image = read_images(scan_of(tmp_path, names), CHANNELS).image

    assert np.flatnonzero(image.any(axis=(1, 2, 3))).tolist() == present


@pytest.mark.parametrize("wrong", ["p-t1post", "p-adc"])
def test_a_scan_with_a_file_of_another_name_is_not_predicted(tmp_path, wrong):
    with pytest.raises(RefusedError, match="not read"):
        read_images(scan_of(tmp_path, ["p-t1n", "p-t2w", "p-t2f", wrong]), CHANNELS)
