"""What a dataset declares, its patients and its split."""

import json
import shutil
import subprocess
import sys

import pytest
from tests.loading import load
from tests.unit.imaging.datasets.found import find_cases
from tests.unit.imaging.datasets.sites import NAMES, boxes, declare, entries, nnunet, noise, save, split_of, warnings_of

from fedward_imaging.datasets import Case
from fedward_imaging.datasets.splits.patients import case_patients
from fedward_imaging.datasets.splits.visits import suspected_visits
from fedward_imaging.datasets.views import inspect
from fedward_imaging.datasets.writing import group_cases
from fedward_imaging.survey import survey
from fedward_protocol.datasets.channels import is_ct
from fedward_protocol.plan import Data
from fedward_protocol.reasons import RefusedError


def patients_of(names, pattern):
    return group_cases([Case(name, {}, None) for name in names], pattern)


@pytest.mark.parametrize(
    "fields",
    [
        {"training": entries(NAMES[:4]), "validation": entries(NAMES[4:])},
        {"validation": entries(NAMES[4:])},
        {"training": entries(NAMES[:4], fold=0) + entries(NAMES[4:], fold=1), "validationFold": 1},
        {"validationFold": 0},
    ],
)
def test_declared_validation_cases_are_held_out(fields, tmp_path):
    (tmp_path / "splits_final.json").write_text(json.dumps([{"train": NAMES[:4], "val": NAMES[4:]}]))
    split = split_of(nnunet(tmp_path, **fields))
    assert (split.training, split.validation) == (list(NAMES[:4]), list(NAMES[4:]))


def test_a_job_without_validation_still_holds_out_the_declared_cases(tmp_path):
    root = nnunet(tmp_path, validation=entries(NAMES[4:5]), test=entries(NAMES[5:]))
    split = split_of(root, validation_fraction=0)
    assert (split.training, split.validation) == (list(NAMES[:4]), list(NAMES[4:5]))


@pytest.mark.parametrize(("patients", "fraction"), [(2, 0.3), (3, 0.7), (6, 0.2), (6, 0.79)])
def test_a_job_without_validation_tests_the_same_patients_and_trains_on_all_others(patients, fraction, tmp_path):
    root = nnunet(tmp_path, NAMES[:patients])
    usual, split = (split_of(root, test_fraction=fraction, **each) for each in ({}, {"validation_fraction": 0}))
    assert (split.training, split.test) == (sorted(usual.training + usual.validation), usual.test)
    assert split.notices == usual.notices


def test_a_patient_of_the_test_list_is_not_trained_on(tmp_path):
    names = ["P1_a", "P2_a", "P3_a", "P1_b"]
    split = split_of(nnunet(tmp_path, names, test=entries(["P1_b"]), patientPattern=r"(P\d)"))
    assert sorted(split.training + split.validation) == ["P2_a", "P3_a"]


@pytest.mark.parametrize(
    ("fields", "detail"),
    [
        ({"training": entries(NAMES), "validation": entries(NAMES[:1])}, "also for validation"),
        ({"training": entries(NAMES), "test": [".\\imagesTr\\case0.nii"]}, "also for validation or test"),
        ({"validation": entries(NAMES[:1]), "patientPattern": "case"}, "none left to train on"),
        ({"training": [{"label": "case0"}]}, "each case"),
        ({"file_ending": ".png"}, "contains 6 .nii.gz"),
        ({"file_ending": ".npy"}, "cannot be read"),
        ({"labels": {"liver": 1.5}}, "whole numbers"),
        ({"labels": {"liver": 70000}}, "whole numbers"),
        ({"labels": {"background": 1, "liver": 1}}, "background"),
        ({"labels": {"liver": 1, "Ignore": 1}}, "its own"),
        ({"regions_class_order": [1]}, "2 values"),
        ({"undrawn": ["spleen"]}, "not a label"),
        ({"patient_pattern": "(.)"}, 'spell it "patientPattern"'),
        ({"patientPattern": "("}, "regular expression"),
        ({"patients": {"P1": ["case0"]}}, "one patient for each"),
        ({"patients": {"P1": "case0"}}, "fit no case"),
        ({"validationFold": 0}, "no folds"),
    ],
)
def test_what_cannot_be_followed_is_refused(fields, detail, tmp_path):
    with pytest.raises(RefusedError, match=detail) as refused:
        split_of(nnunet(tmp_path, **fields))
    assert "case0" not in str(refused.value)


