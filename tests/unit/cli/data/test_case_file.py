"""`fedward data check --cases` writes a table that a user can correct, and use as the declaration."""

import csv
import json
import stat

import openpyxl
import pytest
from tests.unit.cli.invoking import data
from tests.unit.imaging.datasets.classified_sites import pictures, table
from tests.unit.imaging.datasets.documented_forms import FORMS
from tests.unit.imaging.datasets.paired_files import lay_out
from tests.unit.imaging.datasets.sites import declare

from fedward_cli.errors import InputError
from fedward_imaging.datasets import Exclusion, Selection, explain
from fedward_imaging.datasets.opening import case_reader, open_dataset
from fedward_imaging.datasets.views import read_column
from fedward_imaging.datasets.writing import case_file_of
from fedward_protocol.findings import Code
from fedward_protocol.reasons import RefusedError

TARGETS = {"dx": ()}


def check(root, targets=TARGETS):
    dataset = open_dataset(root, Selection.for_check(targets=targets))
    return dataset.check(case_reader(dataset.channels))


def declare_by_file(root, checked):
    written = case_file_of(checked)
    (root / "cases.csv").write_bytes(written.content)
    (root / "dataset.json").write_text(json.dumps(written.description))


def facts(checked):
    pairs = zip(checked.dataset.declared(), checked.cases, strict=True)
    return {
        row.name: (row.images, row.label, row.masks, row.classes, row.patient, row.split, row.exclusion, placed.split)
        for row, placed in pairs
    }


@pytest.mark.parametrize("name", FORMS)
def test_the_file_declares_the_same_table_and_draw_for_each_documented_form(tmp_path, name):
    form = FORMS[name]
    before = check(form.write(tmp_path), form.targets)
    declare_by_file(tmp_path, before)

    after = check(tmp_path, form.targets)

    assert facts(after) == facts(before)
    assert after.dataset.channels == before.dataset.channels
    assert after.dataset.table.labels == before.dataset.table.labels


def test_a_case_keeps_its_mask_if_the_channel_in_that_row_is_deleted(tmp_path):
    declare_by_file(tmp_path, check(FORMS["nnunet"].write(tmp_path), None))
    (tmp_path / "imagesTr/P01_0000.nii.gz").unlink()

    case = open_dataset(tmp_path, Selection.for_check()).declared()[0]

    assert [path.name for path in case.files] == ["P01_0001.nii.gz", "P01.nii.gz"]


def test_the_row_of_a_deleted_scan_does_not_pass_to_its_namesake(tmp_path):
    pictures(tmp_path, [f"{kind}/{number}.png" for kind in ("benign", "malignant") for number in range(3)])
    declare_by_file(tmp_path, check(tmp_path))
    (tmp_path / "benign/0.png").unlink()

    cases = check(tmp_path).dataset.declared()

    assert [case.classes["dx"] for case in cases] == [case.files[0].parent.name for case in cases]
    assert len(cases) == 5


@pytest.fixture
def study(tmp_path):
    root = pictures(tmp_path / "study", [f"{number:03}.png" for number in range(8)])
    patients = ["007", "007", "Müller", "=1+1", "1-2", "P5", "P6", "P7"]
    rows = [f"{number:03}.png,{patient},{'ab'[number % 2]}" for number, patient in enumerate(patients)]
    return table(root, "\n".join(["image,patient,dx", *rows]))


def written_rows(root, *options):
    """Write the table with the command, declare it as the command says, and return its rows by case."""
    result = data("check", root, *(options or ("--target", "dx")), "--cases", root.parent / "table.csv")
    (root / "dataset.json").write_text(result.stderr[result.stderr.index("{") :])
    rows = csv.DictReader((root.parent / "table.csv").read_text("utf-8-sig").splitlines())
    return {row["case"].removeprefix("'"): row for row in rows}


def save_like_german_excel(root, rows):
    with (root / "cases.csv").open("w", encoding="cp1252", newline="") as file:
        writer = csv.DictWriter(file, list(rows["000"]), delimiter=";")
        writer.writeheader()
        writer.writerows(rows.values())


