"""A text in mixed encodings and a formula without a value are refused by name, whichever reader needs them."""

import zipfile

import openpyxl
import pytest
from tests.unit.imaging.datasets.paired_files import NUMBERS, lay_out

from fedward_imaging.datasets import Selection, explain
from fedward_imaging.datasets.opening import open_dataset
from fedward_imaging.survey import survey
from fedward_protocol.parsing.text import EncodingError, decode_text, readable_text
from fedward_protocol.parsing.workbooks import WorkbookError, read_sheets
from fedward_protocol.reasons import RefusedError

NAMES = [f"c{number}" for number in NUMBERS]
PATIENTS = [["image", "patient"], *([name, f"P{at // 2}"] for at, name in enumerate(NAMES))]


@pytest.fixture
def root(tmp_path):
    return lay_out(tmp_path, "images/c{n}.png", "masks/c{n}.png")


def cases(root):
    return open_dataset(root, Selection.for_check()).declared()


def refusal(root):
    with pytest.raises(RefusedError) as refused:
        cases(root)
    return explain(refused.value)


def mixed(first_lines, last_line):
    return f"{first_lines}\n".encode() + f"{last_line}\n".encode("cp1252")


def workbook(path, rows, title="Sheet"):
    book = openpyxl.Workbook()
    book.active.title = title
    for row in rows:
        book.active.append(row)
    path.parent.mkdir(parents=True, exist_ok=True)
    book.save(path)
    return path


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
def test_a_text_in_one_documented_encoding_is_read(encoding):
    text = "N°patient;Größe in µm²;lésion créée;mean±SD\r\nWeiß;O\N{RIGHT SINGLE QUOTATION MARK}Brien;5 €\r\n"
    assert decode_text(text.encode(encoding)) == text


@pytest.mark.parametrize(
    "content",
    [
        mixed("Müller", "Weiß"),
        "Smith\n".encode("utf-8-sig") + "Weiß\n".encode("cp1252"),
        "Müller\r\n".encode("utf-16") + b"Wood\r\n",
        "Müller\n".encode("utf-16") + b"Smith\n",
        "Smith\nИванов\n".encode("cp1251"),
        "Smith\nMüller\n".encode("cp850"),
    ],
)
def test_a_text_that_needs_a_guess_is_refused_with_its_line(content):
    with pytest.raises(EncodingError, match="line 2"):
        decode_text(content)


MISREAD = [("Dvořák", "cp1250"), ("Müller", "mac_roman"), ("Jörg", "cp850"), ("Işık", "cp1254")]


@pytest.mark.parametrize(("name", "encoding"), MISREAD)
@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("test.txt", "c10\n{}"),
        ("test.txt", "c10\nimages/{}_7.png"),
        ("split.json", '{{"test": ["c10", "{}_7"]}}'),
        ("labels.csv", "image,split\nc10,test\nc11,train\n{}_7.png,test"),
        ("dataset.json", '{{"setAside": ["{}_7"]}}'),
        ("opt-out.txt", "{}_7"),
    ],
)
def test_a_case_whose_name_is_misread_as_western_does_not_train(root, file, text, name, encoding):
    lay_out(root, f"images/{name}_7.png", f"masks/{name}_7.png", [7])
    (root / file).write_bytes(text.format(name).encode(encoding))
    kept_out = {case.name for case in cases(root) if case.exclusion or case.split == "test"}
    assert kept_out - {"c10"} == {f"{name}_7"}


@pytest.mark.parametrize(("name", "encoding"), MISREAD)
@pytest.mark.parametrize("file", ["test.txt", "opt-out.txt"])
def test_a_list_finds_a_patient_whose_name_is_misread_in_the_table(root, file, name, encoding):
    rows = [*PATIENTS[:-2], ["c20", name], ["c21", name]]
    (root / "labels.csv").write_bytes("\n".join(map(",".join, rows)).encode(encoding))
    (root / file).write_bytes(name.encode())
    assert {case.name for case in cases(root) if case.exclusion or case.split == "test"} == {"c20", "c21"}


