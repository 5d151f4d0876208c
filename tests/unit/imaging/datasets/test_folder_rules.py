"""Folders give the same patients and the same split to both tasks, and declarations outrank them."""

import json

import pytest
from tests.unit.imaging.datasets.found import find_cases, find_classified
from tests.unit.imaging.datasets.paired_files import NUMBERS, lay_out, warnings_of
from tests.unit.imaging.datasets.sites import NAMES, declare, nnunet, split_of

from fedward_cli.data.split import split_dataset
from fedward_imaging.datasets import Selection, explain
from fedward_imaging.survey import survey
from fedward_protocol.reasons import RefusedError


def in_thirds(root, folders):
    """Write four scans with their masks into each of three folders."""
    for position, folder in enumerate(folders):
        lay_out(root / folder, "images/{n}.png", "masks/{n}.png", NUMBERS[4 * position :][:4])
    return root


def both_tasks(root):
    return find_cases(root), find_classified(root, {"grade": ()})


@pytest.mark.parametrize(
    ("folders", "patients", "splits", "codes"),
    [
        (["", "", "test"], [None] * 3, ["undecided", "undecided", "test"], []),
        (["train", "val", "Test Set"], [None] * 3, ["training", "validation", "test"], []),
        (["rest", "rest", "stress_test"], [None] * 3, ["undecided"] * 3, ["SplitNotApplied"]),
        (["test", "test", "test"], [None] * 3, ["undecided"] * 3, []),
        (["P1", "P2", "P3"], ["P1", "P2", "P3"], ["undecided"] * 3, []),
    ],
)
def test_both_tasks_read_folders_alike(tmp_path, folders, patients, splits, codes):
    in_thirds(tmp_path, folders)
    (tmp_path / "labels.csv").write_text("image,grade\n" + "".join(f"{n},{n % 2}\n" for n in NUMBERS))
    for folder in both_tasks(tmp_path):
        assert [(case.patient, case.split) for case in folder.cases[::4]] == list(zip(patients, splits, strict=True))
        assert [each.code for each in folder.notices] == codes


def test_a_lone_test_folder_is_not_trained_on_unless_a_split_declares_that(tmp_path):
    split = split_of(in_thirds(tmp_path, ["", "", "test"]))
    assert sorted(split.training + split.validation) == list(map(str, range(10, 18)))
    (tmp_path / "split.json").write_text(json.dumps({"training": ["10", "21"], "validation": ["11"]}))
    assert (split_of(tmp_path).training, warnings_of(tmp_path)["SplitNotApplied"].cases) == (["10", "21"], ("21",))


@pytest.mark.parametrize(
    "names", [("2019", "2020", "2021"), ("2020-01", "2020-02", "2020-03"), ("site1", "site2", "site3")]
)
def test_folders_of_years_or_centres_are_patients_only_if_that_is_declared(tmp_path, names):
    root = in_thirds(tmp_path / "all", [f"cyst/{names[0]}", f"cyst/{names[1]}", f"solid/{names[2]}"])
    for find in (find_cases, find_classified):
        with pytest.raises(RefusedError) as refused:
            find(root)
        assert '"patientFolder": 0' in explain(refused.value)
        assert '"patientFolder": 2' in explain(refused.value)
    for level, patients in ((2, set(names)), (0, {None})):
        declare(root, patientFolder=level)
        for folder in both_tasks(root):
            assert ({case.patient for case in folder.cases}, folder.notices) == (patients, ())
    parts = split_dataset(root, tmp_path / "out", sites=2).parts.values()
    assert [survey(part.folder).patients for part in parts] == [6, 6]


def test_a_table_of_patients_outranks_folders(tmp_path):
    in_thirds(tmp_path, ["2019", "2020", "2021"])
    (tmp_path / "labels.csv").write_text("image,patient,grade\n" + "".join(f"{n},K{n % 6},{n % 2}\n" for n in NUMBERS))
    for folder in both_tasks(tmp_path):
        assert [case.patient for case in folder.cases] == [f"K{n % 6}" for n in NUMBERS]


def test_the_check_shows_that_a_few_numbered_folders_are_patients(tmp_path):
    sources = survey(in_thirds(tmp_path, ["ward7", "ward8", "ward9"])).account.sources
    assert sources["patients"] == "from the folders of level 1"


def test_names_that_count_the_pictures_of_a_class_are_no_visits(tmp_path):
    lay_out(tmp_path, "glioma/gg ({n}).png|normal/image({n}).png", "")
    assert warnings_of(tmp_path, selection=Selection(targets={"kind": ()})) == {}


def test_the_list_of_a_test_set_with_its_own_numbering_is_no_split(tmp_path):
    lay_out(tmp_path, "training_set/{n}.png", "training_set/{n}_drawn.png")
    for name, numbers in (("training", NUMBERS), ("test", NUMBERS[:4])):
        (tmp_path / f"{name}_set_sizes.csv").write_text(
            "filename,size\n" + "".join(f"{n}.png,0.{n}\n" for n in numbers)
        )
    assert warnings_of(tmp_path) == {}


def test_both_tasks_take_patients_and_split_from_the_table_of_a_standard_layout(tmp_path):
    rows = "".join(f"{name},K{n // 2},{'test' if n < 2 else 'train'},{n % 2}\n" for n, name in enumerate(NAMES))
    (nnunet(tmp_path) / "labels.csv").write_text(f"case,patient,split,grade\n{rows}")
    for folder in both_tasks(tmp_path):
        assert [(case.patient, case.split) for case in folder.cases[::2]] == [
            ("K0", "test"),
            ("K1", "undecided"),
            ("K2", "undecided"),
        ]


def test_files_that_are_named_for_testing_are_held_out(tmp_path):
    lay_out(tmp_path, "train_{n}.png|testA_{n}.png", "train_{n}_drawn.png|testA_{n}_drawn.png")
    assert survey(tmp_path).declared_tests == 12


def test_many_folders_that_may_be_years_are_patients(tmp_path):
    lay_out(tmp_path, "20{n}/a.png|20{n}/b.png", "20{n}/a_roi.png|20{n}/b_roi.png")
    assert survey(tmp_path).patients == 12
