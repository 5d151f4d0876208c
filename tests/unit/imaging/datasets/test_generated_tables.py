"""One known study gives the same cases, however its table is saved and whatever else the dataset holds."""

import csv
import io
import itertools
import json
import os
import pickle

import numpy as np
import openpyxl
import pandas
import pytest
from tests.unit.imaging.datasets.paired_files import drawing
from tests.unit.imaging.datasets.sites import declare, write

from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.opening import open_dataset
from fedward_protocol.reasons import RefusedError
from fedward_protocol.tasks import SEGMENTATION

pytestmark = pytest.mark.extended  # a slow guard against lost patients and opt-outs

HEADER = ["patient", "split", "diagnosis", "image", "remark"]
PATIENTS = {
    "Müller": ("training", "bösartig"),
    "Öz": ("training", "gutartig"),
    "007": ("validation", "bösartig"),
    "P4": ("test", "gutartig"),
    "Weiß": ("training", "gutartig"),
}
OPTED_OUT = "Weiß"
REMARKS = ["left, upper; small | round", 'a "lump"\non two lines', "1,2,3,4,5,6,7,8"]
ROWS = [
    [patient, split, diagnosis, f"scan{3 * number + visit}.png", remark]
    for number, (patient, (split, diagnosis)) in enumerate(PATIENTS.items())
    for visit, remark in enumerate(REMARKS)
]
EXPECTED = {row[3].removesuffix(".png"): tuple(row[:3]) for row in ROWS if row[0] != OPTED_OUT}
ENCODINGS = ["utf-8", "utf-8-sig", "utf-16", "cp1252"]
DELIMITERS = [",", ";", "\t", "|"]


def scans(root, names, *, has_masks):
    """Give all names one image, because opening a dataset does not read it."""
    write(root / ".scan.png")
    write(root / ".mask.png", drawing(10))
    for name in names:
        for source, folder in [(".scan.png", "images"), (".mask.png", "masks")][: 1 + has_masks]:
            path = root / name.format(folder)
            path.parent.mkdir(parents=True, exist_ok=True)
            # The bytes differ, or else the opt-out would take all as copies.
            path.write_bytes((root / source).read_bytes() + os.fsencode(name))


def study(root, *, has_masks=False):
    scans(root, [f"{{}}/{row[3]}" for row in ROWS], has_masks=has_masks)
    (root / "opt-out.txt").write_text(OPTED_OUT, "utf-8")
    return root


def cases(root, *, has_masks=False):
    """Return the patient, the split and any class of each case that may be used."""
    selection = Selection(task=SEGMENTATION) if has_masks else Selection(targets={"diagnosis": ()})
    used = [each for each in open_dataset(root, selection).declared() if each.images and not each.exclusion]
    return {each.name: (each.patient, each.split, *each.classes.values()) for each in used}


def as_text(rows, **dialect):
    text = io.StringIO()
    csv.writer(text, **dialect).writerows(rows)
    return text.getvalue()


@pytest.mark.parametrize(("encoding", "delimiter"), list(itertools.product(ENCODINGS, DELIMITERS)))
def test_the_forms_of_the_csv_module_give_the_same_cases(tmp_path, encoding, delimiter):
    study(tmp_path)
    (tmp_path / "opt-out.txt").write_text(OPTED_OUT, encoding)
    titles = [[], [["Liver study, second export"], []]]
    for title, ending, quoting in itertools.product(titles, ["\r\n", "\n"], [csv.QUOTE_MINIMAL, csv.QUOTE_ALL]):
        text = as_text([*title, HEADER, *ROWS], delimiter=delimiter, lineterminator=ending, quoting=quoting)
        (tmp_path / "labels.csv").write_bytes(text.encode(encoding))
        assert cases(tmp_path) == EXPECTED, (title, ending, quoting)


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32-le"])
def test_unicode_without_its_byte_order_mark_is_refused(tmp_path, encoding):
    (study(tmp_path) / "labels.csv").write_bytes(as_text([HEADER, *ROWS]).encode(encoding))
    with pytest.raises(RefusedError, match="save it as UTF-8"):
        cases(tmp_path)


@pytest.mark.parametrize("index", [[], ["image"], HEADER[:4]])
@pytest.mark.parametrize("name", ["labels.csv", "labels.tsv", "labels.xlsx", "metadata.xlsx"])
def test_the_forms_of_pandas_give_the_same_cases(tmp_path, name, index):
    """In a workbook, pandas merges the repeated cells of an index with several levels."""
    frame = pandas.DataFrame(ROWS, columns=HEADER)
    frame = frame.set_index(index) if index else frame
    path = study(tmp_path) / name
    if path.suffix == ".xlsx":
        frame.to_excel(path, engine="openpyxl")
    else:
        frame.to_csv(path, sep="\t" if path.suffix == ".tsv" else ",")
    assert cases(tmp_path) == EXPECTED


