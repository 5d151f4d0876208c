"""The profiles that sites pool in a model, and the limits that follow from them."""

import numpy as np
import pytest
from scipy.stats import mannwhitneyu

from fedward_imaging.prediction_checks.limits import Limits, confidence_row, first_rows, presence_row
from fedward_imaging.prediction_checks.profile import FEATURES, LENGTH, Profile, site_profile


def features(count, seed=0):
    random = np.random.default_rng(seed)
    return 0.02 * (random.normal(seed, 1, (count, FEATURES)) + random.normal(size=(count, 1)))


def test_averaged_profiles_give_the_distance_from_the_pooled_scans_even_if_a_site_abstains():
    deviation = 1 / 32  # with it, these means need no rounding
    north = np.tile([[deviation], [-deviation]], (30, FEATURES))
    south = np.tile([[4 * deviation], [2 * deviation]], (45, FEATURES))
    averaged = np.average([site_profile(north), site_profile(south), np.zeros(LENGTH)], 0, [60, 90, 500])
    pooled, new = np.vstack([north, south]), features(1, seed=2)

    expected = np.mean((new - pooled.mean(axis=0)) ** 2 / (pooled.var(axis=0) + 1e-5))
    assert Profile.read(averaged).distances(new) == pytest.approx([expected], rel=1e-4)


@pytest.mark.parametrize("scans", [15, 60, 400])
def test_no_site_reveals_correlations(scans):
    own = features(scans)
    assert site_profile(own).tobytes() == site_profile(np.sort(own, axis=0)).tobytes()


@pytest.mark.parametrize(("patients", "leaves"), [(3, False), (14, False), (15, True)])
def test_a_small_site_sends_no_scan_profile_however_many_scans_it_has(patients, leaves):
    assert site_profile(features(100), [str(number % patients) for number in range(100)]).any() == leaves


def test_a_mean_that_is_rounded_to_0_does_not_keep_its_sign():
    centred = np.tile([[1.0], [-1.0]], (10, FEATURES))
    assert site_profile(centred - 0.1).tobytes() == site_profile(centred + 0.1).tobytes()


def test_a_patient_with_many_scans_counts_once():
    own, repeated = features(20), [*range(20), *[0] * 200]
    assert np.array_equal(site_profile(own[repeated], list(map(str, repeated))), site_profile(own))


def test_someone_who_knows_the_population_learns_far_less_from_a_profile_than_from_exact_means():
    random = np.random.default_rng(0)
    centre = random.normal(0, 0.06, FEATURES)
    deviations = 0.1 / np.arange(1, FEATURES + 1) ** 0.7  # as in real scans, few directions have most of the variance

    def auc(release):
        used, unused = random.normal(centre, deviations, (2, 24, FEATURES))
        direction = (release(used) - centre) / deviations**2
        return mannwhitneyu(used @ direction, unused @ direction).statistic / 24**2

    assert np.mean([auc(lambda used: used.mean(axis=0)) for _ in range(20)]) > 0.95
    assert np.mean([auc(lambda used: Profile.read(site_profile(used)).mean) for _ in range(20)]) < 0.6


@pytest.mark.parametrize(
    ("change", "is_usable"),
    [
        (lambda row: 0.05 * row, True),
        (lambda row: 0 * row, False),
        (lambda row: row * np.nan, False),
        (lambda row: row + np.random.default_rng(0).normal(0, 1e-5, len(row)), False),
        (lambda row: row * (np.abs(row) > np.quantile(np.abs(row), 0.9)), False),
        (
            lambda row: np.median(
                [row, *(site_profile(features(55, seed) * np.linspace(-1, 2, FEATURES)) for seed in (2, 3))], axis=0
            ),
            False,
        ),
    ],
    ids=["clipped", "empty", "damaged", "noise", "sparse", "median"],
)
def test_a_profile_that_is_no_mean_any_more_is_not_used(change, is_usable):
    assert (Profile.read(change(site_profile(features(60, seed=1)))) is not None) == is_usable