def test_names_stay_text_in_a_spreadsheet_and_only_the_owner_reads_them(study):
    before = facts(check(study))
    rows = written_rows(study)
    assert [row["patient"] for row in rows.values()][1:5] == ["'007", "Müller", "'=1+1", "'1-2"]
    assert stat.S_IMODE((study.parent / "table.csv").stat().st_mode) == 0o600
    save_like_german_excel(study, rows)
    assert facts(check(study)) == before


def test_corrections_take_effect_although_the_earlier_sources_remain(study):
    (study / "test.txt").write_text("002.png\n003.png\n")
    rows = written_rows(study)
    rows["002"]["split"] = ""
    rows["004"] |= {"dx": "b", "patient": "P5"}
    rows["006"]["left_out"] = "blurred"
    rows["007"]["split"] = "unused"
    save_like_german_excel(study, rows)

    cases = {case.name: case for case in check(study).dataset.declared()}

    assert (cases["004"].classes, cases["004"].patient) == ({"dx": "b"}, "P5")
    assert cases["002"].split == "undecided"
    assert cases["007"].split == "unused"
    assert {name: case.exclusion for name, case in cases.items() if case.exclusion} == {"006": Exclusion.SET_ASIDE}


def test_a_case_is_used_once_the_cause_of_its_remark_is_gone(study):
    (study / "labels.csv").write_text((study / "labels.csv").read_text().replace("P7,b", "P7,"))
    rows = written_rows(study)
    assert rows["007"]["left_out"] == "(it has no class)"
    rows["007"]["dx"] = "a"
    save_like_german_excel(study, rows)
    assert not any(case.exclusion for case in check(study).dataset.declared())


def test_opt_outs_hold_under_every_earlier_name_and_the_file_lacks_their_classes(study):
    declare(study, patients={"005": "Weber", "006": "Okafor"})
    (study / "opt-out.txt").write_text("Weber\n")
    rows = written_rows(study)
    assert rows["005"]["dx"] == "NA"
    save_like_german_excel(study, rows)
    (study / "opt-out.txt").write_text("Weber\nOkafor\n")

    excluded = {case.name: case.exclusion for case in check(study).dataset.declared() if case.exclusion}

    assert excluded == {"005": Exclusion.OPTED_OUT, "006": Exclusion.OPTED_OUT}


def test_a_corrected_file_is_not_overwritten(study):
    (study.parent / "table.csv").write_text("corrected")
    with pytest.raises(InputError, match="may hold corrections"):
        data("check", study, "--cases", study.parent / "table.csv")
    assert (study.parent / "table.csv").read_text() == "corrected"


def test_a_name_that_would_be_read_as_another_is_refused(tmp_path):
    root = pictures(tmp_path / "study", [f"{kind}/{number}.0.png" for number, kind in enumerate("aabb")])
    with pytest.raises(InputError, match="number with decimals"):
        data("check", root, "--target", "dx", "--cases", tmp_path / "table.csv")
    assert not (tmp_path / "table.csv").exists()


@pytest.mark.parametrize(
    ("heading", "names", "cells"),
    [
        (
            "lesion_id",
            [f"{number:03}" for number in range(20)],
            [f"HAM_{number // 2:04}" for number in range(20)],
        ),
        (
            "centre",
            [f"{code}-{number:03}" for code in ("CHUM", "CHUS", "HGJ", "HMR", "MDA") for number in range(4)],
            [f"hospital {number // 4}" for number in range(20)],
        ),
    ],
    ids=["suspected patients", "centres that look like initials"],
)
def test_the_file_keeps_the_columns_that_decide_who_is_drawn_together(tmp_path, heading, names, cells):
    rows = [f"{name}.png,{cells[number]},{'ab'[number // 2 % 2]}" for number, name in enumerate(names)]
    table(pictures(tmp_path, [f"{name}.png" for name in names]), "\n".join([f"image,{heading},dx", *rows]))
    (tmp_path / "opt-out.txt").write_text(names[0])
    before = check(tmp_path)
    declare_by_file(tmp_path, before)

    after = check(tmp_path)

    assert bool(before.drawn_with) == (heading == "lesion_id")
    assert after.drawn_with == before.drawn_with
    assert [each.split for each in after.cases] == [each.split for each in before.cases]
    assert read_column(after.dataset.table, Selection().data, heading)[0][names[-1]] == cells[-1]