def test_a_search_finds_the_names_of_both_encodings():
    assert readable_text(mixed("Müller", "Weiß")) == "Müller\nWeiß\n"


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("labels.csv", mixed("image,patient\nc10,Müller", "c11,Müller")),
        ("clinic.csv", mixed("image,patient\nc10,Müller", "c11,Müller")),
        ("far/away/clinic.csv", mixed("image,patient\nc10,Müller", "c11,Müller")),
        ("dataset.json", mixed('{"patients": {"c10": "Müller",', '"c11": "Müller"}}')),
        ("test.txt", mixed("c10\nMüller", "Weiß")),
        ("exclude.txt", mixed("Müller", "Weiß")),
        ("opt-out.txt", mixed("Müller", "Weiß")),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_declaration_in_mixed_encodings_is_refused(root, name, content):
    (root / name).parent.mkdir(parents=True, exist_ok=True)
    (root / name).write_bytes(content)
    explanation = refusal(root)
    assert f"{name.split('/')[-1]} mixes UTF-8" in explanation
    assert "CSV UTF-8" in explanation
    assert "ller" not in explanation


@pytest.mark.parametrize(
    ("name", "title", "rows"),
    [
        ("labels.xlsx", "Sheet", [*PATIENTS[:-1], [NAMES[-1], '="P"&5']]),
        ("clinic.xlsx", "Sheet", [*PATIENTS[:-1], [NAMES[-1], '="P"&5']]),
        ("far/away/clinic.xlsx", "Sheet", [*PATIENTS[:-1], [NAMES[-1], '="P"&5']]),
        ("clinic.xlsx", "Sheet", [["image", "split"], ["c10", '="test"']]),
        ("far/away/clinic.xlsx", "Sheet", [["number", "withdrawn"], ["X1", "=1=1"]]),
        ("cohort.xlsx", "test", [["c10"], ['="c"&11']]),
        ("exclude.xlsx", "Sheet", [['="c"&11']]),
        ("clinic.xlsx", "Sheet", [["image", "cohort"], ["c10", '="test"']]),
        ("clinic.xlsx", "Sheet", [["image", "lesion_id"], ["c10", '="L"&11']]),
        ("clinic.xlsx", "Sheet", [["val", "test"], ['="c"&10', '="c"&11']]),
    ],
)
def test_a_declaration_with_a_formula_without_a_value_is_refused(root, name, title, rows):
    workbook(root / name, rows, title)
    assert f"{name.split('/')[-1]} has a formula without a stored value in row {len(rows)}" in refusal(root)


def test_files_about_something_else_stop_nothing(root):
    workbook(root / "costs.xlsx", [["item", "price"], ["disk", "=2*40"]])
    workbook(root / "other/study/clinic.xlsx", [["image", "patient"], ["volume_0101", "=1"]])
    (root / "other/study/clinic.csv").write_bytes(mixed("image,patient\nvolume_0101,Müller", "volume_0102,Weiß"))
    (root / "README.txt").write_bytes(mixed("Trained by Müller,", "tested by Weiß."))
    found = survey(root)
    assert len(found.cases_used) == len(NAMES)
    assert "PatientUnknown" not in [each.code for each in found.notices]


def with_stored_value(path, cell, *, is_calculated):
    """Write a workbook with one formula, whose XML is that which another program would write."""
    with zipfile.ZipFile(workbook(path, [["a", "=1"]])) as archive:
        parts = {name: archive.read(name).decode() for name in archive.namelist()}
    start, _, rest = parts["xl/worksheets/sheet1.xml"].partition('<c r="B1"')
    parts["xl/worksheets/sheet1.xml"] = f'{start}<c r="B1"{cell}{rest[rest.index("</c>") :]}'
    if is_calculated:
        parts["xl/workbook.xml"] = parts["xl/workbook.xml"].replace('fullCalcOnLoad="1"', "")
    with zipfile.ZipFile(path, "w") as archive:
        for name, text in parts.items():
            archive.writestr(name, text)
    return path


@pytest.mark.parametrize(
    ("cell", "cells"),
    [
        (' t="str"><f>""</f><v></v>', ["a"]),
        (' t="str"><f>"P1"</f><v>P1</v>', ["a", "P1"]),
        ("><f>0</f><v>0</v>", ["a", "0"]),
    ],
)
def test_a_formula_gives_the_value_that_excel_has_stored(tmp_path, cell, cells):
    assert read_sheets(with_stored_value(tmp_path / "a.xlsx", cell, is_calculated=True)) == [[(1, cells)]]


def test_the_zero_that_xlsxwriter_stores_for_a_formula_is_no_value(tmp_path):
    with pytest.raises(WorkbookError, match="row 1, column 2"):
        read_sheets(with_stored_value(tmp_path / "a.xlsx", "><f>1+1</f><v>0</v>", is_calculated=False))
