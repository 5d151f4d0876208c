"""A row describes all scans of its patient or study, unless another column selects among them."""

import json

import pytest
from tests.unit.imaging.datasets.classified_sites import pictures, table
from tests.unit.imaging.datasets.found import find_classified
from tests.unit.imaging.datasets.sites import declare

from fedward_cli.data.split import split_dataset
from fedward_imaging.datasets import explain
from fedward_protocol.reasons import RefusedError

PATIENTS = ("P01", "P02", "P03")
EYES = ("{}_left", "{}_right")
VIEWS = ("{}_L_CC", "{}_L_MLO", "{}_R_CC", "{}_R_MLO")
NUMBERED = ("{}_1", "{}_2")
DATED = ("{}/2020-02-01/a", "{}/2021-03-04/a")


def study(root, files, header, *rows, patients=PATIENTS):
    """Give each patient the same `files` and the same `rows`."""
    pictures(root, [f"{file.format(patient)}.png" for patient in patients for file in files])
    lines = [f"{patient},{row.format(patient)}" for patient in patients for row in rows]
    return table(root, "\n".join([f"patient,{header},dx", *lines]))


def read(root, files, patients=PATIENTS, target="dx"):
    """Return the classes of the `files`, which must be the same for every patient. A hyphen stands for none."""
    cases = find_classified(root, {target: ()}).cases
    found = {case.files[0].relative_to(root).as_posix(): case.classes.get(target, "-") for case in cases}
    [classes] = {"".join(found[f"{file.format(patient)}.png"] for file in files) for patient in patients}
    return classes


def warnings(root, target="dx"):
    return [(each.code, each.hint) for each in find_classified(root, {target: ()}).notices]


def refusal(root):
    with pytest.raises(RefusedError) as refused:
        find_classified(root, {"dx": ()})
    return refused.value


SELECTING = {
    "one eye": (EYES, "eye", ["left,a"], "a-"),
    "each eye": (EYES, "eye", ["Left eye,a", "R,b"], "ab"),
    "Latin": (("{}_OS", "{}_OD"), "eye", ["OD,a"], "-a"),
    "Latin cells": (EYES, "laterality", ["O.S.,a", "od,b"], "ab"),
    "German": (("{}-L", "{}-R"), "Seite", ["rechts,a"], "-a"),
    "German files": (("{}_links", "{}_rechts"), "Auge", ["li.,a"], "a-"),
    "inner folder": (("{}/left/x", "{}/right/x"), "side", ["L,a"], "a-"),
    "outer folder": (("OS/{}", "OD/{}"), "side", ["left,a", "right,b"], "ab"),
    "Spanish": (("{}_OI", "{}_OD"), "ojo", ["OD,a"], "-a"),
    "Portuguese": (("{}_E", "{}_D"), "olho", ["D,a"], "-a"),
    "the folder of the affected side": (("left/{}_OS", "left/{}_OD"), "eye", ["OS,a"], "a-"),
    "capitals": (("{}_LeftEye", "{}_RightEye"), "side", ["R,a"], "-a"),
    "no side": ((*EYES, "{}_overview"), "eye", ["left,a"], "a--"),
    "two sides": (EYES, "eye,dominant_eye", ["left,right,a"], "a-"),
    "side": (VIEWS, "LeftRight", ["R,a"], "--aa"),
    "view": (VIEWS, "view", ["MLO,a"], "-a-a"),
    "side and view": (VIEWS, "left or right breast,image view", ["LEFT,CC,a", "RIGHT,MLO,b"], "a--b"),
    "in one cell": (("{}_LCC", "{}_LMLO", "{}_RCC", "{}_RMLO"), "view", ["L-MLO,a", "RCC,b"], "-ab-"),
    "frontal": (("{}_PA", "{}_lat"), "projection", ["frontal,a"], "a-"),
    "other views": (("{}_macula", "{}_disc"), "view", ["Disc,a"], "-a"),
    "named visits": (("{}_followup", "{}_follow_up_2"), "visit", ["follow-up,a", "Follow up 2,b"], "ab"),
    "one visit": (("{}/baseline/x", "{}/later/x"), "timepoint", ["baseline,a"], "a-"),
    "REDCap": (("{}_baseline", "{}_month_6"), "redcap_event_name", ["month_6_arm_1,a"], "-a"),
    "numbered visit": (("{}_v1_2", "{}_v2_1"), "visit", ["2,a"], "-a"),
    "lettered visit": (NUMBERED, "visit", ["V1,a", "V2,b"], "ab"),
    "visit and side": (("{}_1_L", "{}_1_R", "{}_2_L", "{}_2_R"), "visit,eye", ["1,L,a", "2.0,R,b"], "a--b"),
    "date": (DATED, "date", ["04.03.2021,a"], "-a"),
    "days since 1900": (DATED, "date", ["43862,a"], "a-"),
    "month first": (DATED, "study_date", ["2/1/2020,a", "3/4/2021,b"], "ab"),
    "day first": (DATED, "exam date", ["01/02/20,a", "04/03/21,b"], "ab"),
    "month's name": (("{}_20200201", "{}_20210304"), "Datum", ["1-Feb-2020,a", "2021-03-04 10:15,b"], "ab"),
    "image": (NUMBERED, "image", ["1,a", "2,b"], "ab"),
    "file": (("{}/1", "{}/2"), "file", ["2.png,a"], "-a"),
    "slices": (("{}_s009", "{}_s010", "{}_s011"), "slice", ["9-10,a", "11,b"], "aab"),
    "a dash": (("{}_s9", "{}_s10", "{}_s11"), "slice", ["9\N{EN DASH}10,a", "11,b"], "aab"),
    "a range in words": (("{}_v1", "{}_v2", "{}_v3", "{}_v4"), "visit", ["1 to 3,a"], "aaa-"),
}


