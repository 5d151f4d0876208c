"""A row of a hospital's table labels only the imported scans that its other columns select."""

import csv
import shutil
import sqlite3
from contextlib import closing

import numpy as np
import pytest
from hack.dicom_files import write_series

SCANS = {
    "LCC": ("L", "CC", "20200201"),
    "LMLO": ("L", "MLO", "20200201"),
    "RCC": ("R", "CC", "20200201"),
    "later": ("R", "CC", "20210304"),
}


def mammograms(source, name="{number}", **attributes):
    """Write the four `SCANS` of one patient, with paths that show nothing unless `name` does."""
    for number, (side, view, date) in enumerate(SCANS.values(), 1):
        values = np.random.default_rng(number).integers(0, 200, (8, 8, 1))
        header = {"ImageLaterality": side, "ViewPosition": view, "StudyDate": date, "StudyInstanceUID": f"1.2.{date}"}
        header |= {"SeriesNumber": number, "SeriesInstanceUID": f"1.3.{number}", "AccessionNumber": f"A{date}"}
        folder = source / name.format(number=number, side=side)
        write_series(folder, values, modality="MG", PatientID="P1", **header | attributes)


@pytest.fixture
def join(run, tmp_path):
    def join(header, *rows, name="clinic.csv", target="dx", **options):
        (tmp_path / name).write_text("\n".join([f"patient_id,{header}", *(f"P1,{row}" for row in rows)]))
        return run("--labels", tmp_path / name, "--target", target, "--workers", 1, **options)

    return join


@pytest.fixture
def classes(tmp_path, out):
    def rows(path):
        return list(csv.DictReader(path.read_text(encoding="utf-8-sig").splitlines())) if path.exists() else []

    def classes(target="dx"):
        """Return the classes in the order of `SCANS`. A hyphen stands for none."""
        given = {row["case"]: row[target] for row in rows(out / "labels.csv")}
        [mapping] = (tmp_path / "state").rglob("mapping.csv")
        return "".join(
            given.get(row["case"]) or "-" for row in sorted(rows(mapping), key=lambda row: row["series_uids"])
        )

    return classes


def forget(tmp_path, *settings):
    """Remove what releases up to 0.10 did not store."""
    [records] = (tmp_path / "state").rglob("records.db")
    with closing(sqlite3.connect(records, isolation_level=None)) as database:
        database.executemany("DELETE FROM settings WHERE name = ?", [[name] for name in settings])


@pytest.mark.parametrize(
    ("header", "rows", "expected"),
    [
        ("LeftRight", ["L,a"], "aa--"),
        ("Seite", ["links,a", "rechts,b"], "aabb"),
        ("side,view", ["L,MLO,a", "both,CC,b"], "babb"),
        ("side,accession_number", ["R,A20200201,a"], "--a-"),
        ("study_date", ["01.02.2020,a", "04.03.2021,b"], "aaab"),
        ("SeriesInstanceUID", ["1.3.2,a", "1.3.4,b"], "-a-b"),
        ("StudyInstanceUID", ["1.2.20210304,a"], "---a"),
        ("series_number", ["3,a"], "--a-"),
    ],
)
def test_a_column_selects_by_the_header(join, classes, source, header, rows, expected):
    mammograms(source)
    printed = join(f"{header},dx", *rows)
    assert classes() == expected
    assert f'the column "{header.split(",")[0]}" selects' in printed


def test_a_date_does_not_overrule_an_accession_number(join, classes, source):
    mammograms(source)
    join("accession_number,date,dx", "A20200201,2020-02-01,a", "A20210304,2021-03-09,b")
    assert classes() == "aaab"


def test_a_folder_gives_the_side_that_the_header_lacks(join, classes, source):
    mammograms(source, "{side}/{number}", ImageLaterality=None)
    join("side,dx", "right,a")
    assert classes() == "--aa"


@pytest.mark.parametrize(
    ("target", "table"),
    [("dx", ["side,dx", "L,a"]), ("dx", ["side,dx", "L,a", "R,b"]), ("dx_left", ["dx_left,dx_right", "a,b"])],
)
def test_a_side_that_no_scan_shows_labels_nothing(join, classes, source, target, table):
    mammograms(source, ImageLaterality=None)
    assert "is about one side" in join(*table, target=target, code=1)
    assert classes(target) == "----"


def test_the_number_of_a_series_folder_is_no_visit(join, classes, source):
    mammograms(source)
    assert 'also differ in "visit"' in join("visit,dx", "1,a", "2,b", code=1)
    assert classes() == "----"


def test_a_corrected_side_moves_the_class_and_another_table_adds_to_it(join, classes, source):
    mammograms(source)
    join("side,view,dx", "L,CC,a", "L,MLO,b")
    join("side,view,dx", "R,CC,a", "L,MLO,b")
    assert classes() == "-baa"
    shutil.rmtree(source / "1")
    join("side,dx", "L,a", name="more.csv")
    assert classes() == "aaaa"


@pytest.mark.parametrize("forgotten", [(), ("origins",)])
def test_a_table_of_the_same_name_with_only_new_rows_keeps_earlier_classes(join, classes, source, tmp_path, forgotten):
    mammograms(source)
    join("date,dx", "2020-02-01,a")
    forget(tmp_path, *forgotten)
    for _ in range(2):
        assert "keeps its earlier class" in join("date,dx", "2021-03-04,a")
        assert classes() == "aaaa"


def test_importing_again_corrects_the_classes_of_an_earlier_release(join, classes, source, tmp_path):
    mammograms(source)
    join("dx", "a", name="then.csv")
    forget(tmp_path, "headers", "origins")
    assert "note (2): the table replaces a cell" in join("side,dx", "L,a")
    assert classes() == "aa--"


def test_scans_whose_side_an_earlier_release_did_not_keep_get_no_class(join, run, classes, source, tmp_path):
    mammograms(source)
    run("--workers", 1)
    forget(tmp_path, "headers")
    write_series(tmp_path / "other", np.ones((8, 8, 1)), modality="MG", PatientID="P2", SeriesInstanceUID="1.4")
    assert "add their files to the source" in join("side,dx", "L,a", source=tmp_path / "other", code=1)
    assert classes() == "-----"


@pytest.mark.parametrize(("column", "cell", "code"), [("side", "L", 1), ("date", "2019-12-24", 0)])
def test_adding_a_patient_keeps_the_classes_of_an_earlier_release(join, classes, source, tmp_path, column, cell, code):
    mammograms(source)
    join("dx", "a")
    forget(tmp_path, "headers", "origins")
    write_series(tmp_path / "other", np.ones((8, 8, 1)), modality="MG", PatientID="P2", SeriesInstanceUID="1.4")
    join(f"{column},dx", f"{cell},a", source=tmp_path / "other", code=code)
    assert classes() == "aaaa-"


def test_a_column_for_each_class_or_side_is_imported(join, classes, source):
    mammograms(source)
    join("side,a,b", "L,1,0", "R,0,1", target="dx=a,b")
    assert classes() == "aabb"
    join("cancer_left,cancer_right", "1,0", target="cancer_left")
    assert classes("cancer_left") == "11--"
    assert "give only the column" in join("dx", "a", target="dx=a,b", code=2)
