"""A site's sample of its validation patients is fixed, and neither it nor the rest is a small group."""

import pytest

from fedward_protocol.datasets.validation_sample import USUAL_FRACTIONS, sampled_patients


def diagnosed(count, ill):
    return {f"p{number}": {number < ill} for number in range(count)}


def patients(count):
    return {f"p{number}": () for number in range(count)}


@pytest.mark.parametrize(
    ("count", "fraction", "min_cases", "size"),
    [(100, 0.1, 0, 10), (100, 0.01, 0, 4), (7, 0.1, 0, 7), (24, 0.1, 5, 24), (25, 0.1, 5, 5), (100, 0.99, 5, 100)],
)
def test_only_a_site_that_leaves_out_many_patients_takes_a_sample(count, fraction, min_cases, size):
    assert len(sampled_patients(patients(count), fraction, 0, min_cases)) == size


def test_the_sample_depends_on_the_seed_and_not_on_the_order_of_the_files():
    backwards = dict(reversed(patients(100).items()))
    drawn = sampled_patients(patients(100), 0.1, 0)
    assert sampled_patients(backwards, 0.1, 0) == drawn != sampled_patients(backwards, 0.1, 1)


@pytest.mark.parametrize("ill", [0, 7, 20])
def test_jobs_with_other_fractions_do_not_differ_by_a_few_patients(ill):
    samples = [sampled_patients(diagnosed(103, ill), percent / 100, 0, 5) for percent in range(1, 101, 2)]
    assert not {len(one ^ other) for one in samples for other in samples} & {1, 2, 3, 4}


@pytest.mark.parametrize(("count", "ill", "smallest"), [(30, 15, 10), (200, 12, 40), (400, 40, 40)])
def test_each_class_is_in_the_sample_and_has_no_small_rest(count, ill, smallest):
    classes = diagnosed(count, ill)
    samples = [sampled_patients(classes, 0.1, seed, 5) for seed in range(30)]
    assert {sum(True in classes[each] for each in sample) for sample in samples} <= {*range(5, ill - 4), ill}
    assert min(map(len, samples)) == smallest


def test_a_class_that_is_too_rare_for_any_score_does_not_enlarge_the_sample():
    assert len(sampled_patients(diagnosed(200, 3), 0.1, 0, 5)) == 20


@pytest.mark.parametrize("seed", range(10))
def test_no_two_samples_of_a_study_differ_by_a_few_patients_of_a_class(seed):
    classes = {f"p{number}": {"tumour"} if number % 5 == 0 else set() for number in range(300)}
    samples = [sampled_patients(classes, fraction, seed, 5) for fraction in USUAL_FRACTIONS]
    differences = {sum(bool(classes[each]) for each in one ^ other) for one in samples for other in samples}
    assert differences & {1, 2, 3, 4} == set()
    assert min(map(len, samples)) <= 150