@pytest.mark.parametrize("name", SELECTING)
def test_a_row_labels_only_the_scans_that_a_column_selects(tmp_path, name):
    files, header, rows, expected = SELECTING[name]
    study(tmp_path, files, header, *rows)
    folder = find_classified(tmp_path, {"dx": ()})
    assert read(tmp_path, files) == expected
    assert f'"{header.split(",")[0]}"' in folder.sources["classes"]
    assert [each.count for each in folder.notices] == [len(PATIENTS) * expected.count("-")] * ("-" in expected)
    assert {case.patient for case in folder.cases} == set(PATIENTS)


UNSELECTING = {
    "age": (EYES, "age", ["51,a"]),
    "a measurement with an exponent": (EYES, "platelets", ["2.5E+05,a"]),
    "a large measurement": (EYES, "erythrocytes", ["4.5E+06,a"]),
    "handedness": (EYES, "handedness", ["left,a"]),
    "dominant eye": (EYES, "dominant_eye", ["right,a"]),
    "a code": (EYES, "risk", ["H,a"]),
    "a vertebra": (EYES, "level", ["L4,a"]),
    "a grade": (NUMBERED, "grade", ["2,a"]),
    "a group": (("{}_a", "{}_b"), "group", ["B,a"]),
    "a count": (("{}_image1", "{}_image2"), "image_count", ["2,a"]),
    "a birthday": (DATED, "born", ["1960-02-01,a"]),
    "one scan": (("{}",), "side", ["left,a"]),
    "rows that agree": (NUMBERED, "side", ["left,a", "right,a"]),
    **{word: (EYES, "eye", [f"{word},a"]) for word in ("both", "OU", "B", "bilateral", "beidseits", "L+R")},
}


@pytest.mark.parametrize("name", UNSELECTING)
def test_other_rows_label_all_scans_of_their_patient(tmp_path, name):
    files, header, rows = UNSELECTING[name]
    study(tmp_path, files, header, *rows)
    assert (read(tmp_path, files), warnings(tmp_path)) == ("a" * len(files), [])


@pytest.mark.parametrize(
    ("files", "header", "cell"),
    [
        (("{}_slice1", "{}_slice2"), "visit", "1"),
        (DATED, "date", "2019-12-24"),
        (("{}_slice1", "{}_slice2"), "first_slice", "2"),
    ],
)
def test_a_column_that_cannot_select_gets_a_warning_until_it_is_declared(tmp_path, files, header, cell):
    study(tmp_path, files, header, f"{cell},a")
    assert read(tmp_path, files) == "a" * len(files)
    assert warnings(tmp_path) == [("CellsUnclear", f'"selectingColumns": {{"{header}": false}}')]
    declare(tmp_path, selectingColumns={header: False})
    assert (read(tmp_path, files), warnings(tmp_path)) == ("a" * len(files), [])


