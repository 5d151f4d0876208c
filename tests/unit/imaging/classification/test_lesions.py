"""A classifier of lesions sees the same crop wherever a lesion lies, and learns nothing from a scan without one."""

import json
import tracemalloc

import numpy as np
import pytest
from bench.reading import load_examples
from tests.unit.imaging.classification.factories import classifier_plan
from tests.unit.imaging.classification.lesion_sites import lesion_at, odd_cases, write_site

from fedward_imaging.classification.feature_store import FeatureStore
from fedward_imaging.classification.heat_maps import heat_map
from fedward_imaging.classification.lesion_crop import crop_around
from fedward_imaging.classification.pictures import crop_of_lesion, pictures_of_scan
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.checking import largest_lesion
from fedward_imaging.datasets.opening import open_dataset
from fedward_imaging.datasets.splits.members import checked_candidate
from fedward_imaging.survey import survey
from fedward_protocol.reasons import RefusedError

pytestmark = pytest.mark.torch

PLAN = classifier_plan(lesion="tumour", patch=[28, 28, 3])


def load(root, plan=PLAN):
    return load_examples(root, plan.data, plan.data.wanted_classes, 0, lambda _, scan: scan, is_external=True)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    return write_site(tmp_path_factory.mktemp("lesions"), odd_cases())


def test_the_pictures_depend_on_neither_the_place_of_a_lesion_nor_its_surroundings(site):
    first, *others = (pictures_of_scan(each.kept, PLAN) for each in load(site).test)
    assert first.shape == (3, 1, 28, 28)
    assert (first[:, 0, 14, 14] == 1).all()
    assert [each.equal(first) for each in others] == [True] * 3


def test_a_case_without_a_lesion_has_no_class_but_is_counted_and_named_at_its_site(site):
    split = load(site)
    counted = split.unclassified["test"]
    assert {each.case.name: each.classes for each in counted} == {"healthy": (None,), "undrawn": (None,)}
    assert all(pictures_of_scan(each.kept, PLAN).std() > 0 for each in counted)
    assert split.skipped == 0
    named = {each.code: each.cases for each in split.notices}
    assert (named["LesionAbsent"], named["SeveralLesions"]) == (("healthy", "undrawn"), ("two",))


def test_statistics_counts_and_split_do_not_show_who_has_a_lesion_or_its_size(site):
    whole, cropped = (
        survey(site, Selection(data, targets=data.wanted_classes)) for data in (classifier_plan().data, PLAN.data)
    )
    assert whole.statistics is not None
    assert (cropped.statistics, cropped.inspection) == (whole.statistics, whole.inspection)
    assert [split for _, split in cropped.cases_used] == [split for _, split in whole.cases_used]


def test_a_label_that_the_masks_lack_is_refused(site):
    with pytest.raises(RefusedError, match="no label 'cyst'"):
        load(site, classifier_plan(lesion="cyst"))


def test_two_lesions_in_copies_of_one_scan_are_two_cases_of_one_patient(tmp_path):
    image, mask = lesion_at((0, 0, 0))
    first, second = load(write_site(tmp_path, {"a": (image, mask), "b": (image, mask[::-1])})).test
    assert first.patient == second.patient


def test_setting_one_lesion_aside_keeps_the_other_of_its_scan(tmp_path):
    image, mask = lesion_at((0, 0, 0))
    write_site(tmp_path, {"a": (image, mask), "b": (image, mask[::-1]), "copy": (image, mask)})
    description = tmp_path / "dataset.json"
    description.write_text(json.dumps(json.loads(description.read_text()) | {"setAside": ["a"]}))
    assert [each.case.name for each in load(tmp_path).test] == ["b"]


def test_a_label_that_is_named_after_its_value_is_not_found_in_masks_with_only_another(tmp_path):
    write_site(tmp_path, {"healthy": odd_cases()["healthy"]})
    (tmp_path / "dataset.json").write_text(json.dumps({"channel_names": {"0": "image"}}))
    assert len(load(tmp_path, classifier_plan(lesion="label_1")).test) == 1
    with pytest.raises(RefusedError, match="no label 'label_2'"):
        load(tmp_path, classifier_plan(lesion="label_2"))


def test_a_redrawn_mask_gives_new_features_and_counts_as_a_changed_label(tmp_path):
    image, mask = lesion_at((0, 0, 0))
    site = write_site(tmp_path / "site", {"a": (image, mask)})
    store = FeatureStore(tmp_path / "features", b"network")

    def check():
        folder = open_dataset(site, Selection.for_job(PLAN, is_external=True)).table
        return store.check(folder, folder.cases[0], ["image"], lambda scan: crop_of_lesion(scan, PLAN).ravel())

    before = check()
    write_site(site, {"a": (None, mask[::-1])})
    after = check()
    assert not np.array_equal(before.kept, after.kept)
    assert checked_candidate(before, "a", "test").label != checked_candidate(after, "a", "test").label


def test_all_planes_cut_a_lesion_that_lies_beside_blank_slices(tmp_path):
    image, mask = lesion_at((0, 0, 0))
    image[:, :, 10:] = 0  # as above a brain without its skull
    (example,) = load(write_site(tmp_path, {"a": (image, mask)})).test
    assert (pictures_of_scan(example.kept, PLAN)[:, 0, 14, 14] == 1).all()


def test_a_heat_map_shows_the_plane_of_the_crop_that_has_the_evidence(site):
    evidence = np.zeros((3, 2, 2))
    evidence[1, 0, 0] = 1
    found = heat_map(load(site).test[0].kept, evidence, PLAN)
    is_bright = found.pixels[0] > 190
    assert found.caption.startswith("coronal")
    assert [is_bright.any(axis=axis).mean() for axis in (1, 0)] == pytest.approx([6 / 18, 2 / 18], abs=0.03)


@pytest.mark.parametrize(
    ("shape", "spacing", "lesion", "crop"),
    [
        ((99, 99, 99), (1, 1, 1), (4, 4, 4), (16, 16, 16)),
        ((99, 99, 99), (1, 1, 1), (60, 4, 4), (72, 72, 72)),
        ((99, 99, 99), (0.5, 0.5, 3), (12, 12, 2), (36, 36, 6)),
        ((99, 99, 99), (0.001, 0.001, 0.001), (4, 4, 4), (68, 68, 68)),
        ((100, 50, 1), (1, 1, 70), (10, 20, 1), (18, 28, 1)),
    ],
)
def test_a_lesion_in_a_corner_gets_a_whole_cube_or_what_a_picture_has_of_the_margin(shape, spacing, lesion, crop):
    box = [slice(0, size) for size in lesion]
    assert crop_around(np.zeros((2, *shape), np.float32), box, np.diag([*spacing, 1])).shape == (2, *crop)


def test_cutting_a_lesion_out_of_a_full_size_ct_takes_under_a_megabyte():
    mask = np.zeros((512, 512, 300), bool)
    mask[400:420, 100:120, 250:270] = mask[0, 511, 0] = True
    image = np.broadcast_to(np.float32(1), (1, *mask.shape))
    largest_lesion(mask[:1])  # imports SciPy
    tracemalloc.start()
    try:
        lesion = largest_lesion(mask)
        crop_around(image, lesion.box, np.eye(4))
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert lesion.box == np.s_[400:420, 100:120, 250:270]
    assert peak < 1e6