@pytest.mark.parametrize("regions", ["a", "abcde"])
def test_one_good_result_in_a_hundred_gets_a_note_however_many_regions_it_has(regions):
    validation, new = 1.01 - np.random.default_rng(0).lognormal(-3, 0.4, (2, 5000, len(regions)))
    rows = first_rows(len(regions))
    rows[1::2] = [np.mean([confidence_row(site) for site in np.split(each, 250)], axis=0) for each in validation.T]
    limits = Limits.read(rows, regions)
    noted = [bool(limits.notes(dict(zip(regions, each, strict=True)))) for each in new]
    assert np.mean(noted) == pytest.approx(0.01, abs=0.004)


def test_replacing_a_validation_patient_usually_leaves_a_sites_profile_the_same():
    sites = 1.01 - np.random.default_rng(0).lognormal(-3, 0.4, (200, 16))
    assert np.mean([np.array_equal(confidence_row(each[1:]), confidence_row(each[:-1])) for each in sites]) > 0.5


def test_an_empty_region_gets_a_note_only_if_nearly_all_validation_results_have_it():
    rows = first_rows(2)
    rows[2::2] = [presence_row([True] * 10), presence_row([True, False] * 5)]
    limits = Limits.read(rows, ["liver", "tumour"])
    assert limits.notes({"liver": 0.95, "tumour": 0}) == []
    assert len(limits.notes({"liver": 0, "tumour": 0.95})) == 1
    assert len(limits.notes({"liver": 0, "tumour": 0})) == 1
    assert limits.notes({"tumour": 0}) == []


@pytest.mark.torch
@pytest.mark.parametrize(("patients", "min_cases", "leaves"), [(14, 0, False), (15, 0, True), (16, 17, False)])
def test_no_profile_describes_too_few_patients_however_many_cases_they_have(patients, min_cases, leaves):
    from fedward_imaging.datasets.job_cases import Listed
    from fedward_imaging.prediction_checks.calibration import describable
    from fedward_imaging.segmentation.confidence import ConfidenceTally

    cases = [Listed(None, None, str(number % patients), "validation", number) for number in range(20)]
    tally = ConfidenceTally(["liver"], Limits())
    for case in cases:
        tally.patient = case.patient
        tally.add({"liver": 0.9}, {"dice": 0.9, "dice_liver": 0.9})
    assert bool(describable(cases, "validation", min_cases)) == leaves
    assert [any(row) for row in tally.rows(min_cases)] == [leaves, leaves]


@pytest.mark.torch
@pytest.mark.parametrize("activation", ["softmax", "sigmoid"])
@pytest.mark.parametrize("most_logits", [4000, 10**9])
def test_the_confidence_is_the_dice_of_a_region_with_its_probabilities(activation, most_logits):
    import torch
    from tests.unit.cli.trained_models import organ_plan

    from fedward_imaging.boxes import whole
    from fedward_imaging.segmentation.inference import segment_prepared
    from fedward_imaging.segmentation.preparation import Origin

    shape = (20, 16, 16)
    logits = 3 * torch.randn((4 if activation == "softmax" else 3, *shape), generator=torch.manual_seed(0))
    identity = torch.nn.PReLU(init=1)
    origin = Origin(shape, (1, 1, 1), whole(shape), np.eye(4))
    found = segment_prepared(identity, logits, origin, organ_plan(activation=activation), most_logits)

    probabilities = (logits.softmax(dim=0)[1:] if activation == "softmax" else logits.sigmoid()).numpy()
    for index, confidence in enumerate(found.confidences("abc").values()):
        own, mask = probabilities[index], found.mask(index)
        assert confidence == pytest.approx(2 * own[mask].sum() / (own[own > 0.1].sum() + mask.sum()), abs=1e-4)
