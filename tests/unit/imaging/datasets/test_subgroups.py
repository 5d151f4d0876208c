"""Subgroups are read from any table that names the scans or their patients."""

import json

import pytest
from tests.unit.imaging.datasets.classified_sites import pictures

from fedward_imaging.datasets.views import read_subgroups
from fedward_protocol.plan import Data, Target

NAMES = ("007", "008", "010")
WANTED = {"sex": ("female", "male"), "age band": ("under 40", "40-59")}
EXPECTED = {"sex": {"007": "female", "008": "female", "010": "male"}, "age band": {"007": "40-59", "010": "under 40"}}
LABELS = "image,patient,grade\n007.png,P1,1\n008.png,P1,2\n010.png,P2,2\n"
CLASSIFIED = Data(dataset="site", targets=(Target(name="grade", classes=("1", "2")),))
SEGMENTED = Data(dataset="site")


@pytest.fixture
def root(tmp_path):
    pictures(tmp_path, [f"images/{name}.png" for name in NAMES])
    (tmp_path / "labels.csv").write_text(LABELS)
    return tmp_path


@pytest.mark.parametrize(
    "text",
    [
        "case,sex,age band\n007,female,40-59\n008,female,\n010,male,under 40\n",
        "Patients\n\nCase;SEX;Age_Band\n7;Female ;40–59\n8,0;FEMALE;#N/A\n10;male;Under 40\n99;male;40-59\n",
    ],
)
def test_a_second_table_gives_the_groups_as_the_job_spells_them(root, text):
    (root / "patients.csv").write_text(text)
    found = read_subgroups(root, CLASSIFIED, WANTED)
    assert found.of_cases == EXPECTED
    assert found.warnings == ['1 of 3 cases have no "age band", and are in no subgroup; add their rows']


def test_a_patients_row_applies_to_all_their_cases_with_the_declared_meanings(root):
    (root / "patients.csv").write_text("patient,sex\nP1,w\nP2,m\n")
    (root / "dataset.json").write_text(json.dumps({"cellValues": {"sex": {"w": "female", "m": "male"}}}))
    assert read_subgroups(root, CLASSIFIED, {"sex": WANTED["sex"]}).of_cases["sex"] == EXPECTED["sex"]


def test_scans_with_masks_have_subgroups_too(tmp_path):
    pictures(tmp_path, [f"{kind}/{name}.png" for name in NAMES for kind in ("images", "masks")])
    (tmp_path / "dataset.json").write_text(json.dumps({"maskNames": {"lesion": "masks"}}))
    (tmp_path / "patients.tsv").write_text("participant_id\tsex\n007\tfemale\n008\tfemale\n010\tmale\n")
    assert read_subgroups(tmp_path, SEGMENTED, {"sex": WANTED["sex"]}).of_cases["sex"] == EXPECTED["sex"]


@pytest.mark.parametrize(
    ("tables", "warning"),
    [
        ([], 'no table gives the "sex" of any case'),
        (["case,sex\n007,w\n008,w\n010,m\n"], 'lacks their "sex" (m, w)'),
        (["case,sex\nx,male\ny,male\n"], "0.csv names no scan"),
        (["case,sex\n007,male\n007,female\n"], "lines 2, 3"),
        (['case,sex\n007,male\n008,"male\n'], "opens a quote in line 3"),
        (["case,sex\n007,male\n", "case,sex\n007,female\n"], "1.csv contradicts another table in line 2"),
    ],
)
def test_a_faulty_table_gives_no_groups_and_says_why(root, tables, warning):
    for number, text in enumerate(tables):
        (root / f"{number}.csv").write_text(text)
    found = read_subgroups(root, CLASSIFIED, {"sex": WANTED["sex"]})
    assert not found.of_cases.get("sex")
    (only,) = found.warnings
    assert warning in only
