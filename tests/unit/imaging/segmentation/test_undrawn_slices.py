"""Masks of which only some slices are drawn."""

import numpy as np
import pytest
import torch
from bench.scoring import score_case
from tests.unit.imaging.datasets.found import find_cases
from tests.unit.imaging.segmentation.crops import Crops
from tests.unit.imaging.segmentation.factories import a_plan, constant_network
from tests.unit.imaging.survey.sites import describe, site

from fedward_imaging.datasets.checking import read_case
from fedward_imaging.segmentation.cases import INSIDE, UNKNOWN, load_cases, original_parts
from fedward_imaging.segmentation.inference import Segmentation
from fedward_imaging.segmentation.label_check.comparison import compare
from fedward_imaging.segmentation.losses import compute_loss
from fedward_imaging.survey import survey
from fedward_protocol.reasons import RefusedError

pytestmark = pytest.mark.torch
THIRDS = (9, 12, 15, 18)
PLAN = a_plan(["liver"])


def organ(drawn, axis=2):
    mask = np.zeros((16, 16, 30), np.uint8)
    mask[4:10, 4:10, list(drawn)] = 1
    return np.moveaxis(mask, 2, axis)


def sparse_site(folder, mask, **fields):
    return site(folder, mask=mask, channel="MR", **{"labels": {"liver": 1}, "emptySlices": "undrawn"} | fields)


def notices(folder):
    return {notice.code: notice for notice in survey(folder).notices}


@pytest.mark.parametrize("axis", range(3))
@pytest.mark.parametrize(
    ("drawn", "known"),
    [
        (THIRDS, range(0, 30, 3)),
        ((10, 12, 14, 20), [1, 4, 10, 12, 14, 20, 26, 29]),
        ((15,), [*range(9), 15, *range(22, 30)]),  # a circle of 36 voxels is 7 wide
        ((), []),
    ],
)
def test_the_rhythm_of_the_drawn_slices_goes_on_beyond_the_organ(tmp_path, axis, drawn, known):
    folder = find_cases(sparse_site(tmp_path, organ(drawn, axis), names=["case"]))

    scan = read_case(folder, folder.cases[0], folder.channels)

    is_known = ~np.isin(np.moveaxis(scan.labels, axis, 0), list(scan.legend["ignore"]))
    assert np.flatnonzero(is_known.any(axis=(1, 2))).tolist() == list(known)
    assert np.array_equal(scan.labels == 1, organ(drawn, axis))


def known_slices(root, mask):
    folder = find_cases(sparse_site(root, mask, names=["case"]))
    return np.flatnonzero(read_case(folder, folder.cases[0], folder.channels).slices.is_known).tolist()


def test_the_rhythm_goes_on_between_two_distant_lesions(tmp_path):
    mask = organ((2, 4, 6))
    mask[11:15, 11:15, 20:25:2] = 1

    assert known_slices(tmp_path, mask) == list(range(0, 30, 2))


def test_a_complete_mask_that_tapers_off_is_known_throughout(tmp_path):
    mask = organ(range(10, 18))
    mask[5:9, 5:9, [9, 18]] = 1

    assert known_slices(tmp_path, mask) == list(range(30))


def test_the_proposed_line_ends_the_warning_and_gives_the_statistics_of_complete_masks(tmp_path):
    complete = sparse_site(tmp_path / "complete", organ(range(8, 20)), emptySlices=None)
    sparse = sparse_site(tmp_path / "sparse", organ(THIRDS), emptySlices=None)
    assert '"emptySlices": "undrawn"' in notices(sparse)["SlicesSkipped"].remedy

    describe(sparse, emptySlices="undrawn")

    assert notices(sparse).keys() == notices(complete).keys()
    assert survey(sparse).statistics.labels == survey(complete).statistics.labels
    assert survey(sparse).statistics.channels[0].mean == pytest.approx(140, abs=2)


def test_labels_that_are_drawn_on_different_slices_still_get_a_warning(tmp_path):
    mask = organ(THIRDS)
    mask[11:15, 4:10, 10:20:3] = 2

    assert "SlicesSkipped" in notices(sparse_site(tmp_path, mask, labels={"liver": 1, "spleen": 2}))


