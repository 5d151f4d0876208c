"""Tables and folders are read by what they hold, and two readings stop with the line that decides."""

import json
from collections import Counter

import openpyxl
import pytest
from tests.unit.imaging.datasets.classified_sites import pictures, site, table, volumes
from tests.unit.imaging.datasets.found import find_any, find_classified
from tests.unit.imaging.datasets.sites import declare

from fedward_cli.data.split import split_dataset
from fedward_imaging.datasets import Selection, explain
from fedward_imaging.survey import survey
from fedward_protocol.reasons import RefusedError

NUMBERS = range(12)
GRADES = {f"e{n:02}": "ab"[n % 2] for n in NUMBERS}


def write(path, header, rows):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("".join(",".join(map(str, row)) + "\n" for row in [header.split(","), *rows]))


def classes(root, target="grade", wanted=()):
    return {case.name: case.classes[target] for case in find_classified(root, {target: wanted}).cases if case.classes}


def settings(root, target="grade"):
    return {
        each.code: each.hint
        for each in survey(root, Selection(targets={target: ()})).notices
        if each.code != "ClassTiny"
    }


def follow(root, line):
    declare(root, **json.loads(f"{{{line}}}"))


def explanation(root, target="grade"):
    with pytest.raises(RefusedError) as refused:
        find_classified(root, {target: ()})
    return explain(refused.value)


@pytest.fixture
def wards(tmp_path):
    return pictures(tmp_path, [f"{('east', 'west')[n // 6]}/e{n:02}.png" for n in NUMBERS])


def test_a_table_of_any_name_outranks_folders(wards):
    write(wards / "docs/Befunde 2024.csv", "Bild,grade", GRADES.items())
    write(wards / "scanners.csv", "ward,grade", [("x", 1), ("y", 2)])
    write(wards / "opt-out.csv", "Bild,grade", [("e00", "b"), ("e01", "a")])
    assert classes(wards) == GRADES


def test_a_faulty_table_does_not_hand_over_to_the_folders(wards):
    write(wards / "Meier.csv", "Bild,grade", [*GRADES.items(), ("e00", "b")])
    assert "Meier.csv gives one scan different values" in explanation(wards)
    assert '"classFolders": ["east", "west"]' in explanation(wards)
    with pytest.raises(RefusedError, match="the table of labels gives"):
        classes(wards)
    write(wards / "Meier.csv", "Bild,grade", [*GRADES.items(), ("e00", "b", "c")])
    assert "more cells in line 14" in explanation(wards)


