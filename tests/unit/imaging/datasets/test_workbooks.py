"""Reading the cells of a workbook."""

import openpyxl

from fedward_imaging.datasets.tables.workbooks import read_sheets


def test_formatted_empty_cells_do_not_widen_a_sheet(tmp_path):
    book = openpyxl.Workbook()
    book.active.append(("a.png", None, 0))
    for cell in ("XFD1", "XFD2"):
        book.active[cell].number_format = "0.00"
    book.save(tmp_path / "labels.xlsx")
    assert read_sheets(tmp_path / "labels.xlsx") == [[(1, ["a.png", "", "0"])]]