@pytest.mark.parametrize("name", ["dataset.json", "split.json"])
@pytest.mark.parametrize(
    ("text", "detail"),
    [
        ('{\n"Smith": 1,}', "invalid JSON at line 2, column 1[12]"),
        ('{"Smith": 1,\n"Smith": 2}', "repeats a key.*line 1, 2"),
        ("[" * 33 + "]" * 33, "32 levels"),
    ],
)
def test_invalid_json_is_located_but_not_quoted(name, text, detail, tmp_path):
    (nnunet(tmp_path) / name).write_text(text, "utf-8-sig")
    with pytest.raises(RefusedError, match=f"{name} .*{detail}") as refused:
        split_of(tmp_path)
    assert "Smith" not in str(refused.value)


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"numTraining": 6, "file_ending": ".nii"}, {}),
        ({"numTraining": 7}, {"CaseCountDiffers": 1}),
        ({"training": entries(NAMES[:5])}, {"FilesUnused": 2}),
        ({"training": entries(NAMES, fold=0)}, {"SplitNotApplied": 1}),
        ({"patients": {"case0.nii.gz": 1}, "oneCasePerPatient": True}, {}),
        ({"patients": 6}, {}),
        ({"patientPattern": "case"}, {"NoValidationCases": 1}),
    ],
)
def test_what_is_doubtful_gets_a_warning(fields, expected, tmp_path):
    assert warnings_of(nnunet(tmp_path, **fields)) == expected


def test_regions_are_painted_in_the_declared_order_or_the_largest_first(tmp_path):
    nnunet(tmp_path, labels={"tumour": 1, "whole": [1, 2], "ignore": 3})
    assert list(find_cases(tmp_path).label_values.items()) == [("whole", 2), ("tumour", 1)]
    declare(tmp_path, regions_class_order=[5, 4])
    assert list(find_cases(tmp_path).label_values.items()) == [("tumour", 5), ("whole", 4)]


def copy_case(root, name, copy):
    for form in ("imagesTr/{}_0000.nii.gz", "labelsTr/{}.nii.gz"):
        shutil.copy(root / form.format(name), root / form.format(copy))


@pytest.mark.parametrize(
    "repeat",
    [
        lambda root: declare(root, training=entries([*NAMES, "case1"])),
        lambda root: save(root / "imagesTr/case1_0000.nii", noise("case1")),
        lambda root: copy_case(root, "case1", "Copy of case1"),
    ],
)
def test_a_repeated_case_counts_once_and_moves_nobody(repeat, tmp_path):
    before = split_of(nnunet(tmp_path))
    repeat(tmp_path)
    assert split_of(tmp_path) == before
    assert warnings_of(tmp_path) == {"CasesRepeated": 1}
    assert inspect(tmp_path).complete == 6


@pytest.mark.parametrize(("labels", "held_out"), [(boxes(1, 2), "case0"), (boxes(1), "renamed")])
def test_a_held_out_image_is_not_trained_on_under_another_name(labels, held_out, tmp_path):
    copy_case(nnunet(tmp_path, validation=entries(["renamed"])), "case0", "renamed")
    save(tmp_path / "labelsTr/renamed.nii.gz", labels)
    split = split_of(tmp_path)
    assert (split.training, split.validation) == (list(NAMES[1:]), [held_out])


@pytest.mark.parametrize("side", ["training", "validation"])
def test_damage_empties_neither_side(side, tmp_path):
    for name in getattr(split_of(nnunet(tmp_path), validation_fraction=0.5), side):
        (tmp_path / f"labelsTr/{name}.nii.gz").write_bytes(b"")
    assert len(getattr(split_of(tmp_path, validation_fraction=0.5), side)) == 1


