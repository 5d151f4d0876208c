"""Near copies are found, and stay in one split where neither declarations nor privacy forbid that."""

import json

import numpy as np
import pytest
from PIL import Image, ImageDraw, ImageOps
from scipy import ndimage
from tests.unit.imaging.datasets.repeated_scans import (
    brighter,
    compressed,
    divided,
    picture_of,
    twins,
    write_pictures,
)

from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.checking import find_near_copies, groups_of, search_once, signature_of
from fedward_imaging.datasets.job_cases import cases_of_job
from fedward_imaging.datasets.opening import open_dataset, scan_reader
from fedward_protocol.datasets.enrolment import VARIABLE, CohortFolder
from fedward_protocol.plan import Data

DATA = Data(dataset="scans", validation_fraction=0.25, test_fraction=0.25)


def as_scan(picture):
    return np.asarray(picture, np.float32).T[None, :, :, None]


def groups_among(scans):
    signatures = [signature_of(each) for each in scans]
    pairs = find_near_copies(signatures, [str(number) for number in range(len(signatures))])
    return groups_of((pair.first, pair.second) for pair in pairs)


def lettered(picture):
    picture = picture.copy()
    ImageDraw.Draw(picture).text((10, 50), "+ LEFT BREAST +", 255)
    return picture


def checked(root, **settings):
    dataset = open_dataset(root, Selection(DATA, **settings))
    return dataset.check(scan_reader(dataset.channels, lambda case, _: case.name))


def splits_of(found):
    return {each.case.name: each.split for each in found.used}


@pytest.mark.parametrize(
    "change",
    [
        brighter,
        compressed,
        lettered,
        ImageOps.mirror,
        pytest.param(lambda picture: picture.resize((300, 200)), id="resized"),
        pytest.param(lambda picture: picture.crop((12, 3, 124, 116)), id="cropped"),
        pytest.param(lambda picture: picture.rotate(4, Image.Resampling.BICUBIC), id="tilted"),
        pytest.param(lambda picture: ImageOps.expand(picture, (40, 0)), id="padded"),
    ],
)
def test_a_changed_picture_is_paired_with_its_original_only(change):
    pictures = [*map(picture_of, range(8)), change(picture_of(3))]
    assert groups_among(map(as_scan, pictures)) == [{3, 8}]


def test_the_copies_of_a_few_wanted_scans_are_found_among_many_others():
    def cropped(number):
        return picture_of(number).crop((12, 3, 124, 116))

    # Odd positions are outside the sample with which the unwanted scans are compared.
    pictures = [*map(picture_of, range(101)), cropped(600), cropped(1), picture_of(600), picture_of(601)]
    signatures = [signature_of(as_scan(picture)) for picture in pictures]
    pairs = find_near_copies(signatures, list(map(str, range(105))), wanted=[102, 103, 104])
    assert {(pair.first, pair.second) for pair in pairs} == {(1, 102), (101, 103)}


def test_a_volume_is_found_with_other_units_and_another_order_of_channels():
    volumes = list(np.random.default_rng(0).random((5, 2, 40, 40, 10), np.float32))
    assert groups_among([*volumes, 1000 * volumes[1][::-1] - 300, as_scan(picture_of(0))]) == [{1, 5}]


def test_a_grid_that_is_printed_on_all_pictures_joins_no_patients():
    grid = 60 * (np.indices((1, 128, 128, 1))[1] % 6 < 2).astype(np.float32)
    assert groups_among(as_scan(picture_of(number)) + grid for number in range(8)) == []


@pytest.mark.parametrize("turns", [0, 1])
def test_different_limbs_with_the_streaks_of_one_detector_are_no_near_copies(turns):
    random = np.random.default_rng(8)
    rows, columns = np.ogrid[:256, :256]
    streaks = [4 * ndimage.gaussian_filter1d(random.normal(size=256), 2)[:, None] for _ in range(8)]
    scans = []
    for streak in [*streaks, *streaks[:3]]:
        limb = (np.abs(columns - random.uniform(110, 146)) < 16) & (rows < random.uniform(130, 170))
        texture = 100 * ndimage.gaussian_filter(random.normal(size=limb.shape), 3)
        grey = streak + ndimage.gaussian_filter(70.0 * limb, 3) + limb * texture + random.normal(size=limb.shape)
        scans.append(as_scan(np.rot90(grey, turns)))
    assert groups_among([*scans, 2 * scans[5]]) == [{5, 11}]


def test_blank_scans_and_plain_shapes_are_no_near_copies():
    square = np.zeros((1, 64, 64, 1), np.float32)
    square[:, 10:40, 20:50] = 1
    square[:, 20:30, 30:40] = 2
    assert groups_among([0 * square, 0 * square + 1, square, 2 * square, as_scan(picture_of(0))]) == []


def test_a_drawn_split_keeps_near_copies_together_as_different_patients(tmp_path):
    found = checked(write_pictures(tmp_path, twins()))
    assert divided(splits_of(found)) == []
    assert sorted(splits_of(found).values()) == ["test"] * 4 + ["training"] * 8 + ["validation"] * 4
    assert len({each.patient for each in found.used}) == 16
    assert [each.count for each in found.notices() if each.code == "NearCopies"] == [16]


