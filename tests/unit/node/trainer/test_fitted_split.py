"""With `data.fitSplit`, no patient is held out in a group that is too small for the site's `minCases`."""

import json
from collections import Counter
from dataclasses import replace

import pytest
from tests.unit.imaging.datasets import classified_sites
from tests.unit.imaging.datasets.sites import nnunet
from tests.unit.node.factories import SITE, make_plan

from fedward.job_file import Job
from fedward.splits import place
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.opening import open_dataset, scan_reader
from fedward_imaging.survey import survey
from fedward_protocol.datasets.fitted_split import DrawnPatient, fit_split
from fedward_protocol.datasets.inspection import Report
from fedward_protocol.datasets.split_sizes import SplitSizes, split_sizes
from fedward_protocol.plan import Data, Model, Script

NAMES = [f"case{number:02}" for number in range(16)]


def plan_with(**changes):
    fields = {"dataset": "brats", "modalities": ("CT",), "test_fraction": 0.2, "fit_split": True}
    return make_plan().model_copy(update={"data": Data(**fields | changes)})


def plan_of_program(**changes):
    return plan_with(**changes).model_copy(update={"model": Model(script=Script(files={"train.py": ""}))})


def splits_of_task(root, plan):
    dataset = open_dataset(root, Selection.for_job(plan, min_cases=5))
    return [each.split for each in dataset.check(scan_reader(["CT"], lambda _case, _scan: None)).cases]


@pytest.mark.parametrize(
    ("patients", "min_cases", "test_fraction", "expected"),
    [
        (6, 5, 0.2, (6, 0, 0)),
        (12, 5, 0.2, (12, 0, 0)),
        (13, 5, 0.2, (8, 0, 5)),
        (22, 5, 0.2, (17, 0, 5)),
        (23, 5, 0.2, (13, 5, 5)),
        (40, 10, 0.2, (30, 0, 10)),
        pytest.param(25, 10, 0.2, (15, 0, 10), id="exactly half"),
        pytest.param(9, 5, 0.4, (9, 0, 0), id="too few would train"),
        pytest.param(10, 5, 0.4, (5, 0, 5), id="just enough train"),
        pytest.param(6, 0, 0.2, (4, 1, 1), id="no policy"),
    ],
)
def test_an_undersized_group_grows_or_trains(patients, min_cases, test_fraction, expected):
    assert split_sizes(patients, plan_with(test_fraction=test_fraction).data, min_cases) == SplitSizes(*expected)


@pytest.mark.parametrize(
    ("patients", "expected"), [(16, (16, 0, 0)), (37, (37, 0, 0)), (38, (23, 0, 15)), (48, (23, 10, 15))]
)
def test_a_classifiers_groups_have_room_for_two_classes(patients, expected):
    assert split_sizes(patients, plan_with(targets=[{"name": "diagnosis"}]).data, 5) == SplitSizes(*expected)


@pytest.mark.parametrize(
    ("patients", "expected"), [(12, (12, 0, 0)), (13, (8, 0, 5)), (40, (32, 0, 8)), (48, (28, 10, 10))]
)
def test_a_small_test_needs_only_min_cases_patients_but_the_validation_as_many_as_ever(patients, expected):
    data = plan_with(targets=[{"name": "diagnosis"}], small_test=True).data
    assert split_sizes(patients, data, 5) == SplitSizes(*expected)


@pytest.mark.parametrize(
    ("is_private", "is_small", "expected"), [(False, None, {0, 15}), (True, None, {15}), (False, True, {8})]
)
def test_a_diagnosis_moves_a_whole_group_or_nobody_and_in_a_private_job_or_a_small_test_nobody(
    tmp_path, is_private, is_small, expected
):
    data = plan_with(targets=[{"name": "diagnosis"}], small_test=is_small).data
    selection = Selection(data, targets=data.wanted_classes, min_cases=5)
    selection = replace(selection, joins_near_copies=not is_private)
    tests = set()
    for malignant in range(2, 22, 3):
        root = classified_sites.site(tmp_path / "site", diagnosis="m" * malignant + "b" * (40 - malignant))
        used = open_dataset(root, selection).draw_unread().used
        tests.add(frozenset(each.patient for each in used if each.split == "test"))
    assert sorted(map(len, tests)) == sorted(expected)


def test_a_task_and_a_program_add_the_same_patients_to_the_drawn_test(tmp_path):
    root = nnunet(tmp_path, NAMES)
    drawn = splits_of_task(root, plan_with(fit_split=None))
    fitted = splits_of_task(root, plan_with())
    job = Job(plan_with().model_dump(mode="json", by_alias=True), SITE, (root,), root, min_cases=5)

    assert Counter(zip(drawn, fitted, strict=True)) == {
        ("training", "training"): 8,
        ("validation", "training"): 3,
        ("training", "test"): 2,
        ("test", "test"): 3,
    }
    assert place(NAMES, NAMES, job).splits == fitted


