"""Every file and column of a folder is accounted for."""

from tests.unit.imaging.datasets.classified_sites import pictures
from tests.unit.imaging.datasets.sites import NAMES, declare, nnunet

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

    account = survey(tmp_path, targets={"grade": ()}).account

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
    assert account.line().startswith(
        "4 scan files (img/*.png); classes: from Befunde.csv; patients: from Befunde.csv; split: "
        "automatic, by patient; "
    )


def test_the_declarations_of_patients_and_split_are_named(tmp_path):
    declare(nnunet(tmp_path), patientPattern=r"(case\d)")
    rows = "".join(f"{name};{'val' if name == NAMES[0] else 'train'}\n" for name in NAMES)
    (tmp_path / "meta.csv").write_text(f"image_id;split\n{rows}")

    account = survey(tmp_path).account

    assert groups(account) == {("scans", ""): 6, ("masks", ""): 6, ("declarations", ""): 2}
    assert account.sources == {"patients": "from dataset.json", "split": "from meta.csv"}
