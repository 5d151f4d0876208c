"""Classes are read from a table or from folders, however people keep them."""

import csv
import json
import os
from pathlib import Path

import pytest
from bench.reading import load_examples
from tests.unit.imaging.datasets.classified_sites import pictures, table, volumes
from tests.unit.imaging.datasets.found import find_classified

from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.cohort import Changes, Cohort
from fedward_protocol.datasets.enrolment import VARIABLE, CohortFolder
from fedward_protocol.plan import Data
from fedward_protocol.reasons import RefusedError

GRADE = {"grade": ()}
CLEAN = "image,patient,grade\nimg/007.png,P1,1\nimg/008.png,P1,2\nimg/010.png,Müller,2\nimg/011.png,P3,\n"
EXPECTED = {"007": ("P1", "1"), "008": ("P1", "2"), "010": ("Müller", "2"), "011": ("P3", None)}


@pytest.fixture
def root(tmp_path):
    return pictures(tmp_path, [f"img/{name}.png" for name in EXPECTED])


def read(root, target="grade"):
    return {case.name: (case.patient, case.classes.get(target)) for case in find_classified(root, {target: ()}).cases}


def load(root, targets, channels=("image",), **data):
    section = Data(dataset="site", modalities=channels, **data)
    return load_examples(root, section, targets, 0, lambda _, scan: scan.image)


def everything(split):
    return {each.case.name: each for each in (*split.training, *split.validation, *split.test)}


SAVED = {
    "clean": CLEAN.encode(),
    "semicolons and a byte order mark": CLEAN.replace(",", ";").replace("\n", "\r\n").encode("utf-8-sig"),
    "Windows": CLEAN.encode("cp1252"),
    "Unicode text": CLEAN.replace(",", "\t").encode("utf-16"),
    "title": f"sep=,\nGrade,,\nExported, by somebody\n,,\n{CLEAN},,\n".encode(),
    "letter case": CLEAN.replace("image,patient,grade", " File Name , Patient-ID ,GRADE").upper().encode(),
    "decimals": CLEAN.replace(",", ";").replace(";1\n", ";1,0\n").replace(";2\n", ";2.00\n").encode(),
    "lost zeros": CLEAN.replace("img/00", "").replace("img/0", "").replace(".png", ".0").encode(),
    "kept zeros": CLEAN.replace("img/", "'").replace(".png", "").encode(),
    "another computer": CLEAN.replace("img/", "C:\\study\\img\\").encode(),
    "another language": CLEAN.replace("image", "Bild").replace("img/", "").replace(".png", "").encode(),
    "missing value": CLEAN.replace("P3,", "P3,#N/A").encode(),
    "joined twice": (CLEAN + CLEAN).encode(),
}


@pytest.mark.parametrize("saved", SAVED)
def test_a_table_that_a_spreadsheet_saved_reads_like_a_clean_one(root, saved):
    (root / "labels.csv").write_bytes(SAVED[saved])
    found = {name: (patient.title(), grade) for name, (patient, grade) in read(root).items()}
    assert found == EXPECTED


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (CLEAN + "img/007.png,P1,2\n", 'different values for "grade" in the lines 2, 6'),
        (CLEAN + "img/007.png,Müller,1\n", "different values for the patient in the lines 2, 6"),
        (CLEAN.replace("Müller", "Müller, Erika"), "more cells in line 4"),
        (CLEAN.replace("Müller", '"Müller'), "opens a quote in line 4"),
        (CLEAN.replace("P3", "1.23457E+11"), "line 5 that a spreadsheet has rounded"),
        (CLEAN.replace("grade", "stage"), 'no column "grade" in line 1'),
        (CLEAN.replace("img/", "other/"), "names no scan of the folder"),
        ("Nr,Bild,grade\n7,8,1\n8,7,2\n", "several columns in line 1 that could name the scans"),
        ("id,patient,grade\n7,8,1\n8,7,2\n", "several columns in line 1 that could name the scans"),
        ("image,split,grade\n007,train,1\n008,Müller,2\n", "correct line 3"),
        ("image,grade\n007,\n", "no scan has a class"),
    ],
)
def test_a_doubtful_table_is_refused_with_line_and_cause_but_without_its_content(root, text, cause):
    table(root, text)
    with pytest.raises(RefusedError) as refused:
        read(root)
    assert cause in refused.value.detail
    assert "Müller" not in refused.value.detail


