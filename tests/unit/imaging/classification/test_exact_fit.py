"""The federated linear head is scikit-learn's logistic regression on the pooled data."""

import numpy as np
import pytest
from scipy.special import expit
from sklearn.linear_model import LogisticRegression
from sklearn.preprocessing import StandardScaler, normalize
from tests.unit.imaging.classification.factories import averaged_round, classifier_plan

from fedward_imaging.classification.exact_fit import ExactFit, can_change_statistics, first_tensors, penalty_in
from fedward_imaging.classification.feature_rows import FeatureRows, in_half_precision
from fedward_imaging.classification.head import logits_of
from fedward_imaging.classification.head_check import calibrate_head, check_of_head, distances
from fedward_imaging.classification.logistic import UNKNOWN, log_probabilities
from fedward_imaging.prediction_checks.limits import first_rows
from fedward_protocol.linear_head import MEAN, SQUARES, WEIGHT, describes_scans, with_rounded_statistics
from fedward_protocol.profiles import VALIDATION_PROFILE

FEATURES = 48
SIZES = (150, 40, 7)
PENALTIES = (1.0, 0.1, 0.03)
ROUNDS = 20 * len(PENALTIES)


def unlike_sites(classes):
    """Return features and classes of sites with their own offsets. The second lacks a class, the third has only one."""
    random = np.random.default_rng(0)
    centres = random.normal(0, 0.4, (classes, FEATURES))
    mixing = random.normal(0, 1, (FEATURES, FEATURES)) / np.arange(1, FEATURES + 1)[:, None]
    sites = []
    for size, (lowest, highest) in zip(SIZES, [(0, classes), (0, classes - 1), (classes - 1, classes)], strict=True):
        own = random.integers(lowest, highest, size)
        features = centres[own] + random.normal(0, 2, (size, FEATURES)) @ mixing + random.normal(1, 1, FEATURES)
        sites.append((features.astype(np.float32), own[:, None]))
    return sites


def federate(sites, counts, absent=(), initial=None):
    """Return the model after the last round of each penalty. The first site misses the rounds in `absent`."""
    fits = [ExactFit(features, classes, counts) for features, classes in sites]
    tensors = initial or first_tensors(FEATURES, sum(counts))
    models = {}
    for number in range(1, ROUNDS + 1):
        penalty = penalty_in(number, ROUNDS, PENALTIES)
        weights = [0 if number in absent else SIZES[0], *SIZES[1:]]
        tensors = averaged_round(tensors, fits, weights, lambda fit, own: fit.take_round(own, number, penalty))  # noqa: B023
        models[penalty] = tensors
    return models


def pooled_probabilities(features, classes, penalty):
    inputs = StandardScaler().fit_transform(normalize(features.astype(np.float64)))
    is_known = classes != UNKNOWN
    model = LogisticRegression(C=1 / (penalty * len(classes)), tol=1e-9, max_iter=1000)
    return model.fit(inputs[is_known], classes[is_known]).predict_proba(inputs)


def pooled(sites):
    return map(np.concatenate, zip(*sites, strict=True))


@pytest.mark.parametrize(("classes", "counts"), [(2, [1]), (4, [4])])
def test_each_penalty_ends_at_the_pooled_fit_however_the_sites_differ(classes, counts):
    sites = unlike_sites(classes)
    features, truth = pooled(sites)

    for penalty, model in federate(sites, counts).items():
        (found,) = log_probabilities(logits_of(features, model), counts)
        assert np.abs(np.exp(found) - pooled_probabilities(features, truth[:, 0], penalty)).max() < 0.01


def test_each_penalty_ends_at_the_pooled_fit_whatever_the_initial_model():
    sites = unlike_sites(2)
    features, truth = pooled(sites)
    initial = with_rounded_statistics(federate(sites, [1])[0.03])
    initial[WEIGHT] *= 20

    for penalty, model in federate(sites, [1], initial=initial).items():
        (found,) = log_probabilities(logits_of(features, model), [1])
        assert np.abs(np.exp(found) - pooled_probabilities(features, truth[:, 0], penalty)).max() < 0.01


def test_each_of_several_targets_learns_from_the_cases_that_have_it():
    sites = []
    for features, classes in unlike_sites(3):
        second = np.where(np.arange(len(classes)) % 3 == 0, UNKNOWN, features[:, 0] > np.median(features[:, 0]))
        sites.append((features, np.column_stack([classes, second])))
    features, truth = pooled(sites)

    found = log_probabilities(logits_of(features, federate(sites, [3, 1])[0.1]), [3, 1])

    for logarithms, classes in zip(found, truth.T, strict=True):
        assert np.abs(np.exp(logarithms) - pooled_probabilities(features, classes, 0.1)).max() < 0.01