@pytest.mark.parametrize(
    ("files", "header", "row", "target"),
    [
        (("{}_a", "{}_b"), "eye", "left,a", "dx"),
        (("{}_L1", "{}_L2"), "side", "R,a", "dx"),
        (EYES, "study_eye", "1,a", "dx"),
        (EYES, "is_right_eye", "0,a", "dx"),
        (NUMBERED, "Lokalisation", "OD,a", "dx"),
        (NUMBERED, "dx_left,dx_right", "a,b,c", "dx_left"),
    ],
)
def test_a_side_that_the_scans_do_not_show_stops_until_it_is_declared(tmp_path, files, header, row, target):
    study(tmp_path, files, header, row)
    column = header.split(",")[0]
    for targets in ({target: ()}, None):
        with pytest.raises(RefusedError) as refused:
            find_classified(tmp_path, targets)
        assert json.dumps({column: False}) in explain(refused.value)
    declare(tmp_path, selectingColumns={column: False})
    assert (read(tmp_path, files, target=target), warnings(tmp_path, target)) == ("aa", [])


@pytest.mark.parametrize(
    ("files", "header", "cell", "selected"),
    [
        (EYES, "tumour_side", "L", "a-"),
        (EYES, "location", "left upper quadrant", "a-"),
        (VIEWS, "position", "MLO", "-a-a"),
        (DATED, "surgery_date", "2020-02-01", "a-"),
        (("{}_arterial", "{}_venous"), "contrast", "venous", "-a"),
        (("{}_pre", "{}_post"), "menopause", "pre", "a-"),
        (("{}_lesion1", "{}_lesion2"), "lesion_no", "2", "-a"),
        (NUMBERED, "visit", "1", "a-"),
        (("{}/1", "{}/2", "{}/3"), "series_number", "2", "-a-"),
        (("{}/slice_1", "{}/slice_2"), "slice_num", "2", "-a"),
    ],
)
def test_a_column_that_may_fit_by_chance_stops_until_it_is_declared(tmp_path, files, header, cell, selected):
    refused = refusal(study(tmp_path, files, header, f"{cell},a"))
    assert header not in refused.detail
    for selects, expected in [(True, selected), (False, "a" * len(files))]:
        assert json.dumps({header: selects}) in explain(refused)
        declare(tmp_path, selectingColumns={header: selects})
        assert read(tmp_path, files) == expected


def test_a_column_that_only_repeats_the_selection_needs_no_declaration(tmp_path):
    files = ("{}_v1_arterial", "{}_v2_venous")
    study(tmp_path, files, "visit,contrast", "1,arterial,a", "2,venous,b")
    assert read(tmp_path, files) == "ab"


def test_a_declared_target_whose_name_fits_no_path_stops(tmp_path):
    study(tmp_path, ("{}_v1", "{}_v2"), "age", "50,a")
    declare(tmp_path, selectingColumns={"dx": True})
    assert "is declared to select" in refusal(tmp_path).detail


@pytest.mark.parametrize(
    ("files", "header", "first", "cell"),
    [
        (EYES, "eye", "L", "all"),
        (("{}_CC", "{}_MLO"), "view", "CC", "both"),
        (("{}_v1", "{}_v2"), "visit", "1", "All"),
        (("{}_slice1", "{}_slice2"), "slice", "1", "all slices"),
    ],
)
def test_a_cell_may_select_all_scans(tmp_path, files, header, first, cell):
    study(tmp_path, files, header, patients=PATIENTS[:2])
    table(tmp_path, f"patient,{header},dx\nP01,{first},a\nP02,{cell},b\n")
    assert (read(tmp_path, files, ["P01"]), read(tmp_path, files, ["P02"])) == ("a-", "bb")
    assert [code for code, _ in warnings(tmp_path)] == ["ClassUnknown"]


def test_a_row_for_the_other_eye_does_not_label_the_only_one_scanned(tmp_path):
    pictures(tmp_path, ["P1_OD.png", "P2_OD.png"])
    table(tmp_path, "patient,eye,dx\nP1,OS,a\nP2,OD,b\n")
    assert [case.classes for case in find_classified(tmp_path, {"dx": ()}).cases] == [{}, {"dx": "b"}]


