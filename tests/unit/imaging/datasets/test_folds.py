"""The folds of a cross-validation are a partition of a site's patients."""

import json
from itertools import combinations

import pytest
from tests.unit.imaging.datasets.sites import nnunet, split_of

from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.opening import open_dataset, scan_reader
from fedward_imaging.datasets.splits.split import split_cases
from fedward_protocol.plan import Data, Fold
from fedward_protocol.splits import DrawSettings, Folds, Split, draw, reserve_for_test, validation_patients


def held_out(size, count):
    patients = {f"p{number}" for number in range(size)}
    folds = Folds(patients, patients, count, seed=0)
    numbers = range(1, count + 1)
    return patients, list(map(folds.test, numbers)), [folds.validation(each, patients, 0.2) for each in numbers]


@pytest.mark.parametrize("count", [2, 3, 5, 10])
def test_each_patient_is_tested_once_and_somebody_always_trains(count):
    for size in range(2, 60):
        patients, tests, validations = held_out(size, count)
        assert sorted(patient for test in tests for patient in test) == sorted(patients)
        assert max(map(len, tests)) - min(map(len, tests)) <= 1
        for test, validation in zip(tests, validations, strict=True):
            assert test.isdisjoint(validation)
            assert patients - test - validation
            assert size < 4 or len(validation) == round(0.2 * size)


@pytest.mark.parametrize("count", [2, 3, 4, 5, 10, 20])
def test_two_groups_that_pass_min_cases_differ_by_at_least_as_many_patients(count):
    min_cases = 5
    for size in range(min_cases * count, 150):
        _, tests, validations = held_out(size, count)
        released = [each for each in tests + validations if len(each) >= min_cases]
        assert min(len(one ^ other) for one, other in combinations(released, 2)) >= min_cases


def test_no_fold_nearly_repeats_the_held_out_patients_of_an_ordinary_job():
    patients, tests, _ = held_out(51, 5)
    ordinary = [validation_patients(patients, patients, 0.2, seed=0), reserve_for_test(patients, patients, 10, seed=0)]
    assert min(len(test ^ other) for test in tests for other in ordinary) >= 5


def test_no_fold_uses_another_visit_of_a_declared_test_patient(tmp_path):
    nnunet(tmp_path, ["p0_a", "p0_b", "p1_a", "p1_b", "p2_a", "p3_a", "p4_a", "p5_a"], patientPattern="(p.)")
    (tmp_path / "split.json").write_text(json.dumps({"test": ["p0_a", "p1_a"]}))
    for number in (1, 2):
        split = split_of(tmp_path, fold=Fold(number=number, count=2), validation_fraction=0.4)
        assert sorted(split.training + split.validation + split.test) == ["p2_a", "p3_a", "p4_a", "p5_a"]
        assert len(split.test) == 2


def test_near_copies_share_a_fold_also_if_another_fold_stays_empty(tmp_path):
    dataset = open_dataset(nnunet(tmp_path, [f"case{number}" for number in range(6)]), Selection())
    cases = dataset.check(scan_reader(["CT"], lambda _case, _scan: None)).cases
    copies = {each.patient: cases[0].patient for each in cases[:3]}
    folds = [Data(dataset="data", fold=Fold(number=number, count=5)) for number in range(1, 6)]
    splits = [split_cases(dataset.table, [each.checked for each in cases], data, 0, copies) for data in folds]
    assert [of_case.count("test") for of_case in zip(*splits, strict=True)] == [1] * 6
    assert all(len(set(split[:3])) == 1 for split in splits)


def test_a_patient_who_is_drawn_for_validation_has_no_case_in_training():
    patients = ["ann", "ann", "bob", "bob"]
    declared = [Split.TRAINING, Split.UNDECIDED] * 2
    splits = draw(patients, declared, set(patients), DrawSettings(seed=0, withheld_fraction=0.5))
    assert sorted([splits[:2], splits[2:]]) == [["training", "training"], ["unused", "validation"]]
