"""A person counts once and a volume stays whole, however an export spells or replaces identifiers."""

import json
import re

import numpy as np
import pytest
from hack.dicom_files import write_rtstruct
from tests.unit.cli.importing.exports import LIVER, assert_labels, same_study, scans, voxels, write_study
from tests.unit.imaging.datasets.found import find_cases

ERIKA = {"PatientName": "Größe^Erika", "PatientBirthDate": "19570314"}


def own_uid(root):
    return lambda index: f"1.2.{root}.{index}"


@pytest.mark.parametrize(
    "replaced",
    [
        {"StudyInstanceUID": own_uid(1)},
        {"StudyInstanceUID": lambda index: f"1.2.{index // 3}"},
        {"SeriesInstanceUID": own_uid(2)},
        {"SeriesInstanceUID": own_uid(2), "SeriesNumber": int, "SeriesDescription": "sax_b{}".format},
        {"StudyInstanceUID": own_uid(1), "SeriesInstanceUID": own_uid(2), "FrameOfReferenceUID": own_uid(3)},
        {"PatientID": lambda index: ("ID-1", "id 01")[index % 2]},
    ],
    ids=["study", "two studies", "series", "numbered series", "all", "patient"],
)
def test_a_volume_stays_whole(run, source, out, replaced):
    write_study(source, 1, {"Liver": LIVER}, **replaced)
    write_study(source, 2, {"Liver": LIVER}, **replaced | {"PatientID": "other"})
    assert "2 labelled and 0 unlabelled cases of 2 patients" in run()
    assert_labels(out, {1: {"liver": LIVER}, 2: {"liver": LIVER}})


def test_the_drawings_of_single_slices_can_be_joined(run, source, out):
    series = write_study(source, 1, SeriesInstanceUID=own_uid(2))
    for index in (1, 2, 3):
        write_rtstruct(source / f"drawing{index}", [series[index]], {"Liver": LIVER[:, :, index, None]})
    run(rules=re.search("in the rules, set (.*)", run(code=1))[1])
    assert_labels(out, {1: {"liver": LIVER}})


def test_pet_and_ct_of_one_sitting_are_one_case_although_filed_as_two_studies(run, source, out):
    shared = same_study(write_study(source, 1, {"Liver": LIVER}))
    write_study(source, 2, modality="PT", **shared | {"StudyInstanceUID": "1.2.3"})
    run(rules="channels: {CT: {}, PET: {}}")
    assert np.array_equal(scans(out)[1].image, [voxels(1), voxels(2)])


def test_visits_with_one_frame_of_reference_keep_their_own_labels(run, source, out):
    shared = same_study(write_study(source, 1, {"Liver": LIVER}))
    write_study(source, 2, **shared | {"StudyInstanceUID": "1.2.3"})
    assert "1 labelled and 1 unlabelled" in run(rules="drawnOn: frameOfReference")


def test_another_spelling_of_an_id_in_a_later_export_is_the_same_patient(run, source, tmp_path):
    write_study(source, 1, PatientID="ZQ-007", **ERIKA)
    write_study(source, 2, PatientID="ZQ-008", PatientName="Größe^Erik")
    assert "note" not in run()
    write_study(tmp_path / "later", 3, PatientID="zq7", PatientName="GROESSE^ERIKA^^^")
    write_study(tmp_path / "later", 4, PatientID="ZQ8", PatientName="Other^Person")
    assert "4 unlabelled cases of 3 patients" in run(source=tmp_path / "later")


@pytest.mark.parametrize(("other", "is_noted"), [("123-45-678", True), ("123-45-679", False)])
def test_a_long_id_with_and_without_separators_gets_a_note(run, source, other, is_noted):
    for number, patient_id in enumerate(("12345678", other)):
        write_study(source, number, PatientID=patient_id, PatientName="", PatientBirthDate="")
    assert ("seem to be one person's" in run()) == is_noted


def test_single_slices_of_different_people_with_one_placeholder_form_no_volume(run, source):
    own = {"StudyInstanceUID": own_uid(1), "SeriesInstanceUID": own_uid(2), "FrameOfReferenceUID": own_uid(3)}
    write_study(source, 1, PatientID="ANON", PatientAge=lambda index: f"0{index + 3}0Y", **own)
    assert "5 unlabelled cases of 5 patients" in run(rules="patient: study")


def test_real_names_tell_the_people_of_a_placeholder_apart(run, source, tmp_path):
    for number, name in enumerate(("Doe^Jane", "Doe^Jane", "Roe^Mary")):
        write_study(source, number, PatientID="ANON", PatientName=name)
    assert "patient: name if the names are real" in run()
    assert "3 unlabelled cases of 2 patients" in run(rules="patient: name", out=tmp_path / "new")


def test_one_person_with_two_ids_gets_a_note_whose_remedy_lasts(run, source, out):
    for number in (1, 2):
        write_study(source, number, {"Liver": LIVER}, **ERIKA)
    assert 'under "patients" in dataset.json' in run()
    document = json.loads((out / "dataset.json").read_text())
    document["patients"] = {case.name: "one" for case in find_cases(out).cases}
    (out / "dataset.json").write_text(json.dumps(document))
    run()
    assert {case.patient for case in find_cases(out).cases} == {"one"}


@pytest.mark.parametrize(
    ("patient_id", "traits"),
    [("4711", {"PatientSex": "FM"}), ("4711", {"PatientAge": ("030Y", "065Y")}), ("ANON", {})],
    ids=["sex", "age", "placeholder"],
)
def test_one_id_for_everybody_gets_a_note_whose_remedy_works(run, source, tmp_path, patient_id, traits):
    for number in range(2):
        write_study(source, number, PatientID=patient_id, **{key: values[number] for key, values in traits.items()})
    remedy = re.search("into a new folder with the rule (patient: study)", run())[1]
    assert "of 2 patients" in run(rules=remedy, out=tmp_path / "new")