@pytest.mark.parametrize("file", ["{}/{}/1.png", "{}/{}.png", "{}_{}.png"])
def test_two_patients_may_be_scanned_on_one_day(tmp_path, file):
    days = [("P1", 1, "a"), ("P1", 2, "b"), ("P2", 2, "a"), ("P2", 3, "b"), ("P3", 4, "a"), ("P3", 5, "b")]
    rows = [(patient, f"2020020{day}", name) for patient, day, name in days]
    pictures(tmp_path, [file.format(*row) for row in rows])
    table(tmp_path, "\n".join(["patient,date,dx", *map(",".join, rows)]))
    found = {case.files[0]: case.classes["dx"] for case in find_classified(tmp_path, {"dx": ()}).cases}
    assert found == {tmp_path / file.format(*row): row[2] for row in rows}


def test_the_initials_of_patients_are_no_sides(tmp_path):
    pictures(tmp_path, [f"{name}.png" for name in ("P1_Li", "P2_Smith_R", "P3_Wu", "P4_Ng", "P5_Ott")])
    table(tmp_path, "patient,laterality,dx\nP1,right,a\nP2,left,b\nP3,left,a\nP4,left,a\nP5,left,a\n")
    assert "".join(case.classes["dx"] for case in find_classified(tmp_path, {"dx": ()}).cases) == "abaaa"


def test_the_folders_of_the_sides_do_not_replace_a_table_of_any_name(tmp_path):
    files = ("left/{}", "right/{}")
    study(tmp_path, files, "eye", "L,a", "R,b")
    (tmp_path / "labels.csv").rename(tmp_path / "clinic.csv")
    assert read(tmp_path, files) == "ab"


def test_blank_unknown_and_missing_sides_are_shown(tmp_path):
    pictures(tmp_path, [*(f"P{n}_{side}.png" for n in (1, 2, 3) for side in "LR"), "P4_R.png", "P5_a.png", "P5_b.png"])
    table(tmp_path, "patient,eye,dx\nP1,L,a\nP2,,b\nP3,unknown,a\nP4,L,a\nP5,L,a\n")
    folder = find_classified(tmp_path, {"dx": ()})
    assert {case.name for case in folder.cases if case.classes} == {"P1_L", "P2_L", "P2_R"}
    assert [each.cases for each in folder.notices] == [
        ("P1_R", "P3_L", "P3_R", "P4_R", "P5_a", "P5_b"),
        ("P3_L", "P3_R", "P4_R", "P5_a", "P5_b"),
        ("P2_L", "P2_R"),
    ]


@pytest.mark.parametrize("patients", [("R01", "L02", "R03"), ("1", "2", "3")])
@pytest.mark.parametrize(("files", "header", "cell"), [(("{}_L", "{}_R"), "eye", "R"), (("{}/1", "{}/2"), "image", 2)])
def test_a_patients_name_is_neither_a_side_nor_an_images_number(tmp_path, patients, files, header, cell):
    study(tmp_path, files, header, f"{cell},a", patients=patients)
    declare(tmp_path, patientFolder=files[0].count("/"))
    assert read(tmp_path, files, patients) == "-a"


def test_the_warnings_line_makes_a_row_label_all_scans_again(tmp_path):
    study(tmp_path, EYES, "eye", "left,a")
    [(_, line)] = warnings(tmp_path)
    declare(tmp_path, **json.loads(f"{{{line}}}"))
    assert (read(tmp_path, EYES), warnings(tmp_path)) == ("aa", [])


def test_a_side_selects_whichever_targets_are_read(tmp_path):
    study(tmp_path, EYES, "eye", "left,a")
    assert [case.classes for case in find_classified(tmp_path).cases[:2]] == [{"eye": "left", "dx": "a"}, {}]
    study(tmp_path, EYES, "stroke", "L,a", patients=PATIENTS)
    assert read(tmp_path, EYES, target="stroke") == "LL"


def test_a_target_of_one_side_labels_no_scan_of_the_other(tmp_path):
    study(tmp_path, EYES, "glaucoma_OD,glaucoma_OS", "a,b,c")
    assert (read(tmp_path, EYES, target="glaucoma_OD"), read(tmp_path, EYES, target="glaucoma_OS")) == ("-a", "b-")
    study(tmp_path, EYES, "glaucoma_left,left_ventricular_mass,status_OS", "a,b,c,d")
    targets = ("glaucoma_left", "left_ventricular_mass", "status_OS")
    assert [read(tmp_path, EYES, target=target) for target in targets] == ["a-", "bb", "cc"]


