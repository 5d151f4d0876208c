"""Masks with a known fault are compared with predictions that show the truth."""

import numpy as np
import pytest
from scipy import ndimage
from sklearn.metrics import f1_score
from tests.unit.imaging.segmentation.factories import a_plan, constant_network, write_dataset
from tests.unit.node.trainer.brats_folders import save

from fedward_imaging.segmentation.cases import UNKNOWN, load_cases
from fedward_imaging.segmentation.inference import Segmentation
from fedward_imaging.segmentation.label_check.comparison import compare
from fedward_imaging.segmentation.label_check.masks import check_masks
from fedward_imaging.segmentation.label_check.single_case import doubt_of, note_of
from fedward_imaging.segmentation.label_check.whole_site import site_evidence
from fedward_imaging.segmentation.validation import score_segmentation

pytestmark = pytest.mark.torch

ORGANS = np.array([[0, 0], [1, 0], [0, 1], [UNKNOWN, UNKNOWN]], np.uint8)
NESTED = np.array([[0, 0], [1, 0], [1, 1]], np.uint8)
NAMES = ("liver", "spleen")


def anatomy(seed):
    random = np.random.default_rng(seed)
    positions = np.moveaxis(np.indices((32, 32, 12)), 0, -1)
    labels = np.zeros(positions.shape[:3], np.uint8)
    for value, centre, radius in ((1, (8, 20, 5), 5), (2, (20, 25, 6), 4)):
        labels[np.linalg.norm(positions - centre - random.uniform(-1, 1, 3), axis=-1) < radius] = value
    return labels


def compared(drawn, predicted, parts=ORGANS):
    bits = ((parts == 1) @ [1, 2]).astype(np.uint8)
    return compare(drawn, parts, Segmentation(bits[predicted][None], is_exclusive=False), (1, 1, 3), [0.9, 0.9])


def swapped(mask):
    return np.array([0, 2, 1], np.uint8)[mask]


@pytest.mark.parametrize(
    ("spoil", "parts", "cause", "word"),
    [
        (lambda mask: mask[::-1], ORGANS, "MasksMirrored", "mirrored left to right ("),
        (lambda mask: mask[::-1, ::-1], ORGANS, "MasksMirrored", "left to right and front to back"),
        (lambda mask: mask.swapaxes(0, 1), ORGANS, "MasksTransposed", "transposed"),
        (np.rot90, ORGANS, "MasksTransposed", "90°"),
        (lambda mask: np.roll(mask, 1, axis=2), ORGANS, "MasksShifted", "one slice"),
        (swapped, ORGANS, "LabelsSwapped", "liver and spleen"),
        (swapped, NESTED, "LabelsSwapped", "liver and spleen"),
        (lambda mask: mask * (np.arange(12) % 3 == 0), ORGANS, "SlicesSkipped", "empty slices"),
    ],
)
def test_a_fault_is_named_for_the_case_and_for_the_site_if_many_patients_have_it(spoil, parts, cause, word):
    spoiled = [compared(spoil(anatomy(seed)), anatomy(seed), parts) for seed in range(5)]
    sound = [[compared(anatomy(seed), anatomy(seed), parts)] for seed in range(5)]

    assert word in note_of(spoiled[0], NAMES, is_flat=False)
    assert site_evidence([[each] for each in spoiled], NAMES).cause == cause
    assert site_evidence([spoiled, *sound], NAMES).cause is None, "these are five scans of one patient"


def test_dice_and_sizes_are_those_of_the_voxels():
    predicted = anatomy(0)
    drawn = ndimage.grey_dilation(predicted, (3, 3, 1))
    found = compared(drawn, predicted)

    assert found.dice == pytest.approx(f1_score(drawn.ravel(), predicted.ravel(), labels=[1, 2], average=None))
    evidence = site_evidence([[found]] * 4, NAMES)
    assert np.exp(evidence.sizes["spleen"].mean) == pytest.approx((drawn == 2).sum() / (predicted == 2).sum())
    assert evidence.cause is None
    assert evidence.by_label["spleen"].mean == pytest.approx(found.dice[1])