def test_the_split_is_the_released_one(tmp_path):
    assert split_of(nnunet(tmp_path), validation_fraction=0.5).validation == ["case1", "case2", "case3"]


def test_the_first_group_is_the_patient():
    assert patients_of(["P1_a", "P1_b", "Q2"], r"^(P\d+)_(\w+)|^Q(\d)") == ["P1", "P1", "2"]


def test_the_data_set_and_the_job_both_keep_cases_together(tmp_path):
    folder = find_cases(nnunet(tmp_path, ["a1", "a2", "b1", "c1"], patients={"a2": "X", "b1": "X", "a1": "Y"}))
    assert case_patients(folder, Data(dataset="site", patient_pattern="^(.)")) == ["X", "X", "X", "c"]


@pytest.mark.parametrize("form", ["P{}_TP{}", "P{}V{}", "study3_{}_2020-0{}-01_ct"])
def test_visits_are_suspected(form, tmp_path):
    names = [form.format(patient, visit) for patient in range(3) for visit in range(5)]
    assert warnings_of(nnunet(tmp_path, names)) == {"SamePatientSuspected": 15}


def test_suspected_visits_get_a_line_to_paste(tmp_path):
    names = ["ALWI_003", "ALWI_007", "DAPA_002", "DAPA_007"]
    notices = survey(nnunet(tmp_path, names)).notices
    (notice,) = (each for each in notices if each.code == "SamePatientSuspected")
    pattern = json.loads("{" + notice.hint + "}")["patientPattern"]
    assert patients_of(names, pattern) == ["ALWI", "ALWI", "DAPA", "DAPA"]


@pytest.mark.parametrize("form", ["case{}_0000", "case_000{}"])
def test_label_maps_named_like_their_images_are_found(form, tmp_path):
    for name in map(form.format, range(3)):
        save(tmp_path / f"imagesTr/{name}.nii.gz", noise(name))
        save(tmp_path / f"labelsTr/{name}.nii.gz", boxes(1))
    assert inspect(nnunet(tmp_path, [])).complete == 3


def test_channels_of_one_name_are_told_apart(tmp_path):
    save(tmp_path / "imagesTr/a_0001.nii.gz", noise("pet"))
    [case] = find_cases(nnunet(tmp_path, ["a"], channel_names={0: "CT", 1: "CT"})).cases
    assert {name: each.path.name for name, each in case.images.items()} == {
        "ct": "a_0000.nii.gz",
        "ct_1": "a_0001.nii.gz",
    }


@pytest.mark.parametrize("spelling", ["CT.", "ＣＴ"])
def test_an_odd_spelling_is_the_same_channel(spelling, tmp_path):
    assert find_cases(nnunet(tmp_path, channel_names={0: spelling})).channels == ("ct",)
    assert load(tmp_path, Data(dataset="site", modalities=[spelling]), 0, lambda _: lambda case, _: case).skipped == 0


def test_ct_is_recognised_by_its_names():
    assert all(map(is_ct, ["CT", " ct ", "CTA", "NCCT", "ct_1", "CT (venous)", "C.T.", "ＣＴ", "Computed Tomography"]))
    assert not any(map(is_ct, ["OCT", "SPECT", "CBCT", "PET-CT", "duct", "T1c", "cT1", "CTV", ""]))


@pytest.mark.parametrize(("module", "library"), [("datasets", "numpy"), ("datasets.opening", "SimpleITK")])
def test_libraries_are_imported_only_where_needed(module, library):
    code = f"import sys, fedward_imaging.{module}; sys.exit({library!r} in sys.modules)"
    subprocess.run([sys.executable, "-c", code], check=True)


NUMBERED = ["DU5849", "DU5851", "DU6399", "DU7008", "DU7013", "DU8162"]