def test_a_suspected_column_does_not_replace_the_names_of_the_cases(tmp_path):
    names = [f"{number:03}.png" for number in range(20)]
    rows = [f"{name},HAM_{number // 2:04},{'ab'[number // 2 % 2]}" for number, name in enumerate(names)]
    table(pictures(tmp_path, names), "\n".join(["image,case,dx", *rows]))
    with pytest.raises(RefusedError, match="patientColumn"):
        case_file_of(check(tmp_path))

    (tmp_path / "dataset.json").write_text(json.dumps({"patientColumn": "case"}))
    before = check(tmp_path)
    declare_by_file(tmp_path, before)

    assert facts(check(tmp_path)) == facts(before)


def test_a_refusal_of_consent_in_the_earlier_workbook_still_stops_the_site(tmp_path):
    book = openpyxl.Workbook()
    for row in [("image", "dx", "consent"), ("a.png", "x", "yes"), ("b.png", "y", "yes")]:
        book.active.append(row)
    book.save(pictures(tmp_path, ["a.png", "b.png"]) / "labels.xlsx")
    declare_by_file(tmp_path, check(tmp_path))
    assert len(check(tmp_path).used) == 2

    book.active["C3"] = "no"
    book.save(tmp_path / "labels.xlsx")

    with pytest.raises(RefusedError, match="consent"):
        check(tmp_path)


def warned_about(root, code):
    return [notice.cases for notice in check(root).notices() if notice.code == code]


def test_an_added_scan_without_a_row_gets_a_warning(study):
    declare_by_file(study, check(study))
    pictures(study, ["previews/000.png", "000_mask.png"])
    assert not warned_about(study, Code.FILES_UNUSED)

    pictures(study, ["008.png"])

    assert warned_about(study, Code.FILES_UNUSED) == [("008.png",)]


def test_a_split_json_that_the_file_overrules_gets_a_warning(study):
    (study / "split.json").write_text(json.dumps({"test": ["005.png"]}))
    declare_by_file(study, check(study))
    assert not warned_about(study, Code.SPLIT_NOT_APPLIED)

    (study / "split.json").write_text(json.dumps({"test": ["005.png", "006.png"]}))

    assert warned_about(study, Code.SPLIT_NOT_APPLIED) == [("006",)]


def save(root, rows):
    with (root / "cases.csv").open("w", newline="") as file:
        writer = csv.DictWriter(file, list(rows[0]))
        writer.writeheader()
        writer.writerows(rows)


def groups_in(rows, column):
    return {frozenset(name for name in rows if rows[name][column] == row[column]) for row in rows.values()}


def test_the_file_shows_the_suspected_patients_and_the_draw_but_declares_neither(tmp_path):
    root = lay_out(tmp_path / "study", "images/P{p}_{n}.png", "masks/P{p}_{n}.png")
    drawn = {each.case.name: f"(drawn for {each.split})" for each in check(root, None).cases}
    rows = written_rows(root, "--threads", "1")
    assert groups_in(rows, "suspected_patient") == {
        frozenset({f"P{p}_{2 * p}", f"P{p}_{2 * p + 1}"}) for p in range(5, 11)
    }
    assert {name: row["drawn"] for name, row in rows.items()} == drawn

    save(root, list(rows.values()))
    assert {(case.patient == case.name, case.split) for case in check(root, None).dataset.declared()} == {
        (True, "undecided")
    }
    (root / "dataset.json").write_text('{"scanNames": "images"}')
    assert {case.split for case in check(root, None).dataset.declared()} == {"undecided"}


def test_the_file_of_a_dataset_with_large_suspects_settles_its_refusal(tmp_path):
    root = lay_out(tmp_path / "study", "x/ann_{n}.png|x/bob_{n}.png", "y/ann_{n}.png|y/bob_{n}.png")
    rows = written_rows(root, "--threads", "1")
    assert sorted(map(len, groups_in(rows, "suspected_patient"))) == [12, 12]
    assert "drawn" not in rows["ann_10"]

    save(root, list(rows.values()))
    with pytest.raises(RefusedError, match="oneCasePerPatient"):
        check(root, None)
    save(root, [row | {"patient": row["suspected_patient"]} for row in rows.values()])
    assert len({each.patient for each in check(root, None).cases}) == 2