def test_ignored_slices_undrawn_regions_and_healthy_patients_raise_no_doubt():
    truth = anatomy(0)
    undrawn = np.array([[0, UNKNOWN], [1, UNKNOWN]], np.uint8)
    for found in (
        compared(np.where(np.arange(12) % 3, 3, truth), truth),
        compare(truth % 2, undrawn, Segmentation(truth[None], is_exclusive=True), (1, 1, 3), [1, 1]),
        compared(0 * truth, 0 * truth),
    ):
        assert (doubt_of(found), note_of(found, NAMES, is_flat=False)) == (0, "")


def test_a_model_that_gives_everything_one_label_suggests_no_swap():
    found = compared(anatomy(0), 2 * (anatomy(0) > 0), NESTED)
    assert "LabelsSwapped" not in {repair.cause for repair in found.trials}


@pytest.mark.parametrize(("second_taken_for", "cause"), [(2, None), (1, "LabelsSwapped")])
def test_where_each_patient_has_one_label_a_swap_must_show_in_both_directions(second_taken_for, cause):
    lesion = (anatomy(0) == 1).astype(np.uint8)
    patients = [[compared(lesion, 2 * lesion)], [compared(2 * lesion, second_taken_for * lesion)]] * 5
    assert site_evidence(patients, NAMES).cause == cause


@pytest.mark.parametrize(
    ("piece", "dice"),
    [(np.s_[4:10, 4:10], 1), (np.s_[2:7, 4:10], 1), (np.s_[2:7, 2:12], 2 / 3), (np.s_[2:12, 2:12], 0)],
)
def test_an_undrawn_label_is_no_missed_organ_if_it_is_predicted_within_that_organ(piece, dice):
    truth = np.zeros((16, 16, 1), np.uint8)
    truth[2:12, 2:12] = 1
    predicted = truth.copy()
    predicted[piece] = 2
    parts = np.array([[0, UNKNOWN], [1, UNKNOWN]], np.uint8)

    scores = score_segmentation(Segmentation(predicted[None], is_exclusive=True), truth, parts, (1, 1, 1), a_plan())

    assert scores["dice_liver"] == pytest.approx(dice)
    assert (predicted[piece] == 2).all()


def test_a_model_that_only_knows_the_usual_place_accuses_no_site():
    for first in range(0, 60, 6):
        assert (
            site_evidence([[compared(anatomy(first + n), anatomy(99 + first + n))] for n in range(6)], NAMES).cause
            is None
        )


def test_a_body_with_much_air_around_it_is_compared_in_its_right_place(tmp_path):
    labels = np.zeros((48, 40, 36), np.uint8)
    labels[30:40, 3:9, 20:30] = 1
    folder = write_dataset(tmp_path, labels, names=("liver",))
    for number in range(3):
        save(folder / f"imagesTr/case{number}_0000.nii.gz", np.where(labels, 50.0 + number, -1000.0))
    plan = a_plan(labels=("liver",))
    threshold = constant_network(-5)
    threshold.weight.data.fill_(5)

    doubts, _ = check_masks(threshold, plan, load_cases([folder], plan, 1).listed)

    assert [each.value for each in doubts] == [0, 0, 0]


@pytest.mark.parametrize(("ill", "is_judged"), [(0, False), (3, False), (4, True)])
def test_false_positives_in_healthy_patients_are_not_enough_to_judge_a_sites_masks(ill, is_judged):
    truth = anatomy(0)
    found = [compared(truth, truth)]
    marked = [compared(0 * truth, truth)]

    evidence = site_evidence([found] * ill + [marked] * (8 - ill), NAMES)

    assert (evidence.agreement is not None, bool(evidence.by_label)) == (is_judged, is_judged)
