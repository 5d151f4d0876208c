"""A site's sample of its validation patients is fixed, and neither it nor the rest is a small group."""

import pytest

from fedward_protocol.datasets.validation_sample import sampled_patients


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


def test_jobs_with_other_fractions_do_not_differ_by_a_few_patients():
    samples = [sampled_patients(patients(53), percent / 100, 0, 5) for percent in range(1, 101, 2)]
    assert min({len(one ^ other) for one in samples for other in samples} - {0}) == 5


def test_no_class_has_a_few_patients_inside_the_sample_or_outside():
    classes = {f"p{number}": {number < 12, "rare" if 10 <= number < 17 else "usual"} for number in range(100)}
    counts = set()
    for seed in range(30):
        sample = sampled_patients(classes, 0.5, seed, 5)
        assert not any("rare" in classes[each] for each in sample)
        counts.add(sum(True in classes[each] for each in sample))
    assert counts == {0, 5, 6, 7}