@pytest.mark.parametrize("names", ["ab", "01"])
def test_a_table_that_repeats_the_folders_changes_nothing_but_its_patients_get_a_warning(tmp_path, names):
    pictures(tmp_path, [f"{grade}/{name}.png" for name, grade in GRADES.items()])
    write(tmp_path / "meta data.csv", "file,patient,grade", [(f"e{n:02}", n // 3, names[n % 2]) for n in range(9)])
    assert (classes(tmp_path), survey(tmp_path, Selection(targets={"grade": ()})).patients) == (GRADES, 12)
    follow(tmp_path, settings(tmp_path)["SamePatientSuspected"])
    assert (classes(tmp_path), survey(tmp_path, Selection(targets={"grade": ()})).patients) == (GRADES, 6)


@pytest.mark.parametrize("folders", [("train_imgs", "test_imgs"), ("skin_images_part_1", "skin_images_part_2")])
def test_folders_of_images_are_no_classes_if_the_table_lacks_the_target(tmp_path, folders):
    pictures(tmp_path, [f"{folders[n // 6]}/e{n:02}.png" for n in NUMBERS])
    write(tmp_path / "truth.csv", "image,dx", GRADES.items())
    assert 'truth.csv has no column "grade" in line 1, only image, dx' in explanation(tmp_path)
    assert find_any(tmp_path).targets == ("dx",)


def test_a_table_for_each_side_gives_the_split_and_a_form_for_predictions_gives_nothing(tmp_path):
    source = pictures(tmp_path / "all", [f"{side}/{n}.png" for side in ("train", "valid", "test") for n in range(6)])
    write(source / "train.csv", "id,grade", [(n, n % 2) for n in range(6)])
    write(source / "valid.csv", "grade,id", [(1 - n % 2, n) for n in range(6)])
    write(source / "hand_in.csv", "image,grade", [(f"test/{n}.png", 0) for n in range(6)])
    expected = {f"train_{n}": ("training", str(n % 2)) for n in range(6)}
    expected |= {f"valid_{n}": ("validation", str(1 - n % 2)) for n in range(6)}
    found = survey(source, Selection(targets={"grade": ()})).cases_used
    assert {case.name: (side, case.classes["grade"]) for case, side in found} == expected


def test_a_second_table_may_have_the_patients_and_the_split(wards):
    write(wards / "truth.csv", "image,grade", GRADES.items())
    rows = [(f"e{n:02}", f"P{n // 2}", "val" if n < 4 else "train") for n in NUMBERS]
    write(wards / "metadata.csv", "image,patient_id,split", rows)
    follow(wards, ",".join(settings(wards).values()))
    found = survey(wards, Selection(targets={"grade": ()}))
    assert (found.patients, Counter(side for _, side in found.cases_used)["validation"], settings(wards)) == (6, 4, {})
    declare(wards, patientColumn="person")
    assert 'has a "patientColumn" that no table' in explanation(wards)


@pytest.mark.parametrize("header", ["image,grades", "e00,a"])
def test_folders_do_not_silently_stand_in_for_a_table_that_may_be_meant(wards, header):
    write(wards / "truth.csv", header, list(GRADES.items())[1:])
    assert "FilesUnused" in settings(wards)


def test_tables_of_two_observers_compete(wards, tmp_path_factory):
    write(wards / "first.csv", "image,grade", GRADES.items())
    write(wards / "second.csv", "image,grade", zip(GRADES, "aabb" * 3, strict=True))
    assert '"labelTable": "first.csv", or "labelTable": "second.csv"' in explanation(wards)
    declare(wards, labelTable="first.csv")
    assert classes(wards) == GRADES
    parts = split_dataset(wards, tmp_path_factory.mktemp("out"), sites=2, targets=["grade"]).parts
    assert classes(parts["north"].folder) | classes(parts["south"].folder) == GRADES


def test_the_classes_of_a_table_that_was_only_found_are_shared_once_it_is_declared(wards):
    write(wards / "clinic.csv", "image,grade", GRADES.items())
    declare(wards, classFolders=["east", "west"])
    assert set(classes(wards).values()) == {"east", "west"}
    (wards / "dataset.json").unlink()
    for path in wards.glob("*/*.png"):
        path.rename(wards / path.name)
    assert survey(wards, Selection(min_cases=2), any_task=True).statistics.targets == ()
    declare(wards, labelTable="clinic.csv")
    assert [each.name for each in survey(wards, Selection(min_cases=2), any_task=True).statistics.targets] == ["grade"]


def test_a_workbook_reads_like_its_csv(tmp_path):
    pictures(tmp_path, [f"{n:03}.png" for n in NUMBERS])
    book = openpyxl.Workbook()
    book.active.append(["Legend", "1 is low"])
    sheet = book.create_sheet()
    for row in [["Study of 2024"], [], ["Image", "Grade", "Smoker"], *([n, 1.0 + n % 2, n < 3] for n in NUMBERS)]:
        sheet.append(row)
    book.save(tmp_path / "Klinik.xlsx")
    assert classes(tmp_path) == {f"{n:03}": str(1 + n % 2) for n in NUMBERS}
    assert Counter(classes(tmp_path, "smoker").values()) == {"TRUE": 3, "FALSE": 9}
    book.copy_worksheet(sheet)
    book.save(tmp_path / "Klinik.xlsx")
    assert "several sheets" in explanation(tmp_path)
    (tmp_path / "labels.xlsx").write_bytes(b"PK\x03\x04")
    assert "labels.xlsx is damaged" in explanation(tmp_path)


def test_two_columns_of_different_files_compete(tmp_path):
    pictures(tmp_path, [f"{n}{side}.png" for n in NUMBERS for side in "lr"])
    write(tmp_path / "labels.csv", "Knee L,Knee R,grade", [(f"{n}l.png", f"{n}r.png", n % 2) for n in NUMBERS])
    assert '"scanColumn": "Knee L", or "scanColumn": "Knee R"' in explanation(tmp_path)
    declare(tmp_path, scanColumn="Knee R")
    assert classes(tmp_path) == {f"{n}r": str(n % 2) for n in NUMBERS}


def test_a_column_of_masks_does_not_compete(tmp_path):
    pictures(tmp_path, [f"{name}{suffix}.png" for name in GRADES for suffix in ("", "_mask")])
    rows = [(f"{name}_mask.png", f"{name}.png", grade) for name, grade in GRADES.items()]
    write(tmp_path / "labels.csv", "Drawing,Photo,grade", rows)
    assert classes(tmp_path) == GRADES


@pytest.mark.parametrize(
    ("file", "cell"), [("E{0}/{1}{0}.png", "E{0}"), ("E{0}_{1}.png", "E{0}"), ("s5500{0}/{1}{0}.png", "5500{0}")]
)
def test_a_row_labels_the_views_of_its_study_which_stay_together(tmp_path, file, cell):
    pictures(tmp_path, [file.format(n, view) for n in NUMBERS for view in ("CC", "MLO")])
    write(tmp_path / "labels.csv", "exam,grade", [(cell.format(n), n % 3) for n in NUMBERS])
    cases = find_classified(tmp_path, {"grade": ()}).cases
    assert Counter((case.patient, case.classes["grade"]) for case in cases) == {
        (cell.format(n), str(n % 3)): 2 for n in NUMBERS
    }


def test_a_table_without_a_header_is_refused_as_that(wards):
    table(wards, "".join(f"{name},{grade}\n" for name, grade in GRADES.items()))
    assert "has no header, since line 1 names a scan" in explanation(wards)


@pytest.mark.parametrize(
    ("cells", "is_suspect"),
    [
        ([n // 2 * 7 for n in range(40)], False),
        ([f"K-{100 + n % 20}" for n in range(40)], True),
        ([30 + n % 19 for n in range(40)], False),
        ([("arm", "leg", "back")[n % 3] for n in range(40)], False),
    ],
    ids=["numbers of one class", "codes", "ages", "places"],
)
def test_a_column_that_groups_cases_like_patients_gets_a_warning(tmp_path, cells, is_suspect):
    site(tmp_path, grade=["ab"[n // 2 % 2] for n in range(40)], Herd=list(map(str, cells)))
    assert settings(tmp_path) == ({"SamePatientSuspected": '"patientColumn": "Herd"'} if is_suspect else {})
    declare(tmp_path, patientColumn="Herd")
    assert survey(tmp_path, Selection(targets={"grade": ()})).patients == len(set(cells))


def test_a_column_of_sides_is_followed_under_any_name(tmp_path):
    site(tmp_path, grade="ab" * 4, Gruppe=["Training set"] * 5 + ["validate"] * 2 + ["test"])
    sides = Counter(side for _, side in survey(tmp_path, Selection(targets={"grade": ()})).cases_used)
    assert sides == {"training": 5, "validation": 2}


def test_blanks_and_minus_one_get_a_hint_until_they_are_declared(tmp_path):
    site(tmp_path, fluid=["1", "", "-1.0", "0"] * 3, grade=["1", "2", "", "2"] * 3)
    notices = find_classified(tmp_path, {"fluid": (), "grade": ()}).notices
    assert [(each.code, each.count, each.message[-5:]) for each in notices] == [("CellsUnclear", 3, "fluid")] * 2
    declare(tmp_path, cellValues={"Fluid": {"": 0, "-1": None}})
    assert Counter(classes(tmp_path, "fluid").values()) == {"0": 6, "1": 3}
    assert Counter(classes(tmp_path).values()) == {"1": 3, "2": 6}
    assert "CellsUnclear" not in settings(tmp_path, "fluid")


@pytest.mark.parametrize("both", ["scar|Fluid", '"fluid, scar"', "\"['scar', 'fluid']\""])
def test_a_cell_with_several_findings_gives_a_target_for_each(tmp_path, both):
    site(tmp_path, seen=["fluid", "scar", both, "clear", "fluid", ""] * 2)
    found = survey(tmp_path, Selection(targets={"seen": ()})).statistics.targets
    counts = {target.name.lower(): [each.cases for each in target.classes] for target in found}
    assert counts == {"fluid": [4, 6], "scar": [6, 4], "clear": [8, 2]}
    assert Counter(classes(tmp_path, "Scar").values()) == {"0": 6, "1": 4}
    assert 'no column "scra"' in explanation(tmp_path, "scra")
    absent = find_classified(tmp_path, dict.fromkeys(["scar", "hernia"], ("0", "1"))).cases
    assert {case.classes["hernia"] for case in absent if case.classes} == {"0"}


def test_a_divided_site_may_lack_a_finding_that_others_have(tmp_path):
    site(tmp_path / "all", seen=["fluid", "scar|fluid", "scar"] * 4)
    split_dataset(tmp_path / "all", tmp_path / "sites", sites=1, targets=["seen"])

    cases = find_classified(tmp_path / "sites/north", dict.fromkeys(["fluid", "scar", "hernia"], ("0", "1"))).cases

    assert Counter(case.classes["hernia"] for case in cases) == {"0": 12}
    assert Counter(case.classes["scar"] for case in cases) == {"0": 4, "1": 8}


def test_the_absence_of_all_findings_is_no_target_unless_a_job_names_it(tmp_path):
    site(tmp_path, seen=["fluid", "scar|fluid", "No Finding", "scar|normal"] * 2)
    assert {each.name for each in survey(tmp_path, Selection(targets={"seen": ()})).statistics.targets} == {
        "fluid",
        "scar",
        "normal",
    }
    assert Counter(classes(tmp_path, "fluid").values()) == {"0": 4, "1": 4}
    assert Counter(classes(tmp_path, "No Finding").values()) == {"0": 6, "1": 2}


def test_unknown_findings_are_not_taken_for_blank_cells(tmp_path):
    site(tmp_path, seen=["fluid", "scar|fluid", "NA", "scar"] * 2)
    assert [each.code for each in find_classified(tmp_path, {"seen": ()}).notices] == ["ClassUnknown"]
    declare(tmp_path, cellValues={"": "0"})
    assert Counter(classes(tmp_path, "fluid").values()) == {"0": 2, "1": 4}


def test_a_finding_of_few_patients_or_of_an_undeclared_column_is_not_named(tmp_path):
    site(tmp_path, finding=["fluid", "scar", "fluid|scar"] * 3 + ["scar|ask Mrs Meier"], grade="ab" * 5)
    shared = survey(tmp_path, Selection(min_cases=2), any_task=True).statistics.targets
    assert {each.name for each in shared} == {"fluid", "scar", "grade"}
    declare(tmp_path, targets=["grade"])
    for target in ("finding", "scar", "absent"):
        assert explanation(tmp_path, target).startswith(f'dataset.json does not list "{target}"')


def test_a_comma_within_a_class_lists_no_findings(tmp_path):
    site(tmp_path, grade=['"carcinoma, ductal"', '"carcinoma, lobular"', "cyst"] * 2)
    assert len(set(classes(tmp_path).values())) == 3


@pytest.mark.parametrize(
    ("outer", "patients"), [("Fold {}", 24), ("batch{}", 24), ("1{:04}", 12)], ids=["folds", "batches", "patients"]
)
def test_classes_may_lie_inside_other_folders(tmp_path, outer, patients):
    count = 12 if patients == 12 else 3
    pictures(tmp_path, [f"{outer.format(n // 2 % count)}/{n % 2}/e{n:02}.png" for n in range(24)])
    assert classes(tmp_path) == {f"e{n:02}": str(n % 2) for n in range(24)}
    assert survey(tmp_path, Selection(targets={"grade": ()})).patients == patients


def test_two_levels_that_may_be_classes_compete(tmp_path):
    pictures(tmp_path, [f"{('front', 'side')[n // 6]}/{GRADES[f'e{n:02}']}/e{n:02}.png" for n in NUMBERS])
    assert '"classFolders": ["front", "side"], or "classFolders": ["a", "b"]' in explanation(tmp_path)
    assert classes(tmp_path, wanted=("a", "b")) == GRADES
    declare(tmp_path, classFolders=["front", "side"])
    found = survey(tmp_path, Selection(targets={"grade": ()}))
    assert ([each.name for each in found.statistics.targets[0].classes], found.patients) == (["front", "side"], 12)


def test_patients_deep_in_a_class_get_a_warning(tmp_path):
    pictures(tmp_path, [f"{'ab'[n % 2]}/all/H{n}/{zoom}/{zoom}{n}.png" for n in NUMBERS for zoom in ("near", "far")])
    follow(tmp_path, settings(tmp_path)["SamePatientSuspected"])
    assert (survey(tmp_path, Selection(targets={"grade": ()})).patients, settings(tmp_path)) == (12, {})


def test_pictures_numbered_from_zero_in_each_class_are_cases(tmp_path):
    pictures(tmp_path, [f"{name}/{name}_{n:04}.png" for name in ("cyst", "scar", "solid") for n in range(7)])
    assert (Counter(classes(tmp_path).values()), settings(tmp_path)) == ({"cyst": 7, "scar": 7, "solid": 7}, {})


def test_frames_that_become_channels_get_a_warning(tmp_path):
    pictures(tmp_path, [f"{name}/still_{n:04}.png" for name in GRADES for n in range(3)])
    write(tmp_path / "labels.csv", "patient,grade", GRADES.items())
    follow(tmp_path, settings(tmp_path)["ChannelsAssumed"])
    found = survey(tmp_path, Selection(targets={"grade": ()}))
    assert (found.statistics.cases, found.patients, len(found.statistics.channels)) == (36, 12, 1)


def test_what_a_bids_data_set_derives_is_no_scan(tmp_path):
    names = [f"sub-{n}/anat/sub-{n}_{kind}.nii.gz" for n in range(4) for kind in ("T1w", "FLAIR")]
    volumes(tmp_path, names + [f"derivatives/prep/sub-{n}/anat/sub-{n}_desc-preproc_T1w.nii.gz" for n in range(4)])
    (tmp_path / "participants.tsv").write_text(
        "participant_id\tgrade\n" + "".join(f"sub-{n}\t{n % 2}\n" for n in range(4))
    )
    folder = find_classified(tmp_path, {"grade": ()})
    assert (folder.channels, [case.classes["grade"] for case in folder.cases]) == (("t1n", "t2f"), list("0101"))


def test_channels_may_be_declared_in_the_order_of_labels(wards):
    declare(wards, channel_names={"ADC": 1, "T2": "0"})
    assert find_classified(wards).channels == ("t2w", "adc")
    declare(wards, channel_names={"ADC": "second"})
    assert 'must give "channel_names" as {"0": "CT"}' in explanation(wards)


def test_the_studies_of_one_patient_are_not_parted_silently(tmp_path):
    studies = [f"K{n // 2}/study{n % 2}" for n in range(8)]
    pictures(tmp_path, [f"{study}/{view}.png" for study in studies for view in ("ap", "side")])
    write(tmp_path / "studies.csv", "path,grade", [(study, "ab"[n % 2]) for n, study in enumerate(studies)])
    assert settings(tmp_path) == {"SamePatientSuspected": '"patientFolder": 1'}
    declare(tmp_path, patientFolder=1)
    assert (survey(tmp_path, Selection(targets={"grade": ()})).patients, settings(tmp_path)) == (4, {})


def test_numbered_classes_may_hold_the_same_numbered_patients(tmp_path):
    pictures(tmp_path, [f"{grade}/{100 + n}/e{grade}{n}.png" for grade in (0, 1) for n in range(10)])
    cases = find_classified(tmp_path, {"grade": ()}).cases
    assert ({case.classes["grade"] for case in cases}, len({case.patient for case in cases})) == ({"0", "1"}, 10)


@pytest.mark.parametrize(
    "text", ["image,patient\ne00,A\ne01,A\ne00,B\n", "image,patient,note\ne00,A,small, round\ne01,A,\n"]
)
def test_a_damaged_table_of_patients_stops(wards, text):
    (wards / "people.csv").write_text(text)
    with pytest.raises(RefusedError, match="a table with the patients"):
        settings(wards)


def test_a_list_of_test_cases_is_followed(wards):
    (wards / "test_list.txt").write_text("e00.png\ne01.png\n")
    assert [case.name for case in find_any(wards).cases if case.split == "test"] == ["e00", "e01"]


@pytest.fixture
def slides(tmp_path):
    return pictures(tmp_path, [f"slide_{slide}/{slide}_{tile}.png" for slide in range(4) for tile in range(2)])


@pytest.mark.parametrize("name", ["slides.csv", "labels.csv"])
def test_folders_of_slides_are_no_classes_and_the_refusal_has_the_line_that_reads_the_table(slides, name):
    write(slides / name, "case_id,slide_id,grade", [(f"p{n // 2}", f"slide_{n}", "ab"[n % 2]) for n in range(4)])
    assert '"scanColumn": "slide_id"' in explanation(slides)
    with pytest.raises(RefusedError) as refused:
        classes(slides)
    assert "slide_id" not in str(refused.value)
    declare(slides, scanColumn="slide_id")
    assert list(classes(slides).values()) == list("aabbaabb")


@pytest.mark.parametrize("ending", [".tif", ".svs"])
def test_a_table_of_whole_slide_files_is_refused_beside_folders_of_their_tiles(slides, ending):
    """Camelyon17's table also has a row for each patient."""
    rows = [("p0.zip", ""), *((f"slide_{n}{ending}", "ab"[n % 2]) for n in range(4))]
    write(slides / "stage_labels.csv", "patient,grade", rows)
    assert 'endings from its column "patient", and add "scanColumn": "patient"' in explanation(slides)


def test_a_faulty_table_of_slides_does_not_make_them_classes(slides):
    write(slides / "slides.csv", "slide,grade", [*((f"slide_{n}", "ab"[n % 2]) for n in range(4)), ("slide_0", "b")])
    assert "slides.csv gives one scan different values" in explanation(slides)


@pytest.mark.parametrize(
    "rows",
    [
        [("x1", "north", "a"), ("x2", "south", "b"), ("x3", "south", "a")],
        [("x1", "east", "0"), ("x2", "west", "1"), ("x3", "west", "1")],
        [("x1", "east", "west"), ("x2", "west", "west"), ("x3", "west", "east")],
    ],
)
def test_folders_stay_the_classes_beside_a_table_of_other_scans(wards, rows):
    write(wards / "earlier.csv", "case_id,ward,grade", rows)
    assert set(classes(wards).values()) == {"east", "west"}
    assert "FilesUnused" in settings(wards)