@pytest.mark.parametrize("merged", ["", "A", "B", "C", "ABC"])
@pytest.mark.parametrize("has_masks", [False, True])
def test_merged_cells_give_the_same_cases(tmp_path, merged, has_masks):
    book = openpyxl.Workbook()
    for row in [["Liver study"], HEADER, *ROWS]:
        book.active.append(row)
    book.active.merge_cells("A1:E1")
    for column, first in itertools.product(merged, range(3, 3 + len(ROWS), 3)):
        book.active.merge_cells(f"{column}{first}:{column}{first + 2}")
    book.save(study(tmp_path, has_masks=has_masks) / "labels.xlsx")
    assert cases(tmp_path, has_masks=has_masks) == expected(has_masks)


@pytest.mark.parametrize("has_masks", [False, True])
def test_a_patient_who_is_named_only_once_loses_all_scans_by_opting_out(tmp_path, has_masks):
    rows = [["" if number % 3 else row[0], *row[1:]] for number, row in enumerate(ROWS)]
    (study(tmp_path, has_masks=has_masks) / "labels.csv").write_text(as_text([HEADER, *rows]), "utf-8")
    assert set(cases(tmp_path, has_masks=has_masks)) == {"scan0", "scan3", "scan6", "scan9"}


def expected(has_masks):
    return {name: facts[:2] if has_masks else facts for name, facts in EXPECTED.items()}


def tables_of_single_cases(root, rows):
    (root / "landmarks").mkdir()
    for number in range(250):
        (root / f"landmarks/scan{number}.csv").write_text("x,y\n1,2\n3,4\n")
    return rows


def unrelated_tables(root, rows):
    for number in range(40):
        (root / f"dose{number}.csv").write_text("kV,mAs\n120,30\n100,40\n")
    return rows


def nested_aliases(root, rows):
    levels = [f"l{level}: &l{level} [{', '.join([f'*l{level - 1}'] * 9)}]" for level in range(1, 12)]
    (root / "config.yaml").write_text("\n".join(["l0: &l0\n  - name: test", *levels]))
    return rows


def deep_json(root, rows):
    (root / "config.json").write_text('{"test": ' + "[" * 50_000 + "]" * 50_000 + "}")
    return rows


def rows_of_other_scans(root, rows):
    others = [[f"Q{number}", "training", "gutartig", f"other{number}.png", ""] for number in range(200)]
    return [rows[0], *others, *rows[1:]]


def further_columns(root, rows):
    headings = [f"feature_{number}" for number in range(200)]
    values = [[f"{line}.{number}" for number in range(200)] for line in range(len(rows))]
    return [[*cells, *row] for cells, row in zip([headings, *values[1:]], rows, strict=True)]


def a_long_cell(root, rows):
    return [*rows[:2], [*rows[2][:-1], "12 3 " * 30_000], *rows[3:]]


CHANGES = [
    tables_of_single_cases,
    unrelated_tables,
    nested_aliases,
    deep_json,
    rows_of_other_scans,
    further_columns,
    a_long_cell,
]


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("has_masks", [False, True])
def test_an_irrelevant_change_changes_no_patient_split_or_class(tmp_path, change, has_masks):
    rows = change(study(tmp_path, has_masks=has_masks), [HEADER, *ROWS])
    (tmp_path / "metadata").mkdir()
    (tmp_path / "metadata/patients.csv").write_text(as_text(rows), "utf-8")
    assert cases(tmp_path, has_masks=has_masks) == expected(has_masks)


def test_a_refusal_of_consent_counts_behind_any_number_of_columns(tmp_path):
    rows = [["patient", *(f"feature_{number}" for number in range(3000)), "consent"], ["P4", *["1"] * 3000, "no"]]
    (study(tmp_path) / "clinical.csv").write_text(as_text(rows))
    (tmp_path / "labels.csv").write_text(as_text([HEADER, *ROWS]), "utf-8")
    with pytest.raises(RefusedError, match="records consent in column 3002"):
        cases(tmp_path)


def test_a_split_counts_however_many_records_precede_its_first_mention(tmp_path):
    scans(tmp_path, [f"{{}}/scan{number}.png" for number in range(70)], has_masks=True)
    records = [{"image": f"scan{number}.png"} | ({"split": "test"} if number > 65 else {}) for number in range(70)]
    (tmp_path / "cases.json").write_text(json.dumps(records))
    tested = {name for name, (_, split) in cases(tmp_path, has_masks=True).items() if split == "test"}
    assert tested == {"scan66", "scan67", "scan68", "scan69"}


