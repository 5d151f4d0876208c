"""A later import never undoes what a person has done to the dataset."""

import csv
import json
import shutil
from functools import partial

import pytest
from hack.dicom_files import save, write_rtstruct
from tests.unit.cli.importing.exports import BESIDE, INSIDE, LIVER, RULES, assert_labels, contents, draw, write_study
from tests.unit.imaging.datasets.found import find_cases


@pytest.fixture
def run(run):
    return partial(run, "--workers=1")


def described(out, **changes):
    document = json.loads((out / "dataset.json").read_text()) | changes
    (out / "dataset.json").write_text(json.dumps(document))
    return document


def test_changed_files_stay_until_they_are_moved_away(run, source, out):
    series = write_study(source, 1, {"Liver": LIVER})
    run()
    [scan], [mask] = out.glob("imagesTr/*"), out.glob("labelsTr/*")
    draw(scan, LIVER)
    defaced = scan.read_bytes()
    write_rtstruct(source / "1/drawing", series, {"Liver": INSIDE})
    assert "1 updated" in run()
    assert scan.read_bytes() == defaced

    draw(mask, BESIDE)
    before = contents(out)
    write_rtstruct(source / "1/drawing", series, {"Liver": LIVER, "Lesion": BESIDE})
    assert mask.name in run(code=1)
    assert mask.name in run(rules=RULES, code=2)
    assert contents(out) == before

    scan.unlink()
    mask.unlink()
    run(rules=RULES)
    assert_labels(out, {1: {"liver": LIVER, "tumour": BESIDE}})


def test_a_case_that_a_person_has_labelled_is_not_imported_again(run, source, out):
    write_study(source, 1, {"Liver": LIVER})
    write_study(source, 2)
    run()
    [scan] = out.glob("imagesTs/*")
    scan.rename(out / "imagesTr" / scan.name)
    draw(out / "labelsTr" / scan.name.replace("_0000.", "."), BESIDE)
    assert "2 unchanged" in run()
    assert_labels(out, {1: {"liver": LIVER}, 2: {"liver": BESIDE}})
    assert described(out)["numTraining"] == 2


def test_only_a_change_of_the_rules_changes_a_field_of_the_description(run, source, out):
    write_study(source, 1, {"Liver": LIVER, "Lesion": BESIDE})
    run(rules="labels: {liver: Liver}")
    labels = {"background": 0, "liver": 1, "cyst": 2, "tumour": 3}
    edited = described(out, labels=labels, undrawn=["cyst", "tumour"], patientPattern="^(p.*)_")
    run()
    assert described(out) == edited
    run(rules=RULES)
    assert described(out) == edited | {"undrawn": ["cyst"]}
    described(out, labels=labels | {"liver": 4})
    assert "another value than 1" in run(code=2)


def test_added_columns_and_corrected_cells_stay(run, source, out, tmp_path):
    def join(diagnosis, code=0):
        (tmp_path / "board.csv").write_text(f"patient_id,diagnosis\nid-1,{diagnosis}\n")
        run("--labels", tmp_path / "board.csv", "--target=diagnosis", code=code)
        [row] = csv.DictReader((out / "labels.csv").read_text().splitlines())
        return row

    write_study(source, 1)
    corrected = join("benign") | {"patient": "joined", "diagnosis": "malignant", "sex": "F"}
    (out / "labels.csv").write_text(f"{','.join(corrected)}\n{','.join(corrected.values())}\n")
    assert join("benign") == join("cyst", code=1) == join("malignant") == corrected
    assert join("cyst") == corrected | {"diagnosis": "cyst"}


def test_a_withdrawn_patient_is_erased_from_the_state_and_stays_out(run, command, source, out, tmp_path):
    def traces():
        stored = b"".join(contents(state).values())
        return [each for each in ("ZQ-007", "zq7", "Janet", "R-4711", study) if each.encode() in stored]

    person = {"PatientID": "ZQ-007", "PatientName": "White^Janet", "AccessionNumber": "R-4711"}
    study = write_study(source / "Janet", 1, {"Liver": LIVER}, **person)[0].StudyInstanceUID
    run()
    state = tmp_path / "state/fedward/import"
    shutil.copytree(source / "Janet/1", state / "downloads/1.2.3")
    [case] = find_cases(out).cases
    (out / "opt-out.txt").write_text("ZQ-007")
    assert "write this pseudonym" in run(code=1)
    (out / "opt-out.txt").write_text(case.patient)
    audit = ("audit", "patient", case.patient, "--import-state", state)
    assert "held: real name" in "".join(command(*audit))
    assert len(traces()) == 4

    command(*audit, "--erase")
    assert not traces()

    for path in case.files:
        path.unlink()
    write_study(source, 2, {"Liver": LIVER})
    assert "opted out" in run()
    write_study(tmp_path / "later", 3, {"Liver": LIVER}, PatientID="zq7")
    assert "opted out" in run(source=tmp_path / "later")
    assert_labels(out, {2: {"liver": LIVER}})
    assert not traces()


def test_own_predictions_are_no_labels_and_those_of_other_programs_are_counted(run, source, out):
    def automatic():
        return sum(each.count for each in find_cases(out).notices if each.code == "LabelsAutomatic")

    for number, maker in enumerate(("Fedward", "Another")):
        drawing = write_rtstruct(source / f"{number}/drawing", write_study(source, number), {"Liver": LIVER})
        drawing.Manufacturer = maker
        drawing.StructureSetROISequence[0].ROIGenerationAlgorithm = "AUTOMATIC"
        save(drawing)
    assert "2 with labels that a program made" in run(rules="usePredictions: true")
    assert "own predictions" in run(rules="labels: {liver: Liver}")
    assert_labels(out, {1: {"liver": LIVER}})
    assert automatic() == 1
    described(out, automaticLabels=[])
    run()
    assert automatic() == 0
