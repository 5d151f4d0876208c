"""Cases that lack a channel, and files that are only misnamed."""

from types import SimpleNamespace

import numpy as np
import pytest
import torch
from tests.unit.imaging.survey.sites import NAMES, brats, ct, describe, liver, save
from tests.unit.node.trainer.brats_folders import a_plan

from fedward_cli.data.split import split_dataset
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.checking import read_images
from fedward_imaging.datasets.inputs import find_scans, with_incomplete_scans
from fedward_imaging.segmentation.ablation import with_ablations
from fedward_imaging.segmentation.cases import load_cases
from fedward_imaging.segmentation.loading import load_batches
from fedward_imaging.segmentation.validation import score_cases
from fedward_imaging.survey import survey
from fedward_protocol.datasets.inspection import pack_statistics, unpack_statistics
from fedward_protocol.reasons import RefusedError
from fedward_protocol.scores.region_metrics import without_channel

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
    found = survey(without_t1c(tmp_path, NAMES[:lacking]), Selection(may_lack_channels=True, min_cases=min_cases))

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

    (problem,) = (
        each for each in survey(tmp_path, Selection(may_lack_channels=True)).problems if each.code == "ModalityMissing"
    )

    assert problem.cases == ("case_0",)
    assert (tmp_path / wrong).name in problem.hint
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

    assert [(each.code, each.count) for each in survey(tmp_path, Selection(may_lack_channels=True)).problems] == [
        ("ModalityMissing", 1)
    ]


@pytest.mark.parametrize(("dropout", "skipped"), [(None, 2), (0, 2), (0.15, 0)])
def test_only_a_job_that_trains_for_it_uses_such_cases(tmp_path, dropout, skipped):
    plan = a_plan(training={"patch": [16, 16, 16], "channelDropout": dropout})

    assert load_cases([without_t1c(tmp_path, NAMES[:2])], plan, 1).skipped == skipped


def test_the_cache_does_not_keep_a_case_after_a_misnamed_file_has_arrived(tmp_path, monkeypatch):
    monkeypatch.setenv("FEDWARD_CACHE_FOLDER", str(tmp_path / "cache"))
    plan = a_plan(training={"patch": [16, 16, 16], "channelDropout": 0.15})
    root = without_t1c(tmp_path / "data", NAMES[:1])
    assert load_cases([root], plan, 1, tmp_path).skipped == 0

    save(root / "case_0/case_0-t1post.nii.gz", ct("late", liver()))

    assert load_cases([root], plan, 1, tmp_path).skipped == 1


def test_pooled_folders_keep_each_others_cached_cases(tmp_path, monkeypatch):
    monkeypatch.setenv("FEDWARD_CACHE_FOLDER", str(tmp_path / "cache"))
    plan = a_plan(training={"patch": [16, 16, 16]})
    roots = [without_t1c(tmp_path / site, ()) for site in ("north", "south")]

    def cached_after_loading(folders):
        load_cases(folders, plan, 1, tmp_path)
        return {path: path.stat().st_mtime_ns for path in (tmp_path / "cache").iterdir()}

    assert cached_after_loading(roots) == cached_after_loading(roots)
    assert len(cached_after_loading(roots[:1])) == len(NAMES)


@pytest.mark.parametrize(
    ("channels", "metrics"),
    [
        (("t1c", "动脉期"), ["without_t1c", "without____"]),
        (("动脉期", "静脉期"), ["without_channel_0", "without_channel_1"]),
        (("b+", "b*"), ["without_channel_0", "without_channel_1"]),
    ],
)
def test_each_channel_has_its_own_metric(channels, metrics):
    assert [without_channel(name, channels) for name in channels] == metrics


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


