"""Every file and column of a folder is accounted for."""

import pytest
from tests.unit.imaging.datasets.classified_sites import pictures
from tests.unit.imaging.datasets.sites import NAMES, declare, nnunet

from fedward_imaging.datasets import Selection
from fedward_imaging.survey import survey


def groups(account):
    return {(group.role, group.why): group.count for group in account.files}


def test_each_file_and_column_has_one_role(tmp_path):
    pictures(tmp_path, [*(f"img/{n}.png" for n in range(5)), "img/0_mask.png"])
    rows = "".join(f"{n},P{n // 2},{n % 2},{30 + n}\n" for n in range(4))
    (tmp_path / "Befunde.csv").write_text(f"image,patient,grade,age\n{rows}")
    (tmp_path / "opt-out.txt").write_text("P1")
    for name in ("img/9.webp", "README", "old.xls"):
        (tmp_path / name).touch()

    account = survey(tmp_path, Selection(targets={"grade": ()})).account

    assert groups(account) == {
        ("scans", ""): 4,
        ("tables", ""): 1,
        ("opt-outs", ""): 1,
        ("unused", "without a class"): 1,
        ("unused", "taken for masks"): 1,
        ("unused", "in a format that is not read"): 1,
        ("unused", "with a table that is not read"): 1,
        ("unused", "of another kind"): 1,
    }
    assert account.columns == {"scans": ("image",), "patients": ("patient",), "classes": ("grade",), "unused": ("age",)}
    assert "1 spreadsheet file" in account.line()
    assert account.line().startswith(
        "4 scan files (img/*.png); classes: from Befunde.csv; patients: from Befunde.csv; split: "
        "automatic, by patient; "
    )


def test_a_segmentations_table_of_patients_is_no_source_of_classes(tmp_path):
    nnunet(tmp_path)
    rows = "".join(f"imagesTr/{name}_0000.nii.gz,P{number // 2}\n" for number, name in enumerate(NAMES))
    (tmp_path / "labels.csv").write_text(f"image,patient\n{rows}")

    assert survey(tmp_path).account.sources == {"patients": "from labels.csv", "split": "automatic, by patient"}


def test_the_declarations_of_patients_and_split_are_named(tmp_path):
    declare(nnunet(tmp_path), patientPattern=r"(case\d)")
    rows = "".join(f"{name};{'val' if name == NAMES[0] else 'train'}\n" for name in NAMES)
    (tmp_path / "meta.csv").write_text(f"image_id;split\n{rows}")

    account = survey(tmp_path).account

    assert groups(account) == {("scans", ""): 6, ("masks", ""): 6, ("declarations", ""): 2}
    assert account.sources == {"patients": "from dataset.json", "split": "from meta.csv"}


@pytest.mark.parametrize(
    ("in_table", "declared", "is_followed"),
    [
        ("AABBCC", "", True),
        ("ABCDEF", "", True),
        ("AABBCC", "XXYYZZ", True),
        ("AABBCC", "XYZXYZ", True),
        ("AAAAAA", "XYZXYZ", False),
    ],
)
def test_the_account_says_whether_a_segmentation_keeps_a_tables_patients_together(
    tmp_path, in_table, declared, is_followed
):
    nnunet(tmp_path, patients=dict(zip(NAMES, declared, strict=False)))
    patients = dict(zip(NAMES, in_table, strict=True))
    rows = "".join(f"imagesTr/{name}_0000.nii.gz,{patient},{patient == 'A'}\n" for name, patient in patients.items())
    (tmp_path / "labels.csv").write_text(f"image,patient,ill\n{rows}")

    planned = survey(tmp_path)

    placed = {(patients[case.name], split) for case, split in planned.cases_used}
    assert (len(placed) == len(set(in_table))) == is_followed
    assert (("tables", "") in groups(planned.account)) == is_followed
    assert ("patients" in survey(tmp_path, any_task=True).account.columns) == is_followed


def test_a_split_column_that_a_segmentation_follows_is_not_for_classification_only(tmp_path):
    rows = "".join(f"imagesTr/{name}_0000.nii.gz,{'train' if n else 'val'},{n % 2}\n" for n, name in enumerate(NAMES))
    (nnunet(tmp_path) / "labels.csv").write_text(f"image,split,ill\n{rows}")

    found = survey(tmp_path, any_task=True)

    assert [case.name for case, split in found.cases_used if split == "validation"] == [NAMES[0]]
    assert "split" in found.account.columns
