"""Reading the cells of a workbook."""

import zipfile

import openpyxl
import pytest

from fedward_protocol.parsing.workbooks import WorkbookError, read_sheets


def test_formatted_empty_cells_do_not_widen_a_sheet(tmp_path):
    book = openpyxl.Workbook()
    book.active.append(("a.png", None, 0))
    for cell in ("XFD1", "XFD2"):
        book.active[cell].number_format = "0.00"
    book.save(tmp_path / "labels.xlsx")
    assert read_sheets(tmp_path / "labels.xlsx") == [[(1, ["a.png", "", "0"])]]


def test_a_merged_cell_belongs_to_all_of_its_rows(tmp_path):
    book = openpyxl.Workbook()
    for row in [("Liver study",), ("a.png", "P1"), ("b.png",), (), ("c.png",), ("d.png",)]:
        book.active.append(row)
    book.active.merge_cells("A1:B1")
    book.active.merge_cells("B2:B5")
    book.save(tmp_path / "labels.xlsx")
    assert read_sheets(tmp_path / "labels.xlsx") == [
        [(1, ["Liver study"]), (2, ["a.png", "P1"]), (3, ["b.png", "P1"]), (5, ["c.png", "P1"]), (6, ["d.png"])]
    ]


def test_the_empty_rows_above_a_far_one_are_skipped(tmp_path):
    book = openpyxl.Workbook()
    book.active["A77"] = "a.png"
    book.save(tmp_path / "near.xlsx")
    with zipfile.ZipFile(tmp_path / "near.xlsx") as near, zipfile.ZipFile(tmp_path / "far.xlsx", "w") as far:
        for name in near.namelist():
            far.writestr(name, near.read(name).replace(b'77"', b'2000000000"'))
    assert read_sheets(tmp_path / "far.xlsx") == [[(2_000_000_000, ["a.png"])]]


def test_a_workbook_with_too_many_cells_is_refused(tmp_path):
    book = openpyxl.Workbook()
    book.active["XFD1"] = "stray"
    for number in range(1300):
        book.active.append((number,))
    book.save(tmp_path / "labels.xlsx")
    with pytest.raises(WorkbookError, match="20,000,000 cells"):
        read_sheets(tmp_path / "labels.xlsx")
