"""A hospital's table is joined to the imported studies, and nothing else of it reaches the dataset."""

import shutil

import pytest
from tests.unit.cli.importing.exports import LIVER, contents, write_study
from tests.unit.imaging.datasets.found import find_classified

from fedward_imaging.datasets.checking import read_case


@pytest.fixture
def join(run, tmp_path):
    def join(table, *targets, **options):
        (tmp_path / "clinic.csv").write_text(table, encoding="utf-8-sig")
        chosen = [word for target in targets or ["diagnosis"] for word in ("--target", target)]
        return run("--labels", tmp_path / "clinic.csv", *chosen, "--workers", 1, **options)

    return join


def diagnoses(out):
    """Return each case's class by the number in its first voxel."""
    folder = find_classified(out, {"diagnosis": ()})
    return {
        int(read_case(folder, case, folder.channels).image[0, 0, 0, 0]): case.classes["diagnosis"]
        for case in folder.cases
        if case.classes
    }


def test_studies_with_and_without_drawings_get_the_class_of_their_patient(join, run, command, source, out):
    write_study(source, 1, {"Liver": LIVER}, PatientID="0004711")
    write_study(source, 2, PatientID="0004712")
    write_study(source, 3, PatientID="0004713")
    header = "Tumour board;;;\nPatient-ID;Name;Diagnosis;HIV\n"
    printed = join(header + "4711;Erika Größe;benign;positive\n4712;Max Meier;malignant;negative\n9999;X;benign;\n")
    assert "diagnosis: benign (1), malignant (1); 1 unknown" in printed
    assert "clinic.csv line 5" in printed
    assert diagnoses(out) == {1: "benign", 2: "malignant"}
    written = contents(out)
    assert written["labels.csv"].splitlines()[0] == b"case,patient,diagnosis"
    assert not any(word in written["labels.csv"] + written["dataset.json"] for word in (b"Meier", b"positive"))
    assert "benign (1), malignant (1)" in "".join(command("data", "check", out, "--target", "diagnosis"))

    # A later table adds to the earlier one, and an import without any keeps all but the deleted cases.
    join("patient_id,diagnosis\n0004713,benign\n")
    assert diagnoses(out) == {1: "benign", 2: "malignant", 3: "benign"}
    shutil.rmtree(source / "2")
    [case] = [case for case in find_classified(out).cases if case.classes == {"diagnosis": "malignant"}]
    case.files[0].unlink()
    run("--workers", 1)
    assert diagnoses(out) == {1: "benign", 3: "benign"}


def test_an_accession_number_labels_one_study_and_doubtful_rows_none(join, command, source, out):
    for number, patient in enumerate(["A", "A", "B", "C", "7", "007"], 1):
        name = f"Name^{'XXYZUV'[number - 1]}"
        write_study(source, number, PatientID=patient, PatientName=name, AccessionNumber=f"R-{number}")
    rows = "A,R-1,benign\nA,r-2,malignant\nC,R-3,benign\nC,,benign\nC,R-4,malignant\n07,,benign\n"
    printed = join("patient,accession number,diagnosis\n" + rows, code=1)
    assert diagnoses(out) == {1: "benign", 2: "malignant"}
    for cause in ("belongs to another patient ID", "different values for diagnosis", "fits several patients"):
        assert cause in printed
    assert "patients  1" in "".join(command("data", "check", out))


@pytest.mark.parametrize(
    ("table", "target", "cause"),
    [
        ("nr,diagnosis\n1,benign\n", "diagnosis", 'no column "patient_id" or "accession_number" in line 1'),
        ("patient_id,diagnosis\n1,benign\n", "patient_id", "choose a column of classes"),
        ("patient_id,born\n" + "".join(f"{n},195{n}-03-14\n" for n in range(10)), "born", "values that occur once"),
        ("patient_id,diagnosis\n1.23457E+11,benign\n", "diagnosis", "line 2 that a spreadsheet has rounded"),
    ],
)
def test_a_table_that_cannot_be_joined_is_refused_before_anything_is_written(join, source, out, table, target, cause):
    source.mkdir()
    assert cause in " ".join(join(table, target, code=2).split())
    assert not out.exists()