def test_the_fit_recovers_from_rounds_without_the_largest_site():
    sites = unlike_sites(2)
    features, truth = pooled(sites)

    (found,) = log_probabilities(logits_of(features, federate(sites, [1], absent={5, 6, 23, 42})[0.03]), [1])

    assert np.abs(np.exp(found) - pooled_probabilities(features, truth[:, 0], 0.03)).max() < 0.02


def with_late_site(sites, first_round):
    """Return the final model of a job in which the second site takes part from a later round on."""
    fits = [ExactFit(features, classes, [1]) for features, classes in sites]
    tensors = first_tensors(FEATURES, 1)
    for number in range(1, ROUNDS + 1):

        def take_round(fit, own, number=number):
            fit.take_round(own, number, penalty_in(number, ROUNDS, PENALTIES))
            if fit is fits[1] and number == first_round and can_change_statistics(number, ROUNDS, PENALTIES):
                fit.add_late_statistics(own)

        weights = [SIZES[0], SIZES[1] * (number >= first_round), SIZES[2]]
        tensors = averaged_round(tensors, fits, weights, take_round)
    return with_rounded_statistics(tensors)


@pytest.mark.parametrize("first_round", [2, 3, 25, 51])
def test_a_site_that_joins_late_is_fitted_and_its_scans_are_familiar(first_round):
    offsets = np.random.default_rng(1).normal(0, 8, (3, FEATURES)).astype(np.float32)
    common, own, foreign = offsets[0], offsets[1], 3 * offsets[2:]
    sites = [(features + common, classes) for features, classes in unlike_sites(2)]
    sites[1] = (sites[1][0] + own, sites[1][1])
    features, truth = pooled(sites)

    model = with_late_site(sites, first_round)

    (found,) = log_probabilities(logits_of(features, model), [1])
    assert np.abs(np.exp(found) - pooled_probabilities(features, truth[:, 0], 0.03)).mean() < 0.01
    assert describes_scans(model)
    assert np.median(distances(sites[1][0], with_late_site(sites, ROUNDS + 1))) > 2
    assert np.median(distances(sites[1][0], model)) < 2 < distances(foreign, model)[0]


def test_a_head_does_not_flag_its_training_scans_if_their_features_hardly_vary():
    random = np.random.default_rng(0)
    features = random.normal(random.normal(size=768), 0.015, (60, 768)).astype(np.float32)
    tensors = first_tensors(768, 1) | {VALIDATION_PROFILE: first_rows(regions=0)}
    ExactFit(features[:44], np.zeros((44, 1), int), [1]).take_round(tensors, 1, 1.0)
    calibrate_head(tensors, list(features[44:]))

    check = check_of_head(with_rounded_statistics(tensors), classifier_plan())

    assert max(map(check.ratio, features)) < 1 < check.ratio(-features[0])


def test_a_site_that_joins_in_the_last_rounds_leaves_the_statistics_alone():
    sites = unlike_sites(2)

    late, never = with_late_site(sites, ROUNDS - 2), with_late_site(sites, ROUNDS + 1)

    assert np.allclose(late[SQUARES], never[SQUARES])


@pytest.mark.parametrize(("pooled_sites", "is_unfamiliar"), [([0, 1], False), ([1], True)])
def test_a_site_finds_out_whether_another_has_replaced_its_statistics(pooled_sites, is_unfamiliar):
    sites = unlike_sites(2)
    sites[1] = (sites[1][0] + np.random.default_rng(1).normal(0, 8, FEATURES).astype(np.float32), sites[1][1])
    tensors = first_tensors(FEATURES, 1)
    ExactFit(*pooled([sites[number] for number in pooled_sites]), [1]).take_round(tensors, 1, 1.0)

    assert ExactFit(*sites[0], [1]).is_unfamiliar_to(tensors) == is_unfamiliar
    assert (distances(sites[0][0], tensors).mean() > 2) == is_unfamiliar


def test_one_patient_changes_few_of_the_means_that_a_late_site_sends():
    features = np.random.default_rng(0).normal(0.5, 1, (200, FEATURES)).astype(np.float32)
    sent = []
    for used in (features, features[1:]):
        tensors = first_tensors(FEATURES, 1)
        ExactFit(used, np.zeros((len(used), 1), int), [1]).add_late_statistics(tensors)
        sent.append(tensors[MEAN] / np.abs(tensors[MEAN]).max(initial=1e-9))

    assert np.count_nonzero(~np.isclose(*sent)) <= 2


def test_features_in_half_precision_give_the_same_probabilities():
    sites = unlike_sites(2)
    halved = [(FeatureRows(list(map(in_half_precision, features))), classes) for features, classes in sites]
    exact = logits_of(sites[0][0], list(federate(sites, [1]).values())[-1])
    rounded = logits_of(halved[0][0][:], list(federate(halved, [1]).values())[-1])
    assert rounded.dtype == exact.dtype
    assert expit(rounded) == pytest.approx(expit(exact), abs=0.002)