def test_a_declared_split_keeps_its_patients(tmp_path):
    root = nnunet(tmp_path, NAMES)
    (root / "split.json").write_text(json.dumps({"test": NAMES[:3], "validation": NAMES[3:5], "training": NAMES[5:]}))
    assert splits_of_task(root, plan_with()) == ["test"] * 3 + ["validation"] * 2 + ["training"] * 11


@pytest.mark.parametrize("listed", [{"test": NAMES[:2]}, {"validation": NAMES[:2], "training": NAMES[2:14]}])
def test_an_inspections_counts_give_the_sizes_of_a_declared_split(tmp_path, listed):
    root = nnunet(tmp_path, NAMES)
    (root / "split.json").write_text(json.dumps(listed))
    found = survey(root)
    sent = Report(
        found.inspection, patients=found.patients, declares_patients=False, declared_split=found.declared_split
    )
    report = Report.read("".join(sent.parts()))
    fold = {"test_fraction": None, "fold": {"number": 1, "count": 3}}
    for changes in ({}, {"fit_split": None}, {"test_fraction": None}, fold):
        plan = plan_with(**changes)
        drawn = Counter(splits_of_task(root, plan))
        expected = SplitSizes(drawn["training"], drawn["validation"], drawn["test"])
        assert split_sizes(report.patients, plan.data, 5, report.declared_split) == expected


def test_a_fold_keeps_its_patients(tmp_path):
    root = nnunet(tmp_path, NAMES)
    fold = {"test_fraction": None, "fold": {"number": 2, "count": 5}}
    assert splits_of_task(root, plan_with(**fold)) == splits_of_task(root, plan_with(**fold, fit_split=None))


@pytest.mark.parametrize(("groups", "moves"), [("aabbbbbb", {"a": "test"}), ("aaaabbbb", {"t": "training"})])
def test_near_duplicates_move_together_and_leave_enough_patients_to_train(groups, moves):
    patients = [DrawnPatient(str(number), group, "training") for number, group in enumerate(groups)]
    patients += [DrawnPatient(name, "t", "test") for name in "xyz"]
    assert fit_split(patients, (), plan_with().data, min_cases=5, seed=0) == moves


@pytest.mark.parametrize(
    ("patients", "changes", "expected"),
    [
        (6, {}, (5, 1, 0)),
        (12, {}, (10, 2, 0)),
        (13, {}, (5, 3, 5)),
        (16, {}, (6, 5, 5)),
        (13, {"test_fraction": None}, (8, 5, 0)),
        (13, {"validation_fraction": 0}, (8, 0, 5)),
        (16, {"targets": [{"name": "diagnosis"}]}, (6, 5, 5)),
        (30, {"targets": [{"name": "diagnosis"}]}, (18, 6, 6)),
        (40, {"targets": [{"name": "diagnosis"}]}, (17, 8, 15)),
    ],
)
def test_a_programs_validation_grows_or_stays(tmp_path, patients, changes, expected):
    plan = plan_of_program(**changes)
    names = [f"patient{number}" for number in range(patients)]
    job = Job(plan.model_dump(mode="json", by_alias=True), SITE, (), tmp_path, min_cases=5)
    drawn = Counter(place(names, names, job).splits)
    assert (drawn["training"], drawn["validation"], drawn["test"]) == expected
    assert split_sizes(patients, plan.data, 5, is_program=True) == SplitSizes(*expected)


@pytest.mark.parametrize(("validated", "expected"), [(["case16", "case17"], 2), (["case00", "case17"], 5)])
def test_a_bundles_validation_is_fitted_only_if_it_is_drawn_anew(tmp_path, validated, expected):
    plan = plan_of_program(test_fraction=None)
    root = nnunet(tmp_path, [*NAMES, "case16", "case17"])
    job = Job(plan.model_dump(mode="json", by_alias=True), SITE, (root,), root, min_cases=5)
    names = [*NAMES, *validated]
    splits = place(names, names, job, ["training"] * len(NAMES) + ["validation"] * 2).splits
    assert len({name for name, split in zip(names, splits, strict=True) if split == "validation"}) == expected


def test_a_program_gets_the_same_split_from_cases_as_from_split(tmp_path):
    root = nnunet(tmp_path, NAMES)
    plan = plan_of_program()
    job = Job(plan.model_dump(mode="json", by_alias=True), SITE, (root,), root, min_cases=5)
    assert place(NAMES, NAMES, job).splits == splits_of_task(root, plan)