@pytest.mark.parametrize(
    ("files", "header", "expected"),
    [
        (("{}_v1", "{}_v2"), "dx_v1,dx_v2", "a-"),
        (("{}/visit1/x", "{}/visit2/x"), "V2 dx,V1 dx", "-a"),
        (("{}_baseline", "{}_followup"), "dx_follow_up,dx_baseline", "-a"),
        (("{}_6m", "{}_12m"), "dx_6m,dx_12m", "a-"),
        (("{}_lesion1", "{}_lesion2"), "lesion2_dx,lesion1_dx", "-a"),
        (VIEWS, "dx_left_MLO,dx_left_CC", "-a--"),
        (NUMBERED, "grade_reader1,grade_reader2", "aa"),
        (EYES, "dx_1,dx_2", "aa"),
        (EYES, "dx_v2,age", "aa"),
        (NUMBERED, "reader_1,reader_2", "aa"),
        (DATED, "survival_5y,age", "aa"),
        (VIEWS, "birads_R1,birads_R2", "aaaa"),
        (EYES, "PD-L1,age", "aa"),
        (NUMBERED, "type_2_diabetes,type_1_diabetes", "aa"),
        (("{}_tumour", "{}_node"), "tumour_grade,tumour_size", "aa"),
        (("{}_HE", "{}_HER2"), "HER2_status,age", "aa"),
        (("{}",), "dx_v1,dx_v2", "a"),
        (("{}",), "effusion_left,effusion_right", "a"),
    ],
)
def test_a_target_of_one_visit_or_view_labels_no_other_scan(tmp_path, files, header, expected):
    target = header.split(",")[0]
    study(tmp_path, files, header, "a,b,c")
    assert read(tmp_path, files, target=target) == expected
    assert [code for code, _ in warnings(tmp_path, target)] == ["ClassUnknown"] * ("-" in expected)


@pytest.mark.parametrize(
    ("files", "header", "expected"),
    [
        ((*EYES, "{}_overview"), "dx_left,dx_right", "a-a"),
        (NUMBERED, "dx_v1,dx_v2", "aa"),
        (DATED, "dx_baseline,dx_m12", "aa"),
        (("{}_v1_a", "{}_v1_b"), "dx_v2,dx_v1", "aa"),
        (NUMBERED, "dx_cc,dx_mlo", "aa"),
        (NUMBERED, "dx_1,dx_2", "aa"),
        (("{}_v1", "{}_v2"), "dx_v1,age", "aa"),
        (NUMBERED, "tumour_grade_1,tumour_grade_2", "aa"),
        (DATED, "dx_1,dx_2", "aa"),
        (("{}_baseline", "{}_followup"), "dx_v1,age", "aa"),
        (DATED, "dx_baseline,age", "aa"),
    ],
)
def test_a_target_that_cannot_select_gets_a_warning_until_it_is_declared(tmp_path, files, header, expected):
    target = header.split(",")[0]
    study(tmp_path, files, header, "a,b,c")
    assert read(tmp_path, files, target=target) == expected
    line = dict(warnings(tmp_path, target))["CellsUnclear"]
    declare(tmp_path, **json.loads(f"{{{line}}}"))
    assert read(tmp_path, files, target=target) == expected
    assert "CellsUnclear" not in dict(warnings(tmp_path, target))


@pytest.mark.parametrize(
    ("header", "row", "target"),
    [
        ("visit", "2,a", "dx"),
        ("dx_v2,dx_v1", "a,b,c", "dx_v2"),
        ("dx_2,dx_1", "a,b,c", "dx_2"),
        ("dx_v2", "a,b", "dx_v2"),
    ],
)
def test_running_numbers_are_visits_once_that_is_declared(tmp_path, header, row, target):
    study(tmp_path, NUMBERED, header, row)
    declare(tmp_path, selectingColumns={header.split(",")[0]: True})
    assert read(tmp_path, NUMBERED, target=target) == "-a"