@pytest.mark.parametrize(
    ("names", "suspects"),
    [
        ([*NUMBERED, "DUA5TR", "DUA5TS", "DUA61A", "DUA61B"], []),
        (["FGA4MT", "FGA4MU", "FGA60K", "FG5962"], []),
        (["TCGA_CS_4941", "TCGA_CS_4942", "TCGA_DU_A5TR", "TCGA_DU_A5TS", "TCGA_DU_5849"], []),
        ([*NUMBERED, "DUA5TR_1", "DUA5TR_2", "DUA5TS_1"], ["DUA5TR_1", "DUA5TR_2"]),
        (["Brats18_TCIA01_201_1", "Brats18_TCIA01_378_1", "Brats18_2013_10_1", "Brats18_CBICA_AAB_1"], []),
        (["P01_V1_1", "P01_V2_1", "P02_V1_1"], ["P01_V1_1", "P01_V2_1"]),
        (["TCGA-21-5784-01Z", "TCGA-21-5786-01Z", "TCGA-38-6178-01Z"], []),
        (["TCGA-21-5784-01Z", "TCGA-21-5784-02Z", "TCGA-21-5786-01Z"], ["TCGA-21-5784-01Z", "TCGA-21-5784-02Z"]),
        (["P01a", "P01b", "P02", "P03"], ["P01a", "P01b"]),
        (["P01ED", "P01ES", "P02ED", "P02ES"], ["P01ED", "P01ES", "P02ED", "P02ES"]),
        (["smith_2019", "smith_2021", "jones_2020"], ["smith_2019", "smith_2021"]),
    ],
)
def test_visits_are_told_from_similar_codes(names, suspects):
    assert set().union(*suspected_visits(names)) == set(suspects)


def test_a_patient_counts_once_in_any_letter_case_and_other_spellings_get_a_warning(tmp_path):
    spellings = ["ANNA", "Anna ", "007", "7", "P1-11", "P11-1"]
    folder = find_cases(nnunet(tmp_path, patients=dict(zip(NAMES, spellings, strict=True))))
    assert case_patients(folder, Data(dataset="site")) == ["ANNA", "ANNA", "007", "7", "P1-11", "P11-1"]
    assert warnings_of(tmp_path) == {"SamePatientSuspected": 2}
    assert patients_of(["p1_a", "P1_b", "P2_a"], r"(?i)^(p\d)") == ["P1", "P1", "P2"]


def masks(root):
    for name in NAMES:
        save(root / f"{name}/ct.nii.gz", noise(name))
        save(root / f"{name}/masks/liver.nii.gz", boxes(1))
    return root


def brats(root):
    for name in NAMES:
        for channel in ("t1c", "t1n", "t2w", "t2f"):
            save(root / f"{name}/{name}-{channel}.nii.gz", noise(name + channel))
        save(root / f"{name}/{name}-seg.nii.gz", boxes(1, 2, 3))
    return root


def write_table(root, names=NAMES):
    sides = ("train", "train", "train", "val", "val", "test")
    rows = (f"{name};{side}" for name, side in zip(names, sides, strict=True))
    (root / "meta.csv").write_text("\n".join(["image_id;split", *rows]))


@pytest.mark.parametrize("layout", [nnunet, masks, brats])
def test_a_table_fixes_the_split_in_every_layout(layout, tmp_path):
    write_table(layout(tmp_path))
    split = split_of(tmp_path)
    assert (split.training, split.validation) == (list(NAMES[:3]), list(NAMES[3:5]))


def test_a_table_that_is_not_followed_stops_or_warns_and_one_without_a_split_is_ignored(tmp_path):
    write_table(nnunet(tmp_path), [f"other{number}" for number in range(6)])
    with pytest.raises(RefusedError, match="names no case"):
        split_of(tmp_path)
    write_table(nnunet(tmp_path, validation=entries(NAMES[:1])))
    assert (split_of(tmp_path).validation, warnings_of(tmp_path)) == (["case0"], {"SplitNotApplied": 1})
    (tmp_path / "meta.csv").write_text("image_id;protocol\ncase0;split bolus")
    assert split_of(tmp_path).validation == ["case0"]