def in_layout(folder, layout):
    """Write complete cases, and return the pattern of their images' paths."""
    image = {
        "numbers": "imagesTr/{case}_000{number}.nii.gz",
        "case first": "{case}/{channel}/scan.nii.gz",
        "channel first": "{channel}/{case}/scan.nii.gz",
    }.get(layout, "scans/{case}-{channel}.nii.gz")
    entries = {}
    rows = ["case,channel,image,mask"]
    for position, name in enumerate(NAMES):
        entry = entries[name] = {"image": [], "label": f"labelsTr/{name}.nii.gz"}
        save(folder / entry["label"], liver(1))
        for number, channel in enumerate(CHANNELS):
            path = image.format(case=name, channel=channel, number=number)
            save(folder / path, ct(path, liver()))
            entry["image"].append(path)
            rows.append(f"study{position},{channel},{path},{entry['label']}")
    if layout == "table":
        (folder / "cases.csv").write_text("\n".join(rows))
    fields = {
        "numbers": {"training": [each | {"image": f"imagesTr/{name}.nii.gz"} for name, each in entries.items()]},
        "lists": {"training": list(entries.values())},
        "dataset": {"dataset": entries},
        "table": {"caseTable": "cases.csv"},
    }.get(layout, {"scanPath": image, "maskPath": "labelsTr/{case}.nii.gz"})
    describe(folder, channel_names=dict(enumerate(CHANNELS)), labels={"liver": 1}, **fields)
    return image


@pytest.mark.parametrize("layout", ["numbers", "lists", "dataset", "table", "case first"])
def test_after_a_split_each_file_is_still_the_same_channel(tmp_path, layout):
    source = tmp_path / "all"
    image = in_layout(source, layout)
    for name, numbers in {"case_3": [0], "case_4": [1], "case_5": [0, 1, 3]}.items():
        for number in numbers:
            (source / image.format(case=name, channel=CHANNELS[number], number=number)).unlink()

    def channels_in(folder):
        cases = [case for case, _ in survey(folder, Selection(may_lack_channels=True)).cases_used]
        return {each.path.relative_to(folder): name for case in cases for name, each in case.images.items()}

    split_dataset(source, tmp_path / "sites", sites=2)

    first, second = (channels_in(path.parent) for path in tmp_path.glob("sites/*/dataset.json"))
    assert first | second == channels_in(source)
    assert len(first | second) == 19


@pytest.mark.parametrize("layout", ["numbers", "lists", "table", "case first", "channel first"])
def test_a_misnamed_file_keeps_only_its_own_case_out_in_any_layout(tmp_path, layout):
    image = in_layout(tmp_path, layout)
    for name in NAMES[:2]:
        (tmp_path / image.format(case=name, channel="t2w", number=2)).unlink()
    save(tmp_path / image.format(case=NAMES[0], channel="tse", number=7), ct("misnamed", liver()))

    problems = survey(tmp_path, Selection(may_lack_channels=True)).problems

    assert [(each.code, each.count) for each in problems] == [("ModalityMissing", 1)]


def ablated(folder, min_cases):
    """Return the score of each case without each channel."""
    plan = a_plan(training={"patch": [16, 16, 16], "channelDropout": 0.15})
    split = load_cases([folder], plan, 1)
    cases = [*split.training, *split.validation]
    network = torch.nn.Conv3d(len(CHANNELS), 3, 1)
    torch.nn.init.constant_(network.bias, 100)  # it marks everything, so that healthy patients are scored too
    task = SimpleNamespace(stopped=False, trains=False, progress=lambda *_, **__: None)
    scores = score_cases(network, cases, list(zip(NAMES, NAMES, strict=True)), plan, task)
    return with_ablations(scores, network, cases, plan, task, min_cases).single.values


@pytest.mark.parametrize(("holders", "is_reported"), [(0, True), (1, False), (3, True)])
def test_the_score_without_a_channel_does_not_describe_the_few_who_have_it(tmp_path, holders, is_reported):
    values = ablated(without_t1c(tmp_path, NAMES[holders:]), min_cases=3)

    assert ("without_t1c" in values) == is_reported
    assert "without_t2f" in values


def test_healthy_patients_do_not_fill_up_those_who_have_a_channel(tmp_path):
    without_t1c(tmp_path, NAMES[3:])
    save(tmp_path / "case_0/case_0-seg.nii.gz", np.zeros_like(liver()))

    values = ablated(tmp_path, min_cases=3)

    assert np.isfinite(values["dice"]).all()
    assert ("without_t1c" in values, "without_t2f" in values) == (False, True)


def test_a_case_is_not_scored_without_its_only_channel(tmp_path):
    brats(tmp_path)
    for channel in CHANNELS[1:]:
        (tmp_path / f"case_0/case_0-{channel}.nii.gz").unlink()

    values = ablated(tmp_path, min_cases=1)

    assert [np.isnan(values[f"without_{channel}"]).sum() for channel in CHANNELS] == [1, 0, 0, 0]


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