@pytest.mark.parametrize(
    ("scans", "masks", "files", "assumed"),
    [
        ("S{p}/{n}.png|2019/a{n}.png", "S{p}/{n}_roi.png|2019/a{n}_roi.png", {}, "patientFolder"),
        ("x/{n}.png", "y/{n}.png", {"train.txt": "10.png\n11.png", "test.txt": "11.png\n12.png"}, "splitFrom"),
        ("x/{n}.png|normal/a{n}.png", "y/{n}.png", {"dataset.json": '{"missingMasks": "empty"}'}, "scanPath"),
    ],
)
def test_the_file_of_a_refused_dataset_says_what_it_assumes(tmp_path, scans, masks, files, assumed):
    root = lay_out(tmp_path / "study", scans, masks)
    for name, text in files.items():
        (root / name).write_text(text)
    result = data("check", root, "--cases", tmp_path / "table.csv")
    rows = csv.DictReader((tmp_path / "table.csv").read_text("utf-8-sig").splitlines())
    assert result.exit_code == 1
    assert f'assumes {{"{assumed}"' in result.stderr
    assert len(list(rows)) == 12 * len(masks.split("|"))


@pytest.mark.parametrize("patient", ["new", "P9"])
def test_a_correction_that_another_table_would_undo_is_refused(tmp_path, patient):
    root = lay_out(tmp_path / "study", "images/s{n}.png", "masks/s{n}.png")
    table(root, "image,patient\n" + "".join(f"s{n}.png,P{n // 2}\n" for n in range(10, 22)))
    rows = written_rows(root, "--threads", "1")
    rows["s10"]["patient"] = patient
    save(root, list(rows.values()))
    with pytest.raises(RefusedError, match="another table") as refused:
        check(root, None)
    assert "P5 for s10 and s11" in explain(refused.value)
    assert "s10" not in str(refused.value)

    (root / "labels.csv").unlink()
    assert [each.patient for each in check(root, None).cases][:2] == [patient, "P5"]


@pytest.fixture
def channel_rows(tmp_path):
    """The rows of a declared table with two channels for each case, and no patients."""
    declare_by_file(tmp_path, check(FORMS["nnunet"].write(tmp_path), None))
    return list(csv.DictReader((tmp_path / "cases.csv").read_text("utf-8-sig").splitlines()))


@pytest.mark.parametrize("row", [0, 1])
def test_one_row_of_a_case_gives_its_patient_and_split(tmp_path, channel_rows, row):
    channel_rows[row] |= {"patient": "Weber", "split": "test"}
    save(tmp_path, channel_rows)
    cases = open_dataset(tmp_path, Selection.for_check()).declared()
    assert (len(cases), cases[0].patient, cases[0].split, len(cases[0].files)) == (6, "Weber", "test", 3)


@pytest.mark.parametrize(
    "cells",
    [
        [("P01", "Weber"), ("P01", "Okafor")],
        [("baseline", "Weber"), ("baseline", ""), ("baseline", "Okafor"), ("baseline", "")],
    ],
)
def test_patients_that_would_cut_a_case_in_two_are_refused(tmp_path, channel_rows, cells):
    for row, (case, patient) in zip(channel_rows, cells, strict=False):
        row.update(case=case, patient=patient)
    save(tmp_path, channel_rows)
    with pytest.raises(RefusedError, match="different patients in line 2, 3"):
        open_dataset(tmp_path, Selection.for_check())


def test_a_lone_folder_is_not_the_class_instead_of_a_table(tmp_path):
    names = [letter * 4 for letter in "abcdefgh"]
    pictures(tmp_path, [f"data/final/{name}.png" for name in names])
    assert len(check(tmp_path).used) == 8

    rows = [f"{name},https://example.org/{number}.jpg,{number % 2}" for number, name in enumerate(names)]
    (tmp_path / "lesions.csv").write_text("\n".join(["md5hash,url,dx", *rows]))
    with pytest.raises(RefusedError, match="only class") as refused:
        check(tmp_path)
    assert '"scanColumn": "md5hash"' in explain(refused.value)
    declare(tmp_path, classFolders=["final"])
    assert len(check(tmp_path).used) == 8