@pytest.mark.parametrize("declared", [{}, {"patientPattern": r"(a\d)"}])
def test_near_copies_of_declared_patients_stay_together_too(tmp_path, declared):
    found = checked(write_pictures(tmp_path, twins(), oneCasePerPatient=True, **declared))
    assert divided(splits_of(found)) == []
    assert [each.finding.needs_action for each in found.notices() if each.code == "NearCopies"] == [False]


def test_the_scans_of_one_declared_patient_give_no_warning(tmp_path):
    found = checked(write_pictures(tmp_path, twins(), patientPattern=r"(\d+)"))
    assert "NearCopies" not in {each.code for each in found.notices()}


def test_a_declared_split_keeps_its_scored_cases_and_trains_without_their_copies(tmp_path):
    split = {"training": ["a0", "a1", "a2", "a3", "b2", "b3"], "validation": ["b0"], "test": ["b1"]}
    (write_pictures(tmp_path, twins(4)) / "split.json").write_text(json.dumps(split))
    kept = split | {"training": ["a2", "a3", "b2", "b3"]}
    assert splits_of(checked(tmp_path)) == {name: part for part, names in kept.items() for name in names}


def test_copies_stay_in_training_with_a_warning_if_nothing_else_would_train(tmp_path):
    split = {"training": ["a0", "a1"], "validation": ["b0"], "test": ["b1"]}
    (write_pictures(tmp_path, twins(2)) / "split.json").write_text(json.dumps(split))
    found = checked(tmp_path)
    assert len(found.used) == 4
    assert [each.finding.needs_action for each in found.notices() if each.code == "NearCopies"] == [True]


def test_near_copies_leave_no_split_empty(tmp_path):
    assert set(splits_of(checked(write_pictures(tmp_path, twins(2)))).values()) == {"training", "validation", "test"}


def test_a_patient_who_opts_out_has_no_signature_and_holds_back_a_near_duplicate(tmp_path):
    (write_pictures(tmp_path, twins(4)) / "opt-out.txt").write_text("a0\n")
    found = checked(tmp_path)
    assert [each.case.name for each in found.cases if not each.checked.signature] == ["a0", "b0"]
    assert sorted(splits_of(found)) == ["a1", "a2", "a3", "b1", "b2", "b3"]
    assert [(each.code, each.cases) for each in found.dataset.opt_out_notices()] == [("OptOutUnclear", ("b0",))]
    (tmp_path / "opt-out.txt").write_text("a0\nb0\n")
    assert checked(tmp_path).dataset.opt_out_notices() == []


def test_a_recorded_search_is_repeated_for_other_patients(tmp_path):
    signatures = [signature_of(as_scan(each)) for each in twins(2).values()]
    assert search_once(tmp_path, signatures, ["P", "Q", "P", "Q"]) == []
    assert len(search_once(tmp_path, signatures, ["P", "Q", "R", "S"])) == 2


def enter_job(root, monkeypatch):
    cohort = CohortFolder(root.parent)
    cohort.data.write_bytes(bytes(root.resolve()))
    cohort.key.write_bytes(b"k" * 32)
    monkeypatch.setenv(VARIABLE, str(cohort.path))
    return cohort


WHOLE_SPLIT = {"training": ["a0", "a1", "a2", "a3", "b3"], "validation": ["b0", "b1"], "test": ["b2"]}


@pytest.mark.parametrize(
    ("declared", "split", "settings", "is_searched"),
    [
        ({}, None, {}, True),
        ({}, {"training": ["a0", "a1", "a2", "a3", "b2", "b3"], "validation": ["b0", "b1"]}, {}, True),
        ({"oneCasePerPatient": True}, None, {}, True),
        ({}, WHOLE_SPLIT, {}, True),
        ({}, None, {"is_external": True}, False),
        ({}, None, {"joins_near_copies": False}, False),
    ],
)
def test_a_trainer_searches_only_if_that_can_change_the_split_of_the_check(
    tmp_path, monkeypatch, declared, split, settings, is_searched
):
    root = write_pictures(tmp_path / "scans", twins(4), **declared)
    if split:
        (root / "split.json").write_text(json.dumps(split))
    of_check = checked(root, **settings)
    enter_job(root, monkeypatch)
    of_trainer = checked(root, **settings)
    assert len(of_check.near_copies.pairs) == 4
    assert bool(of_trainer.near_copies.pairs) == is_searched
    assert splits_of(of_trainer) == splits_of(of_check)


def test_a_restarted_trainer_keeps_near_duplicates_together_without_a_search(tmp_path, monkeypatch):
    root = write_pictures(tmp_path / "scans", twins(4))
    cohort = enter_job(root, monkeypatch)
    cases_of_job(checked(root))
    cohort.found.rename(cohort.fixed)
    restarted = checked(root)
    assert restarted.near_copies.pairs == []
    assert divided({each.case.name: each.split for each in cases_of_job(restarted).listed}) == []


def test_a_begun_job_keeps_its_cohort(tmp_path, monkeypatch):
    root = write_pictures(tmp_path / "scans", twins())
    cohort = enter_job(root, monkeypatch)
    before = cases_of_job(checked(root, joins_near_copies=False))
    cohort.found.rename(cohort.fixed)
    assert divided({each.case.name: each.split for each in before.listed})
    assert cases_of_job(checked(root)) == before