@pytest.mark.parametrize(
    ("files", "header", "expected"),
    [
        (("{}_baseline", "{}_followup"), "dx_followup,age", "-a"),
        (("{}_6m", "{}_12m"), "dx_12m,age", "-a"),
        (("{}_v1", "{}_v2"), "V1 dx,age", "a-"),
        (("{}_lesion1", "{}_lesion2"), "lesion1_dx,age", "a-"),
        (("{}_v1", "{}_v2"), "second_opinion_1,second_opinion_2", "a-"),
        (("{}/2020-03-01/x", "{}/2022-05-01/x"), "dx_2020,age", "a-"),
        (("{}_2020", "{}_2022"), "dx_2020,age", "a-"),
        (("{}/2020/x", "{}/2022/x"), "2022_dx,age", "-a"),
        (("{}/2020-03-01/left", "{}/2020-03-01/right"), "who2016_OD,age", "-a"),
        (EYES, "dx_OD,age", "-a"),
        (VIEWS, "CC,MLO", "a-a-"),
        (("{}_before", "{}_after"), "dx_after,dx_before", "-a"),
        (("{}_L4", "{}_L5"), "L4_stenosis,L5_stenosis", "a-"),
        (("{}/L4-L5/x", "{}/L5-S1/x"), "stenosis_l5_s1,stenosis_l4_l5", "-a"),
        (("{}_upper", "{}_lower", "{}_whole"), "upper_lobe_dx,lower_lobe_dx", "a-a"),
    ],
)
def test_a_doubtful_heading_that_fits_some_scans_selects_once_it_is_declared(tmp_path, files, header, expected):
    target = header.split(",")[0]
    study(tmp_path, files, header, "a,b,c")
    assert read(tmp_path, files, target=target) == "a" * len(files)
    assert [code for code, _ in warnings(tmp_path, target)] == ["CellsUnclear"]
    declare(tmp_path, selectingColumns={target: True})
    assert read(tmp_path, files, target=target) == expected
    assert [code for code, _ in warnings(tmp_path, target)] == ["ClassUnknown"]


def test_a_year_in_a_heading_that_no_scan_has_needs_no_warning(tmp_path):
    files = ("{}/2018-03-01/x", "{}/2019-05-01/x")
    study(tmp_path, files, "who_2021,age", "a,b,c")
    assert read(tmp_path, files, target="who_2021") == "aa"
    assert warnings(tmp_path, "who_2021") == []


@pytest.mark.parametrize("twin", ["dx_right_2020", "dx_left_2022"])
def test_a_heading_with_a_side_and_a_year_selects_by_both(tmp_path, twin):
    files = ("{}/2020-03-01/left", "{}/2020-03-01/right", "{}/2022-05-01/left", "{}/2022-05-01/right")
    study(tmp_path, files, f"dx_left_2020,{twin}", "a,b,c")
    assert "CellsUnclear" in [code for code, _ in warnings(tmp_path, "dx_left_2020")]
    declare(tmp_path, selectingColumns={"dx_left_2020": True})
    assert read(tmp_path, files, target="dx_left_2020") == "a---"


def test_a_rounded_name_of_a_study_is_refused_under_any_heading(tmp_path):
    files = ("{}/123456789012/x", "{}/223456789012/x")
    assert "a spreadsheet has rounded" in refusal(study(tmp_path, files, "Auftrag", "1.23457E+11,a")).detail


def test_a_side_that_the_studys_name_repeats_needs_no_warning(tmp_path):
    pictures(tmp_path, [f"P1_{side}/{view}.png" for side in "LR" for view in ("CC", "MLO")])
    table(tmp_path, "case,side,dx\nP1_L,left,a\nP1_R,right,b\n")
    folder = find_classified(tmp_path, {"dx": ()})
    assert ([case.classes["dx"] for case in folder.cases], folder.notices) == (list("aabb"), ())


def test_the_eyes_of_a_study_stay_together(tmp_path):
    pictures(tmp_path, [f"{side}/{number}.png" for side in ("left", "right") for number in (1, 2)])
    table(tmp_path, "id,eye,dx\n1,L,a\n1,R,b\n2,L,b\n2,R,a\n")
    cases = find_classified(tmp_path, {"dx": ()}).cases
    assert [(case.patient, case.classes["dx"]) for case in cases] == [("1", "a"), ("2", "b"), ("1", "b"), ("2", "a")]


@pytest.mark.parametrize(("header", "cells"), [("eye", ("left", "right")), ("reader", "12"), ("Meier", "xy")])
def test_rows_that_differ_in_another_column_are_not_to_be_deleted(tmp_path, header, cells):
    refused = refusal(study(tmp_path, NUMBERED, header, f"{cells[0]},a", f"{cells[1]},b"))
    assert f'also differ in "{header}"' in explain(refused)
    assert "keep one" not in explain(refused) + refused.detail
    assert header not in refused.detail