@pytest.mark.parametrize("encoding", ENCODINGS)
@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("masks/_classes.csv", "Pixel Value, Class\n0, background\n255, Läsion\n"),
        ("masks/_classes.csv", "sep=;\nClass;Pixel Value\nbackground;0.0\nLäsion;255.0\n"),
        ("masks/labels_v2.txt", '0 0 0 0 0 0 0 "Clear Label"\n255 255 0 0 1 1 1 "Läsion"\n'),
        ("dataset.json", '{"labels": {"Läsion": 255}}'),
    ],
)
def test_a_label_keeps_its_name_in_any_encoding_and_among_other_texts(tmp_path, name, text, encoding):
    scans(tmp_path, [f"{{}}/scan{number}.png" for number in range(3)], has_masks=True)
    for number in range(20):
        (tmp_path / f"masks/note{number}.txt").write_text("drawn twice")
    (tmp_path / name).write_text(text, encoding)
    assert list(open_dataset(tmp_path, Selection(task=SEGMENTATION)).table.labels) == ["Läsion"]


def patients_in_folders(root, folders, tiles):
    names = [f"{folder}/{{}}/tile_{tile:03}.png" for folder in folders for tile in range(tiles)]
    scans(root, names, has_masks=True)
    return {patient for patient, _ in cases(root, has_masks=True).values()}


@pytest.mark.parametrize("tiles", [2, 100])
def test_folders_that_are_named_like_patients_are_patients_with_any_number_of_tiles(tmp_path, tiles):
    assert patients_in_folders(tmp_path, ["P01", "P02", "P03"], tiles) == {"P01", "P02", "P03"}


def test_other_numbered_folders_are_patients_or_are_refused(tmp_path):
    folders = {"8863", "8900", "8937"}
    assert patients_in_folders(tmp_path, folders, 2) == folders
    with pytest.raises(RefusedError, match="one patient each, or many"):
        patients_in_folders(tmp_path, folders, 100)
    (tmp_path / "dataset.json").write_text('{"patientFolder": 1}')
    assert patients_in_folders(tmp_path, folders, 100) == folders


def test_a_table_counts_among_any_number_of_similar_names(tmp_path):
    study(tmp_path, has_masks=True)
    for number in range(201):
        (tmp_path / f"export{number}.csv").write_text("kV,mAs\n120,30\n")
    (tmp_path / "export77.csv").write_text(as_text([HEADER, *ROWS]), "utf-8")
    assert cases(tmp_path, has_masks=True) == expected(has_masks=True)


def test_a_list_past_its_limit_is_refused_only_if_it_may_hold_a_split(tmp_path):
    scans(tmp_path, [f"{{}}/scan{number}.png" for number in range(3)], has_masks=True)
    features = {"features": "x" * (17 << 20)}
    (tmp_path / "cases.pkl").write_bytes(pickle.dumps(features))
    assert len(cases(tmp_path, has_masks=True)) == 3
    (tmp_path / "cases.pkl").write_bytes(pickle.dumps(features | {"train": ["scan0", "scan1"], "test": ["scan2"]}))
    with pytest.raises(RefusedError, match="larger than the limit of 16 MiB"):
        cases(tmp_path, has_masks=True)


def test_a_pattern_that_fits_in_countless_ways_is_refused(tmp_path):
    scans(tmp_path, ["{}/" + "a_" * 40 + "1.png"], has_masks=True)
    declare(tmp_path, scanPath="images/*_*_*_*_{case}.png", maskPath="masks/{case}.png")
    with pytest.raises(RefusedError, match="more than 10,000 ways"):
        cases(tmp_path, has_masks=True)


def test_a_label_that_one_mask_of_thousands_has_is_found(tmp_path):
    scans(tmp_path, [f"{{}}/scan{number:04}.png" for number in range(4100)], has_masks=True)
    rare = drawing(10)
    write(tmp_path / "masks/scan0001.png", np.where(rare, 128, 0).astype(np.uint8))
    assert len(open_dataset(tmp_path, Selection(task=SEGMENTATION)).table.labels) == 2


@pytest.mark.parametrize("further_scans", [0, 20])
def test_an_opt_out_counts_however_many_scans_the_table_omits(tmp_path, further_scans):
    study(tmp_path, has_masks=True)
    scans(tmp_path, [f"{{}}/new{number}.png" for number in range(further_scans)], has_masks=True)
    (tmp_path / "patients.csv").write_text(as_text([HEADER, *ROWS]), "utf-8")
    assert cases(tmp_path, has_masks=True).keys() == EXPECTED.keys()


def test_an_opt_out_counts_if_each_patient_has_a_table(tmp_path):
    study(tmp_path, has_masks=True)
    for first in range(0, len(ROWS), 3):
        (tmp_path / f"export{first}.csv").write_text(as_text([HEADER, *ROWS[first : first + 3]]), "utf-8")
    assert cases(tmp_path, has_masks=True).keys() == EXPECTED.keys()