def test_a_running_number_does_not_stand_in_for_the_column_of_files(root):
    table(root, "id,Datei,grade\n7,008.png,1\n8,007.png,2\n10,absent.png,2\n")
    assert [read(root)[name][1] for name in ("007", "008", "010")] == ["2", "1", None]


def test_a_name_that_fits_two_files_needs_its_folder(tmp_path):
    table(pictures(tmp_path, ["a/x.png", "b/x.png"]), "image,grade\nx.png,1\n")
    with pytest.raises(RefusedError, match="line 2 that matches 2 scans"):
        read(tmp_path)
    table(tmp_path, "image,grade\na/x.png,1\nb/x.png,2\n")
    assert read(tmp_path) == {"a_x": (None, "1"), "b_x": (None, "2")}


def test_a_row_of_a_patient_labels_all_of_the_patients_scans(tmp_path):
    table(pictures(tmp_path, ["P1/a.png", "P1/b.png", "P2/c.png"]), "patient_id,grade\nP1,1\nP2,2\n")
    assert read(tmp_path) == {"a": ("P1", "1"), "b": ("P1", "1"), "c": ("P2", "2")}


@pytest.mark.parametrize(
    ("first", "second", "are_equal"),
    [
        ("High_Grade", " high-grade", True),
        ("1", "01,0", True),
        ("10", "1", False),
        ("1.5", "1,50", True),
        ("1.000000e+00", "1", True),
        ("WAHR", "True", True),
        ("-1", "1", False),
        ("HER2-", "HER2", False),
        ("HER2-", "HER2+", False),
    ],
)
def test_classes_are_matched_by_name(first, second, are_equal):
    assert (class_name(first) == class_name(second)) == are_equal


def test_several_targets_have_the_jobs_numbers_and_unknown_cells(tmp_path):
    pictures(tmp_path, [f"{name}.png" for name in "abcdef"])
    table(tmp_path, "image,Diagnosis,grade\na,Benign,3\nb,MALIGNANT,\nc,,1\nd,normal,2\ne,,\nlost,benign,1\n")
    split = load(tmp_path, {"diagnosis": ("malignant", "benign"), "grade": ("1", "2", "3")})
    classes = {name: each.classes for name, each in everything(split).items()}
    assert classes == {"a": (1, 2), "b": (0, None), "c": (None, 0), "d": (None, 1)}
    assert split.skipped == 1
    assert {each.code: each.cases for each in split.notices} == {"ClassNotInJob": ("d",), "ClassUnknown": ("e", "f")}
    with pytest.raises(RefusedError, match="names no scan of the folder in line 7"):
        load(tmp_path, {"grade": ("1", "2", "3")}, unreadable_cases="stop")
    with pytest.raises(RefusedError, match="no case has one of the job's classes"):
        load(tmp_path, {"diagnosis": ("0", "1")})


def test_the_table_fixes_the_split_and_keeps_patients_on_one_side(root):
    table(root, "image,patient,split,grade\n007,A,Train,1\n008,B,train,2\n010,C,val,2\n011,D,test,1\n")
    split = load(root, {"grade": ("1", "2")}, test_fraction=0.5)
    sides = [[each.patient for each in side] for side in (split.training, split.validation, split.test)]
    assert sides == [["A", "B"], ["C"], ["D"]]
    table(root, "image,patient,split,grade\n007,A,train,1\n008,B,train,2\n010,a,val,2\n")
    split = load(root, {"grade": ("1", "2")})
    assert [[each.patient for each in side] for side in (split.training, split.validation)] == [["B"], ["A"]]


def test_an_opt_out_may_use_the_name_of_the_table_or_of_the_description(root):
    table(root, CLEAN.replace("P3,", "P3,1"))
    (root / "dataset.json").write_text(json.dumps({"patients": {"010": "Z9"}}))
    (root / "opt-out.txt").write_text("p1\nZ9\n")
    assert everything(load(root, {"grade": ("1", "2")})).keys() == {"011"}