def test_bare_numbers_select_once_they_are_declared(tmp_path):
    study(tmp_path, NUMBERED, "t", "1,a", "2,b")
    assert '"selectingColumns": {"t": true}' in explain(refusal(tmp_path))
    declare(tmp_path, selectingColumns={"T": True})
    assert read(tmp_path, NUMBERED) == "ab"
    declare(tmp_path, selectingColumns=["t"])
    assert '{"COLUMN": true}' in refusal(tmp_path).detail


def test_codes_for_sides_stop_until_they_are_declared(tmp_path):
    study(tmp_path, EYES, "side", "1,a")
    assert '"side" of labels.csv seems to give the side' in explain(refusal(tmp_path))
    declare(tmp_path, cellValues={"side": {"1": "right", "2": "left"}})
    assert read(tmp_path, EYES) == "-a"


@pytest.mark.parametrize(
    ("files", "header", "row"),
    [
        (("{}_20200102", "{}_20200201"), "date", "01/02/2020,a"),
        (("{}_1_2", "{}_2_1"), "image", "1,a"),
        (EYES, "side,eye", "left,right,a"),
    ],
)
def test_two_ways_to_select_stop(tmp_path, files, header, row):
    assert "fits them in two ways" in refusal(study(tmp_path, files, header, row)).detail


def test_a_divided_study_keeps_the_class_of_each_side(tmp_path):
    study(tmp_path / "all", EYES, "eye", "left,a", "right,b")
    split_dataset(tmp_path / "all", tmp_path / "sites", sites=1, targets=["dx"])
    assert read(tmp_path / "sites/north", EYES) == "ab"


@pytest.mark.parametrize(
    ("heading", "declared", "readers"),
    [("File Name", {}, 1), ("File Name", {}, 2), ("Bild", {}, 1), ("key", {"scanColumn": "key"}, 1)],
)
def test_a_row_with_the_start_of_one_file_name_labels_it_whatever_its_view(tmp_path, heading, declared, readers):
    """INbreast's table says MLO where its files say ML."""
    scans = [(30000000 + 26 * n, "LR"[n % 2], ("CC", "MLO")[n // 2 % 2], "ab"[n // 4]) for n in range(8)]
    pictures(tmp_path, [f"{number}_ab_MG_{side}_{view[:2]}_ANON.png" for number, side, view, _ in scans])
    rows = [",".join(map(str, (*scan, reader))) for scan in scans for reader in range(readers)]
    table(tmp_path, "\n".join([f"{heading},Laterality,View,dx,reader", *rows]))
    if declared:
        declare(tmp_path, **declared)
    assert [case.classes.get("dx") for case in find_classified(tmp_path, {"dx": ()}).cases] == list("aaaabbbb")


def test_rows_for_both_eyes_still_select_under_a_heading_for_images(tmp_path):
    pictures(tmp_path, ["P1_OS.png", "P2_OD.png"])
    table(tmp_path, "image,eye,dx\nP1,OS,a\nP1,OD,b\nP2,OS,a\nP2,OD,b\n")
    assert [case.classes for case in find_classified(tmp_path, {"dx": ()}).cases] == [{"dx": "a"}, {"dx": "b"}]


def slices(root, file, heading, sizes, cells):
    """Give each patient so many numbered files, and one row. Return the files that get a class."""
    pictures(
        root, [file.format(patient, n + 1) for patient, size in zip(PATIENTS, sizes, strict=True) for n in range(size)]
    )
    table(root, "\n".join([f"patient,{heading},dx", *map("{},{},a".format, PATIENTS, cells)]))
    return labelled_files(root)


def labelled_files(root):
    cases = find_classified(root, {"dx": ()}).cases
    return sorted(case.files[0].relative_to(root).as_posix() for case in cases if case.classes)


@pytest.mark.parametrize(
    ("file", "heading", "cells"),
    [
        ("{}/series{}.png", "series_number", (2, 2, 2)),
        ("{}/{}.png", "slice_num", (2, 3, 4)),
        ("{}/slice_{}.png", "slice_num", (2, 2, 2)),
    ],
)
def test_a_number_that_is_no_count_still_selects(tmp_path, file, heading, cells):
    assert slices(tmp_path, file, heading, (4, 4, 4), cells) == list(map(file.format, PATIENTS, cells))