def test_complete_masks_that_are_declared_as_sparse_get_a_warning(tmp_path):
    assert "FieldsNotApplied" in notices(sparse_site(tmp_path, organ(range(8, 20))))


@pytest.mark.parametrize("fields", [{"emptySlices": "ignore"}, {"emptySlices": None, "empty_slices": "undrawn"}])
def test_a_misspelt_declaration_is_refused(tmp_path, fields):
    with pytest.raises(RefusedError, match="emptySlices"):
        find_cases(sparse_site(tmp_path, organ(THIRDS), **fields))


def test_crops_show_only_known_slices_and_the_organ_as_often_as_a_complete_mask_does(tmp_path):
    cases = load_cases([sparse_site(tmp_path, organ(THIRDS))], PLAN, 1).training
    crops = Crops(cases, (16, 16, 1), foreground_fraction=0)

    regions = [crops[0, seed].regions() for seed in range(200)]

    assert not any((each == UNKNOWN).any() for each in regions)
    assert np.mean([bool((each == INSIDE).any()) for each in regions]) == pytest.approx(12 / 30, abs=0.1)


@pytest.mark.parametrize("first", [9, 10, 11])
def test_a_coarser_grid_does_not_fall_between_the_drawn_slices(tmp_path, first):
    folder = sparse_site(tmp_path, organ(range(first, first + 12, 3)))

    case = load_cases([folder], a_plan(["liver"], spacing=[1, 1, 3]), 1).training[0]()

    assert (case["parts"][case["label"].long()] == INSIDE).sum() == 4 * 36


def test_the_dice_is_that_of_the_complete_mask_and_distances_are_not_reported(tmp_path):
    case = load_cases([sparse_site(tmp_path, organ(THIRDS))], PLAN, 1).validation[0]()

    scores = score_case(constant_network(5), case, PLAN)

    assert scores["dice"] == pytest.approx(2 * 36 * 12 / (36 * 12 + 16 * 16 * 30))
    assert "hd95" not in scores


def test_a_healthy_scan_without_a_mask_is_scored_but_adds_no_distance(tmp_path):
    paths = {"scanPath": "imagesTr/{case}_0000.nii.gz", "maskPath": "labelsTr/{case}.nii.gz"}
    root = sparse_site(tmp_path, organ(THIRDS), missingMasks="empty", **paths)
    (root / "labelsTr/case_0.nii.gz").unlink()

    healthy = load_cases([root], PLAN, 1).listed[0].kept()
    scores = score_case(constant_network(5), healthy, PLAN)

    assert scores["dice"] == 0
    assert "hd95" not in scores
    assert "emptySlices" not in notices(root)["LabelMapEmpty"].remedy


@pytest.mark.parametrize(("activation", "outputs"), [("sigmoid", 1), ("softmax", 2)])
def test_the_loss_is_that_of_the_known_slices_alone(activation, outputs):
    training = a_plan(["liver"], activation=activation).training
    logits = torch.randn((1, outputs, 16, 16, 30), generator=torch.Generator().manual_seed(0))
    regions = torch.from_numpy(organ(THIRDS))[None, None]
    regions[..., np.arange(30) % 3 != 0] = UNKNOWN

    alone = compute_loss(logits[..., ::3], regions[..., ::3], training)

    assert torch.isclose(compute_loss(logits, regions, training), alone)


@pytest.mark.parametrize(("declared", "is_accused"), [("undrawn", False), ("background", True)])
def test_the_check_of_labels_reports_only_gaps_that_are_not_declared(tmp_path, declared, is_accused):
    case = load_cases([sparse_site(tmp_path, organ(THIRDS), emptySlices=declared)], PLAN, 1).training[0]()
    found = Segmentation(organ(range(8, 20))[None], is_exclusive=True)

    compared = compare(original_parts(case), case["parts"].numpy(), found, (1, 1, 1), [1])

    assert compared.skips_slices == is_accused
