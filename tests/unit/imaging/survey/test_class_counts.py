"""What a site's statistics contain about its classes, and what they never contain."""

import json

import pytest
from tests.unit.imaging.datasets.classified_sites import pictures, site, table
from tests.unit.imaging.survey import sites

from fedward_imaging.datasets import Selection
from fedward_imaging.survey import survey
from fedward_node.trainer.inspection import write_report
from fedward_protocol.datasets.comparison import compare_sites
from fedward_protocol.datasets.inspection import MIN_CASES_VARIABLE, PARTS_VARIABLE, Report


@pytest.fixture
def inspected(tmp_path, monkeypatch):
    """Run the daily inspection, and return the statistics as the operator reads them."""

    def inspect(root, min_cases=3):
        monkeypatch.setenv(MIN_CASES_VARIABLE, str(min_cases))
        monkeypatch.setenv(PARTS_VARIABLE, str(tmp_path))
        write_report(root, "auto", tmp_path / "report")
        return Report.read((tmp_path / "report").read_text()).statistics

    return inspect


def counts(statistics):
    return {target.name: {each.name: each.cases for each in target.classes} for target in statistics.targets}


@pytest.mark.parametrize(
    ("cells", "patients", "expected"),
    [
        ("aaaaabbb", "12345678", {"a": 5, "b": 3}),
        ("aaaaabbbc", "123456789", {"a": 5, "b": None}),
        ("aaaaabbb ", "123456789", {"a": 5, "b": None}),
        ("aaaaabbb", "12345666", {"a": None}),
        ("aaaaabc  ", "123456789", {"a": 5}),
    ],
)
def test_no_count_and_no_difference_from_the_total_is_a_small_group(tmp_path, inspected, cells, patients, expected):
    root = site(tmp_path / "site", patient=patients, diagnosis=cells, grade="1" * len(cells))
    assert counts(inspected(root))["diagnosis"] == expected


def test_warnings_do_not_reveal_a_hidden_count(tmp_path):
    root = site(tmp_path / "site", diagnosis="a" * 10 + "bbbb" + "c")
    found = survey(root, Selection(min_cases=3), any_task=True)
    assert counts(found.statistics) == {"diagnosis": {"a": 10, "b": None}}
    assert {each.code: each.count for each in found.notices} == {"ClassTiny": 1, "LabelNameWithheld": 1}


def test_other_columns_are_named_only_if_the_description_lists_them(tmp_path, inspected):
    # Without a column of patients, a name is repeated like a class.
    root = site(tmp_path / "site", surname=["Meier"] * 4 + ["Größe"] * 4, hiv="nnnnyyyy", grade="11122222")
    assert counts(inspected(root)) == {"grade": {"1": 3, "2": 5}}
    (root / "dataset.json").write_text(json.dumps({"targets": ["HIV"]}))
    assert counts(inspected(root)) == {"HIV": {"n": 4, "y": 4}}


def test_a_value_of_one_patient_is_never_named(tmp_path, inspected):
    root = site(tmp_path / "site", diagnosis=[*"aaaaaa", "ask Mrs Meier"])
    assert counts(inspected(root, min_cases=1)) == {"diagnosis": {"a": 6}}


def test_folders_may_be_patients_and_are_named_only_if_the_description_lists_a_target(tmp_path, inspected):
    root = pictures(tmp_path / "site", [f"{folder}/{folder}{n}.png" for folder in "ab" for n in range(5)])
    assert counts(inspected(root)) == {}
    (root / "dataset.json").write_text(json.dumps({"targets": ["diagnosis"]}))
    assert counts(inspected(root)) == {"diagnosis": {"a": 5, "b": 5}}


def test_a_folder_with_masks_keeps_its_statistics_whatever_its_table_holds(tmp_path, inspected):
    root = sites.site(tmp_path / "site")
    before = inspected(root, min_cases=2)
    table(root, "value,organ\n1,liver\n")
    assert inspected(root, min_cases=2) == before
    table(root, "case,grade\n" + "".join(f"{name},{int(index < 2)}\n" for index, name in enumerate(sites.NAMES)))
    after = inspected(root, min_cases=2)
    assert counts(after) == {"grade": {"0": len(sites.NAMES) - 2, "1": 2}}
    assert after.model_copy(update={"targets": ()}) == before


@pytest.mark.parametrize(
    ("north", "south", "codes"),
    [
        ("a" * 20 + "b" * 20, "A" * 24 + "B" * 16, []),
        ("a" * 34 + "b" * 6, "a" * 10 + "b" * 30, []),
        ("aaab", "abbb", []),
        ("aabb", "aa", ["ClassesDiffer"]),
    ],
)
def test_sites_are_compared_by_their_classes(tmp_path, north, south, codes):
    folders = {"north": site(tmp_path / "north", grade=north), "south": site(tmp_path / "south", Grade=south)}
    statistics = {name: survey(folder, Selection(targets={"grade": ()})).statistics for name, folder in folders.items()}
    assert [each.code for each in compare_sites(statistics)] == codes


def test_a_site_that_withholds_all_its_classes_is_not_said_to_have_none(tmp_path):
    grades = {"north": "ab" * 10, "south": "aabb"}
    folders = {name: site(tmp_path / name, grade=grade) for name, grade in grades.items()}
    statistics = {
        name: survey(each, Selection(targets={"grade": ()}, min_cases=3)).statistics for name, each in folders.items()
    }
    (difference,) = compare_sites(statistics)
    assert difference.message.endswith("withheld at south")


def test_a_replaced_patient_scan_or_class_changes_the_digest_of_the_content(tmp_path):
    def digest(root):
        return survey(root, any_task=True).content_digest

    root = site(tmp_path / "site", patient="1234", diagnosis="aabb")
    first = digest(root)
    assert digest(site(root, patient="1235", diagnosis="aabb")) != first
    assert digest(site(root, patient="1234", diagnosis="abab")) != first
    assert digest(site(root, patient="1234", diagnosis="aabb")) == first
    (pictures(tmp_path, ["other.png"]) / "other.png").replace(root / "site000.png")
    assert digest(root) != first
