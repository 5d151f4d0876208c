"""A folder with a single reading needs no question, and one with two readings gets the right answer offered."""

import json

import pytest
from tests.unit.imaging.datasets.found import find_any, find_cases, find_classified
from tests.unit.imaging.datasets.paired_files import NUMBERS, lay_out, offers, pairs_of, warnings_of
from tests.unit.imaging.datasets.sites import declare, write

from fedward_imaging.datasets import Selection, UndescribedError, explain
from fedward_imaging.survey import survey
from fedward_protocol.reasons import RefusedError


@pytest.mark.parametrize(
    ("scan", "mask"),
    [
        ("Patient_{n}/Patient_{n}.nii", "Patient_{n}/GT.nii"),
        ("P{n}/P{n}_T2.nii", "P{n}/Segmentation.nii"),
        ("P{n}/{p} Unnamed Series.nii", "P{n}/Segmentation-Segment_1-label.nii"),
        ("P{n}/photo_{n}{p}.png", "P{n}/drawn/outline.png"),
        ("scans/{n}/photo.png", "masks/{n}.png"),
    ],
)
def test_a_single_reading_that_pairs_every_mask_is_taken(tmp_path, scan, mask):
    lay_out(tmp_path, scan, mask)
    assert pairs_of(tmp_path) == {(scan.format(n=n, p=n // 2), mask.format(n=n)) for n in NUMBERS}
    assert find_any(tmp_path).has_masks


@pytest.mark.parametrize(
    ("scans", "masks"),
    [
        ("P{n}/P{n}_raw.png|P{n}/P{n}_shown.png", "P{n}/GT.png"),
        ("P{n}/P{n}.png", "P{n}/ann_mask.png|P{n}/bob_mask.png"),
        ("images/P{n}_1{n}.png", "masks/P{n}_2{n}.png"),
    ],
)
def test_a_doubtful_reading_is_not_taken(tmp_path, scans, masks):
    with pytest.raises(UndescribedError):
        find_any(lay_out(tmp_path, scans, masks))


def test_the_last_mask_does_not_go_to_the_last_scan_of_another_name(tmp_path):
    lay_out(tmp_path, "scans/{n}/eye.png", "masks/eye/{n}.png")
    (tmp_path / "masks/eye/10.png").rename(tmp_path / "masks/eye/99.png")
    with pytest.raises(UndescribedError):
        find_any(tmp_path)


@pytest.mark.parametrize("unlabelled", [6, 12])
@pytest.mark.parametrize(("drawn", "other"), [("source_training", "target_training"), ("london", "tilburg")])
def test_a_labelled_and_an_unlabelled_modality_are_no_classes(tmp_path, drawn, other, unlabelled):
    lay_out(tmp_path, drawn + "/vs_{n}_ceT1.nii", drawn + "/vs_{n}_Label.nii")
    lay_out(tmp_path, other + "/vs_{n}_hrT2.nii", "", range(100, 100 + unlabelled))
    pairs = [tuple(path.name for path in case.files) for case in find_any(tmp_path).cases]
    assert pairs == [(f"vs_{n}_ceT1.nii", f"vs_{n}_Label.nii") for n in NUMBERS]


@pytest.mark.parametrize("remarks", [["_corrected"] * 2, ["_new", "_new", " final", " final", "-redone"]])
def test_masks_with_remarks_are_offered_with_the_others_as_one_label(tmp_path, remarks):
    lay_out(tmp_path, "images/p{n}.png", "masks/p{n}.png")
    for number, remark in zip(NUMBERS, remarks, strict=False):
        (tmp_path / f"masks/p{number}.png").rename(tmp_path / f"masks/p{number}{remark}.png")
    [folder] = [each for meaning, each in offers(tmp_path).items() if meaning.startswith("all masks")]
    assert list(folder.labels) == ["foreground"]
    assert [case.name for case in folder.cases if case.label] == [f"p{n}" for n in NUMBERS]


def below_patients(root, inner):
    for number in NUMBERS:
        for view in "ab":
            write(root / ("wrist", "elbow", "hand")[number % 3] / f"patient{number}/{inner[number % 2]}/{view}.png")
    return root


def test_folders_above_and_below_the_patients_may_both_be_the_classes(tmp_path):
    names = ["study1_negative", "study1_positive"]
    with pytest.raises(RefusedError) as refused:
        find_any(below_patients(tmp_path, names))
    assert json.dumps(names) in explain(refused.value)
    cases = find_classified(tmp_path, {"finding": names}).cases
    assert {(case.patient, case.classes["finding"]) for case in cases} == {
        (f"patient{n}", names[n % 2]) for n in NUMBERS
    }


@pytest.mark.parametrize(
    "inner",
    [
        ("left", "right"),
        ("study1", "study2"),
        ("T1", "FLAIR"),
        ("ses-1", "ses-2"),
        ("left eye", "right eye"),
        ("2020-01-11", "2020-01-12"),
    ],
)
def test_views_and_visits_below_the_patients_are_no_classes(tmp_path, inner):
    cases = find_any(below_patients(tmp_path, inner)).cases
    assert {case.classes["class"] for case in cases} == {"wrist", "elbow", "hand"}


@pytest.mark.parametrize("stem", ["sub-s{n}/anat/sub-s{n}_{visit}", "sub-{n}_{visit}", "patient{n}/{visit}"])
@pytest.mark.parametrize("has_masks", [True, False])
def test_a_folder_of_several_subjects_is_no_patient(tmp_path, stem, has_masks):
    for number in NUMBERS:
        for visit in ("ses-1", "ses-2"):
            path = f"R00{number % 4}/" + stem.format(n=number, visit=visit)
            if has_masks:
                lay_out(tmp_path, f"{path}_photo.png", f"{path}_mask.png", [number])
            else:
                write(tmp_path / ("ill", "well")[number % 2] / f"{path}.png")
    found = survey(tmp_path, Selection(targets=None if has_masks else {"class": ()}))
    assert found.patients == 12
    assert not any("Patient" in each.code for each in found.notices)


@pytest.mark.parametrize("name", ["CNV-70{p}-{n}", "study1_{p}_{n}", "{p}_eye{n}"])
def test_the_offered_pattern_of_patients_fits_the_names(tmp_path, name):
    lay_out(tmp_path, f"images/{name}.png", f"masks/{name}.png")
    notice = warnings_of(tmp_path)["SamePatientSuspected"]
    assert notice.remedy.endswith(":")
    assert "fedward data check" in notice.finding.remedy
    declare(tmp_path, **json.loads("{" + notice.hint + "}"))
    assert (survey(tmp_path).patients, warnings_of(tmp_path)) == (6, {})


@pytest.mark.parametrize("find", [find_any, find_cases])
@pytest.mark.parametrize(("key", "value"), [("patientPattern", "^(P)"), ("patientFolder", 5)])
def test_a_fault_of_the_description_is_named_beside_folders_of_classes(tmp_path, find, key, value):
    declare(lay_out(tmp_path, "ill/a{n}.png|well/b{n}.png", ""), **{key: value})
    with pytest.raises(RefusedError, match=f'"{key}"'):
        find(tmp_path, "auto")