def test_a_changed_class_is_changed_data_and_another_spelling_is_not(root, tmp_path_factory, monkeypatch):
    folder = CohortFolder(tmp_path_factory.mktemp("cohort"))
    folder.data.write_bytes(bytes(root.resolve()))
    folder.key.write_bytes(b"k" * 32)
    monkeypatch.setenv(VARIABLE, str(folder.path))

    def changes(text):
        load(table(root, text), {"grade": ("1", "2")})
        return Cohort.parse(folder.found.read_bytes()).changes

    changes(CLEAN)
    folder.found.rename(folder.fixed)
    assert changes(CLEAN.replace(",2\n", ",2.0\n").replace(",", ";")) == Changes()
    assert changes(CLEAN.replace("P1,1", "P1,2")) == Changes(changed_labels=1)
    assert changes(CLEAN.replace("P1,1", "P1,")) == Changes(missing=1)


def test_folders_give_classes_sides_and_patients(tmp_path):
    names = ["train/Benign/P1/a.png", "train/Benign/P2/b.png", "train/malignant/P3/c.png", "val/benign/P4/d.png"]
    pictures(tmp_path / "archive", [*names, "train/Benign/P1/a_mask.png", "train/Benign/P1/a_mask_1.png"])
    cases = find_classified(tmp_path, {"diagnosis": ("benign", "malignant")}).cases
    assert [(case.name, case.classes["diagnosis"], case.patient, case.split) for case in cases] == [
        ("a", "benign", "P1", "training"),
        ("b", "benign", "P2", "training"),
        ("c", "malignant", "P3", "training"),
        ("d", "benign", "P4", "validation"),
    ]


def test_a_folder_of_images_is_no_class(tmp_path):
    pictures(tmp_path, ["images/a.png", "images/b.png"])
    with pytest.raises(RefusedError, match=r"has no labels\.csv"):
        find_classified(tmp_path, GRADE)


@pytest.mark.parametrize(
    ("pattern", "suffixes", "channels", "description"),
    [
        ("{}.nii.gz", [""], ("image",), None),
        ("{}_{}.nii.gz", ["0000", "0001"], ("image", "image_1"), None),
        ("{}/{}.nii.gz", ["t1", "flair"], ("t1n", "t2f"), None),
        ("imagesTr/{}_{}.nii.gz", ["0000", "0001"], ("adc", "t2w"), {"channel_names": {"0": "ADC", "1": "T2"}}),
    ],
)
def test_the_files_of_a_volume_are_its_channels(tmp_path, pattern, suffixes, channels, description):
    written = volumes(tmp_path, [pattern.format(case, suffix) for case in "AB" for suffix in suffixes])
    table(tmp_path, "case,grade\nA,1\nB,2\n")
    if description:
        (tmp_path / "dataset.json").write_text(json.dumps(description))
    assert find_classified(tmp_path, GRADE).channels == channels
    found = everything(load(tmp_path, {"grade": ("1", "2")}, channels))
    assert (found["B"].kept == written[len(suffixes) :]).all()
    assert (found["A"].classes, found["B"].classes) == ((0,), (1,))


def test_numbered_pictures_that_the_table_lists_are_no_channels(tmp_path):
    names = [f"{patient}_{number:04}.png" for patient in "AB" for number in range(2)]
    table(pictures(tmp_path, names), "image,grade\n" + "".join(f"{name},{name[5]}\n" for name in names))
    assert [grade for _, grade in read(tmp_path).values()] == ["0", "1", "0", "1"]


@pytest.mark.skipif("FEDWARD_TEST_DATA" not in os.environ, reason="needs FEDWARD_TEST_DATA")
@pytest.mark.parametrize(
    ("name", "target", "files"), [("breast-ultrasound/spain", "diagnosis", 1), ("brain-tumour/du", "laterality", 3)]
)
def test_real_data_sets_with_masks_are_read_as_they_are(name, target, files):
    root = Path(os.environ["FEDWARD_TEST_DATA"], name)
    with (root / "labels.csv").open() as file:
        rows = list(csv.DictReader(file))
    expected = {row.get("image") or f"imagesTr/{row['case']}_0000.nii.gz": row[target] or None for row in rows}
    cases = find_classified(root, {target: ()}).cases
    assert {str(case.files[0].relative_to(root)): case.classes.get(target) for case in cases} == expected
    assert {len(case.files) for case in cases} == {files}