@pytest.mark.parametrize(("layout", "image"), [(masks, "./case4/ct.nii.gz"), (brats, "case4/case4-t1c.nii.gz")])
def test_the_lists_of_dataset_json_fix_the_split_in_every_layout(layout, image, tmp_path):
    declare(layout(tmp_path), val=["case3", {"image": image}], test=["case5"])
    split = split_of(tmp_path)
    assert (split.training, split.validation) == (list(NAMES[:3]), list(NAMES[3:5]))
    assert "FieldsNotApplied" not in warnings_of(tmp_path)


@pytest.mark.parametrize("key", ["training", "val", "test"])
def test_absent_cases_are_counted_and_a_list_of_only_such_gets_a_warning(key, tmp_path):
    declare(masks(tmp_path), **{key: ["case3", "absent"]})
    assert find_cases(tmp_path).sources["split"] == "dataset.json (listed, but not in the folder: 1)"
    declare(tmp_path, **{key: ["absent"]})
    assert [each.code for each in find_cases(tmp_path).notices] == ["SplitNotApplied"]


@pytest.mark.parametrize(
    ("fields", "own", "others"),
    [
        ({"training": ["old/copy/case3.nii.gz"]}, "undecided", "unused"),
        ({"dataset": {"case3": {"images": ["old/copy/case3.nii.gz"]}}}, "undecided", "unused"),
        ({"test": ["old/copy/case3.nii.gz"]}, "test", "undecided"),
    ],
)
def test_a_list_may_name_the_converted_copy_of_a_case(fields, own, others, tmp_path):
    save(tmp_path / "old/copy/case3.nii.gz", noise("case3"))
    declare(masks(tmp_path), **fields)
    assert [case.split for case in find_cases(tmp_path).cases] == [own if name == "case3" else others for name in NAMES]


@pytest.mark.parametrize("layout", [masks, brats])
@pytest.mark.parametrize(
    ("fields", "detail"),
    [
        ({"training": 4}, "as a list"),
        ({"val": "case3"}, "as a list"),
        ({"test": {"image": "case3"}}, "as a list"),
    ],
)
def test_a_split_that_names_no_cases_is_refused_until_it_does(layout, fields, detail, tmp_path):
    save(tmp_path / "old/copy/case3.nii.gz", noise("case3"))
    declare(layout(tmp_path), **fields)
    with pytest.raises(RefusedError, match=detail):
        find_cases(tmp_path)
    declare(tmp_path, **dict.fromkeys(fields) | {"val": ["case3"]})
    assert [case.name for case in find_cases(tmp_path).cases if case.split == "validation"] == ["case3"]


def test_the_patient_of_a_test_scan_without_labels_is_not_trained_on(tmp_path):
    save(tmp_path / "later/scans/case5_again.nii.gz", noise("later"))
    declare(masks(tmp_path), test=["later/scans/case5_again.nii.gz"], patientPattern=r"(case\d)")
    split = split_of(tmp_path)
    assert sorted(split.training + split.validation) == list(NAMES[:5])
    assert "FieldsNotApplied" not in warnings_of(tmp_path)


def test_a_test_list_may_name_scans_without_labels(tmp_path):
    save(tmp_path / "later/scan.nii.gz", noise("later"))
    declare(masks(tmp_path), test=["case5", "later/scan.nii.gz"])
    split = split_of(tmp_path)
    assert sorted(split.training + split.validation) == list(NAMES[:5])


@pytest.mark.parametrize(("other", "warnings"), [("123-45-678", {"SamePatientSuspected": 2}), ("123-45-679", {})])
def test_a_long_number_with_and_without_separators_gets_a_warning(other, warnings, tmp_path):
    patients = dict(zip(NAMES, ["12345678", other, "P1-11", "P11-1", "P111", "P2"], strict=True))
    assert warnings_of(nnunet(tmp_path, patients=patients)) == warnings
