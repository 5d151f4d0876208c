"""Cases are one patient's if any declaration says so."""

import pytest
from tests.unit.imaging.datasets.paired_files import lay_out, warnings_of
from tests.unit.imaging.datasets.sites import NAMES, declare, nnunet

from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.opening import open_dataset
from fedward_imaging.survey import survey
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
    ("declared", "in_table", "joined"),
    [
        pytest.param("XXYYZZ", "AABBCC", "XXYYZZ", id="agreement"),
        pytest.param("XXYYZZ", "ABCDEF", "XXYYZZ", id="the table groups nothing"),
        pytest.param("XXYYZZ", "ABBCDE", "XXXXZZ", id="other groups"),
        pytest.param("ABCDEF", "AACDEF", "AACDEF", id="the same names"),
        pytest.param("UVWXYZ", "AaCDEF", "UUWXYZ", id="letter case"),
        pytest.param("UVWXYZ", "AA", "UUWXYZ", id="a short table"),
        pytest.param("", "AA", ["case0", "case0", *NAMES[2:]], id="only a short table"),
    ],
)
def test_the_patients_of_dataset_json_and_a_table_are_joined(tmp_path, layout, declared, in_table, joined):
    write(tmp_path, layout, declared, in_table)
    assert patients(tmp_path) == list(joined)
    assert survey(tmp_path).patients == len(set(joined))


@pytest.mark.parametrize("layout", [nnunet, pairs])
def test_a_placeholder_joins_nobody_but_gets_a_warning(tmp_path, layout):
    write(tmp_path, layout, "UVWXYZ", ["anonymous"] * 6)
    assert patients(tmp_path) == list("UVWXYZ")
    assert list(warnings_of(tmp_path)["SamePatientSuspected"].cases) == list(NAMES)


def test_a_table_of_cases_joins_patients(tmp_path):
    pairs(tmp_path, dict(zip(NAMES, "UVWXYZ", strict=True)))
    declare(tmp_path, caseTable="labels.csv")
    rows = "".join(f"images/case{n}.png,masks/case{n}.png,{patient}\n" for n, patient in enumerate("AACDEF"))
    (tmp_path / "labels.csv").write_text(f"image,mask,patient\n{rows}")
    assert patients(tmp_path) == list("UUWXYZ")


@pytest.mark.parametrize("layout", [nnunet, pairs])
@pytest.mark.parametrize(
    ("declared", "in_table", "opt_out", "excluded", "is_clear"),
    [
        ("XXYYZZ", "AABBCC", "A", [0, 1], True),
        ("XXYYZZ", "ABCDEF", "A", [0, 1], True),
        ("XXYYZZ", "AA", "A", [0, 1], True),
        ("", "ABCDEF", "A", [0], True),
        ("", "AB", "A", [0, 2, 3, 4, 5], True),
        ("UVWXYZ", "AABBCC", "A", [0, 1], True),
        ("UVWXYZ", "AABBCC", "V", [0, 1], True),
        ("112233", "223311", "patient\n2", [0, 1, 2, 3], False),
    ],
)
def test_an_opt_out_can_use_the_name_in_the_table(tmp_path, layout, declared, in_table, opt_out, excluded, is_clear):
    write(tmp_path, layout, declared, in_table)
    (tmp_path / "opt-out.txt").write_text(opt_out)
    dataset = open_dataset(tmp_path, FOR_MASKS)
    assert [number for number, each in enumerate(dataset.declared()) if each.exclusion] == excluded
    assert [each.code for each in dataset.opt_out_notices()] == ([] if is_clear else ["OptOutUnclear"])


def test_a_table_joins_patients_whose_classes_are_in_their_paths(tmp_path):
    lay_out(tmp_path, "benign/a{n}.png", "malignant/b{n}.png", range(3))
    declare(tmp_path, scanPath="{class}/{case}.png")
    (tmp_path / "labels.csv").write_text("image,patient\na0,P1\nb1,P1\na1,P2\n")
    found = open_dataset(tmp_path, Selection(targets={"class": ()})).declared()
    assert [each.patient for each in found] == ["a0", "a1", "a2", "b0", "a0", "b2"]
