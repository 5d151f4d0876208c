"""A segmentation never passes over the patients of a labels.csv silently."""

import pytest
from tests.unit.imaging.datasets.sites import NAMES, declare, nnunet
from tests.unit.imaging.datasets.test_pairs import lay_out, warnings_of

from fedward_imaging.datasets.opening import open_dataset
from fedward_imaging.datasets.selection import Selection
from fedward_protocol.tasks import SEGMENTATION

FOR_MASKS = Selection(task=SEGMENTATION)


def pairs(root, patients):
    lay_out(root, "images/case{n}.png", "masks/case{n}.png", range(len(NAMES)))
    declare(root, patients=patients)


def write(root, layout, declared, in_table):
    layout(root, patients=dict(zip(NAMES, declared, strict=False)))
    rows = "".join(f"{NAMES[n]},{patient},{n % 2}\n" for n, patient in enumerate(in_table))
    (root / "labels.csv").write_text(f"case,patient,grade\n{rows}")


def patients(root):
    return [each.patient for each in open_dataset(root, FOR_MASKS).declared()]


@pytest.mark.parametrize("layout", [nnunet, pairs])
@pytest.mark.parametrize(
    ("declared", "in_table", "divided"),
    [
        pytest.param("XXYYZZ", "AABBCC", [], id="agreement"),
        pytest.param("XXYYZZ", "ABCDEF", [], id="the table groups nothing"),
        pytest.param("XXYYZZ", "ABBCDE", [1, 2], id="other groups"),
        pytest.param("ABCDEF", "AACDEF", [0, 1], id="the same names"),
        pytest.param("UVWXYZ", "AaCDEF", [0, 1], id="letter case"),
        pytest.param("UVWXYZ", "AA", [0, 1], id="a short table"),
        pytest.param("UVWXYZ", ["anonymous"] * 6, range(6), id="a placeholder"),
    ],
)
def test_dataset_json_is_followed_and_the_check_names_divided_cases(tmp_path, layout, declared, in_table, divided):
    write(tmp_path, layout, declared, in_table)
    warning = warnings_of(tmp_path).get("SamePatientSuspected")
    assert patients(tmp_path) == list(declared)
    assert (list(warning.cases) if warning else []) == [NAMES[each] for each in divided]


def test_the_check_names_the_divided_cases_of_a_table_of_cases(tmp_path):
    pairs(tmp_path, dict(zip(NAMES, "UVWXYZ", strict=True)))
    declare(tmp_path, caseTable="labels.csv")
    rows = "".join(f"images/case{n}.png,masks/case{n}.png,{patient}\n" for n, patient in enumerate("AACDEF"))
    (tmp_path / "labels.csv").write_text(f"image,mask,patient\n{rows}")
    assert warnings_of(tmp_path)["SamePatientSuspected"].cases == ("case0", "case1")


@pytest.mark.parametrize("layout", [nnunet, pairs])
def test_a_short_table_changes_no_patient_but_gets_the_warning(tmp_path, layout):
    write(tmp_path, layout, "", "AA")
    assert patients(tmp_path) == list(NAMES)
    assert warnings_of(tmp_path)["SamePatientSuspected"].cases == ("case0", "case1")


@pytest.mark.parametrize("layout", [nnunet, pairs])
@pytest.mark.parametrize(
    ("declared", "in_table", "opt_out", "excluded", "is_clear"),
    [
        ("XXYYZZ", "AABBCC", "A", [0, 1], True),
        ("XXYYZZ", "ABCDEF", "A", [0, 1], True),
        ("XXYYZZ", "AA", "A", [0, 1], True),
        ("", "ABCDEF", "A", [0], True),
        ("", "AB", "A", [0], True),
        ("UVWXYZ", "AABBCC", "A", [0, 1], False),
        ("112233", "223311", "patient\n2", [0, 1, 2, 3], False),
    ],
)
def test_an_opt_out_can_use_the_name_in_the_table(tmp_path, layout, declared, in_table, opt_out, excluded, is_clear):
    write(tmp_path, layout, declared, in_table)
    (tmp_path / "opt-out.txt").write_text(opt_out)
    dataset = open_dataset(tmp_path, FOR_MASKS)
    assert [number for number, each in enumerate(dataset.declared()) if each.exclusion] == excluded
    assert [each.code for each in dataset.opt_out_notices()] == ([] if is_clear else ["OptOutUnclear"])
