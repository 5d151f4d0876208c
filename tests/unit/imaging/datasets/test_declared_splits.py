"""A plain split is followed, one in another form stops the site, and other files stop nothing."""

import gzip
import json
import os
import pickle
import re
from collections import OrderedDict
from itertools import zip_longest

import numpy as np
import openpyxl
import pytest
from tests.unit.imaging.datasets.paired_files import NUMBERS, lay_out
from tests.unit.imaging.datasets.sites import boxes, declare, nnunet, noise, save, split_of

from fedward_imaging.datasets import Selection, explain
from fedward_imaging.datasets.opening import open_dataset
from fedward_imaging.survey import survey
from fedward_protocol.reasons import RefusedError

NAMES = [f"c{number}" for number in NUMBERS]
TRAIN, VAL, TEST = NAMES[:8], NAMES[8:10], NAMES[10:]
LISTS = {"train": TRAIN, "val": VAL, "test": TEST}
WORDS = {name: word for word, names in LISTS.items() for name in names}
FOLDS = [{"train": sorted({*NAMES} - {*NAMES[at : at + 4]}), "val": NAMES[at : at + 4]} for at in (0, 4, 8)]

LETTERS = {"training": "t", "validation": "V", "test": "X", "unused": "-", "undecided": "."}
"""A test writes the splits of its cases as one text, with these letters."""
WHOLE = "ttttttttVVXX"
TESTED = "..........XX"
DRAWN = "............"


def table(header, row):
    return [*filter(None, [header]), *(row.format(name=name, n=name[1:], word=word) for name, word in WORDS.items())]


def lists(path, row="{name}", header=()):
    rows = {word: [row.format(name=name, n=name[1:]) for name in names] for word, names in LISTS.items()}
    return {path.format(word): [*header, *own] for word, own in rows.items()}


def column(heading, *cells, file="clinical.csv"):
    """Return a table with one of the three `cells` for the cases of TRAIN, VAL and TEST."""
    by_word = dict(zip(LISTS, cells, strict=True))
    return {file: [f"case,{heading}", *(f"{name},{by_word[word]}" for name, word in WORDS.items())]}


def side_by_side(header, *columns):
    return [header, *map(",".join, zip_longest(*columns, fillvalue=""))]


def row_for_each_fold(header, row, held_out):
    """Return a table that lists every case in each of the FOLDS."""
    rows = [header]
    for at, fold in enumerate(FOLDS):
        rows += [row.format(fold=at, name=name, word=held_out if name in fold["val"] else "train") for name in NAMES]
    return rows


def put(root, files):
    for name, content in files.items():
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        if isinstance(content, bytes):
            path.write_bytes(content)
        else:
            path.write_text(json.dumps(content) if path.suffix == ".json" else "\n".join(content))


def read(root, files, targets=None):
    """Add files to a dataset, and return the splits of its cases and the number of warnings about them."""
    put(root, files)
    dataset = open_dataset(root, Selection.for_check(targets=targets))
    assert not list(dataset.unread_declarations())
    warnings = [each for each in dataset.table.notices if each.code == "SplitNotApplied"]
    assert not any("Meier" in each.message + each.remedy for each in warnings)
    return "".join(LETTERS[each.split] for each in dataset.declared()), len(warnings)


def first_name(value):
    return next(iter(value)) if isinstance(value, dict) else None


@pytest.fixture
def root(tmp_path):
    return lay_out(tmp_path, "images/c{n}.png", "masks/c{n}.png")


@pytest.mark.parametrize(
    "files",
    [
        lists("ImageSets/{}.txt") | {"ImageSets/trainval.txt": TRAIN + VAL},
        lists("Meier_{}_list.txt", "D:\\old\\{name}.npy.h5 1"),
        lists("lists/{}/ids.lst", "JPEG/{name}.jpg Drawn/{name}.png"),
        lists("{}_v9A.txt", "7 {name}.png positive north"),
        lists("{}.csv", "0,{name},21", [",image,age"]),
        lists("{}_patients.txt", "{n}"),
        {"split.json": LISTS | {"test": [*TEST, "c99"], "seed": 12}},
        {"Split.json.txt": [json.dumps(LISTS)]},
        lists("{}_vol.txt", "case00{n}"),
        {"padded.csv": table("case,split", "{name},{word}\0")},
        {"test.txt": ["10. c20", "11. c21"], "val.txt": ["10 c18", "11 c19", "12 c99"], "train.txt": TRAIN},
        lists("lists/{}/liver.txt"),
        lists("ids.{}"),
        {"usage.csv": [row.replace("test", "Independent test") for row in table("case,usage", "{name},{word}")]},
        {"Meier/split.json": LISTS},
        {"by_case.json": WORDS},
        {"records.json": {"cases": {name: {"age": 12, "subset": word} for name, word in WORDS.items()}}},
        {"wide.csv": [",".join([word, *names]) for word, names in LISTS.items()]},
        {"data.json": {word: [{"image": [f"/x/{name}_0000.nii"]} for name in names] for word, names in LISTS.items()}},
        {
            f"coco_{word}.json": {
                "images": [{"id": 10, "file_name": f"{name}.png"} for name in names],
                "annotations": [{"id": 11}],
            }
            for word, names in LISTS.items()
        },
        {"site-1.json": {"train": TRAIN[:4], "val": VAL}, "site-2.json": {"train": TRAIN[4:], "test": TEST}},
        {"sections.txt": ["[Training]", *TRAIN, "# Validation (2)", *VAL, "Hold-out", *TEST]},
        lists("{}_renamed.txt", "/content/images/c%{n}.jpg"),
        column("cohort", "training", "internal validation", "External validation"),
        {"columns.tsv": ["val\ttest", "c18\tc20", "c19\tc21"]},
        {"slides.csv": side_by_side("train_slide,val_slide,test_slide", TRAIN, VAL, TEST)},
        {
            "bags.csv": side_by_side(
                "train,train_label,val,val_label,test,test_label", TRAIN, "01" * 4, VAL, "01", TEST, "01"
            )
        },
        {"headless.csv": table("", "{word},{name}.png,1")},
        {"spaced.txt": table("", "{name} {word}")},
        {"numbers.csv": table("Patient ID;Manufacturer;Split", "{n};10;{word}")},
        {"train_test_split": table("image,fold,fold2", "{name},{word},{word}_0")},
        {"packed.csv.gz": gzip.compress("\n".join(table("dicom_id,split", "{name},{word}")).encode())},
        {"labels.csv": table("case,Gleason score,cohort", "{name},7,{word}")},
    ],
    ids=first_name,
)
def test_a_split_is_followed_in_a_plain_form(root, files):
    assert read(root, files) == (WHOLE, 0)


def test_sheets_may_be_named_after_the_splits(root):
    workbook = openpyxl.Workbook()
    for word, names in LISTS.items():
        sheet = workbook.create_sheet(word)
        for name in ("Case", *names):
            sheet.append([name])
    workbook.save(root / "cohort.xlsx")
    assert read(root, {}) == (WHOLE, 0)


@pytest.mark.parametrize(
    ("files", "splits", "warnings"),
    [
        ({"train_val_list.txt": TRAIN + VAL, "test_list.txt": TEST}, TESTED, 0),
        ({"split.json": {"training": TRAIN, "validation": [], "test": TEST}}, "........--XX", 0),
        ({"split.json": {"training": NAMES, "validation": []}}, "tttttttttttt", 0),
        ({"split.json": {"training": [], "validation": VAL}}, "--------VV--", 0),
        ({"split.csv": [row.replace("train", "A") for row in table("case,group", "{name},{word}")]}, DRAWN, 1),
        ({"testdata.txt": TEST}, TESTED, 0),
        ({"Hold-Out.txt": ["c20, second opinion", "c21, blurred"]}, TESTED, 0),
        ({"test.txt": ["['c17' 'c18' 'c19'", " 'c20' 'c21']"]}, ".......XXXXX", 0),
        ({"test.txt": ["c17, c18, c19,", "c20, c21"]}, ".......XXXXX", 0),
        ({"test.txt": ["18, 19", "20, 21"]}, DRAWN, 1),
        (column("is_valid", 1, 0, 1), DRAWN, 1),
        ({"train.txt": TRAIN, "test.txt": TEST, "needs_validation.txt": VAL}, "........--XX", 1),
        ({"short.csv": ["case,set", "c19,Tr", "c20,Ts", "c21,Ts"]}, TESTED, 0),
        (lists("{}.txt", "{name} 0.{n}"), WHOLE, 0),
        ({"test.txt": ["Smith", "Jones"]}, DRAWN, 1),
        ({"results/summary.json": {"test": {"c10": {"Dice": 0.8}}, "val": {"c11": 0.7}}}, DRAWN, 1),
        ({"results/val_dice.csv": ["case,dice", "c10,0.8"]}, DRAWN, 1),
        ({"results/test.csv": ["image,y_true,y_pred", "c10,1,0"]}, DRAWN, 1),
        ({"results/val.txt": ["c10 0.81", "c11 0.75"]}, DRAWN, 1),
        ({"quality.csv": table("case,status,remark", "{name},valid,PCR test positive")}, DRAWN, 1),
        ({"train_ill.txt": TRAIN[:4], "val_ill.txt": VAL, "train_fit.txt": TRAIN[4:], "test_fit.txt": TEST}, WHOLE, 0),
        ({"sizes.csv": ["train,val,test", "20,10,11"]}, DRAWN, 1),
        ({"test_labels.txt": ["10 liver", "11 tumour"]}, DRAWN, 1),
        ({"valid_files.txt": NAMES[1:]}, DRAWN, 1),
        ({"evaluation.csv": ["case,grade", "c10,1", "c11,2"]}, DRAWN, 1),
        ({"train.txt": TRAIN}, "........----", 0),
        ({"val.txt": VAL}, "ttttttttVVtt", 0),
        ({"test.txt": [*TEST, "cl9"]}, TESTED, 1),
        ({"a.csv": ["case,split", "c10,train", "c11,external", "c12,", "c13,test"]}, ".-.X........", 0),
        ({"split.json": LISTS, "old/test.txt": ["c10"]}, WHOLE, 1),
        ({"a.json": LISTS, "dataset.json": {"patients": {"c10": "P", "c18": "P"}}}, "-tttttttVVXX", 0),
        ({"Meier.json": {"train": ["P1", "P2"], "test": ["P3"]}}, DRAWN, 1),
        ({"positions.json": {"train": list(range(10)), "test": [10, 11]}}, DRAWN, 1),
        ({"Meier split.pdf": b"%PDF"}, DRAWN, 1),
        ({"val.csv": ["image,MEL,NV", "c11,0.3,0.7"]}, DRAWN, 1),
        ({"train_indexes.csv": ["indexes", "0", "12"], "test_indexes.csv": ["indexes", "10"]}, DRAWN, 1),
        ({"dataset.json": {"labels": {"test": [10, 255]}}}, DRAWN, 0),
        ({"test_notes.txt": ["c10 looks odd"]}, DRAWN, 1),
        ({"README.txt": ["Our scans.", "test: c20, c21"]}, DRAWN, 1),
        ({"cases.csv": table("case,split,dice", "{name},{word},0.8")}, DRAWN, 1),
    ],
    ids=first_name,
)
def test_partial_and_overruled_splits_and_files_with_other_purposes(root, files, splits, warnings):
    assert read(root, files) == (splits, warnings)


def refusal_of(root, files):
    """Return what the site is told, and the lines for dataset.json that it is offered."""
    with pytest.raises(RefusedError, match="splitFrom") as refused:
        read(root, files)
    assert "Meier" not in str(refused.value)
    explanation = explain(refused.value)
    lines = re.findall(r'"split\w+": (?:\[.*?\]|".*?")', explanation)
    return explanation, [json.loads(f"{{{line}}}") for line in lines]


@pytest.mark.parametrize(
    "files",
    [
        {"Meier.yaml": ["val: [c18, c19]", "test:", "  - c20", "  - c21"]},
        {"config.toml": ["val = [18, 19]", "test = [20, 21]"]},
        {"rows.jsonl": table("", '{{"file": "{name}.png", "split": "{word}"}}')},
        {"broken.jsonc": ["// a comment", json.dumps(LISTS)]},
        {"notes.txt": [" ".join([f"{word}:", *names]) for word, names in LISTS.items()]},
        {"test.yaml": ["- 20", "- 21"]},
        {"test_berlin.yaml": ["- 20", "- 21"]},
        {"test_config.yaml": ["ids: [20, 21]"]},
        {"testChannels_t1.cfg": [f"../images/{name}.png" for name in TEST]},
        {"test.txt": ["c18 - c21"]},
        {"split.json": {"test": TEST, "external": VAL}},
        {"split.json": [NAMES]},
        {"splits.npz": b"?"},
        {"holdout.txt": ["4711"]},
    ],
    ids=first_name,
)
def test_a_split_in_another_form_stops_until_it_is_ignored(root, files):
    explanation, [line] = refusal_of(root, files)
    assert first_name(files) in explanation
    assert read(root, {"dataset.json": line}) == (DRAWN, 0)


@pytest.mark.parametrize(
    ("files", "choices"),
    [
        (column("is_test", 0, 0, 1), [DRAWN, TESTED]),
        (column("cohort", "training", "internal validation", "temporal validation"), [DRAWN, "ttttttttVVVV"]),
        ({"test.txt": NAMES}, [DRAWN, "XXXXXXXXXXXX"]),
        ({"Meier.json": LISTS, "test.txt": ["c10"]}, [WHOLE, "X...........", DRAWN]),
        (column("split,subset", "train,test", "val,train", "test,train"), [WHOLE, "XXXXXXXX....", DRAWN]),
        ({"split.json": LISTS | {"train": NAMES}}, [DRAWN]),
    ],
    ids=["flags", "cohorts", "every case", "two files", "two columns", "two lists"],
)
def test_an_unclear_or_disputed_split_stops_with_a_line_for_each_choice(root, files, choices):
    _, lines = refusal_of(root, files)
    assert [read(root, {"dataset.json": line}) for line in lines] == [(splits, 0) for splits in choices]


def test_notes_scripts_and_settings_stop_nothing(tmp_path):
    for folder, numbers in (("train", NUMBERS[:8]), ("valid", NUMBERS[8:11]), ("test", NUMBERS[11:])):
        lay_out(tmp_path, folder + "/images/c{n}.png", folder + "/masks/c{n}.png", numbers)
    files = {
        "README.md": ["train: c10, c11", "test: c21", "c12 is an example."],
        "train.py": [f"TEST = {TEST}"],
        "evaluate": ["#!/bin/sh", "train=c10.png", "test=c11.png"],
        "data.yaml": ["train: ../train/images", "val: ../valid/images", "test: test", "size: [10, 12]"],
        "train_config.yaml": ["train: {channels: [10, 12]}", "val: {batch: 2}"],
        "test_config.toml": ["strides = [10, 12]"],
        "sizes.yaml": ["train: [10, 10]", "val: [12, 12]"],
    }
    assert read(tmp_path, files) == ("ttttttttVVVX", 0)


@pytest.mark.parametrize(
    "files", [{"exclude.toml": ["ids = [12, 13]"]}, {"exclude.yaml": ["- id: 12"]}], ids=first_name
)
def test_an_exclusion_stops_in_a_form_that_no_split_may_have(tmp_path, files):
    put(lay_out(tmp_path, "images/{n}.png", "masks/{n}.png"), files)
    with pytest.raises(RefusedError, match="excluded cases"):
        survey(tmp_path)


def test_a_readme_that_divides_most_cases_gets_a_warning(root):
    assert read(root, {"README.txt": [f"{word}: {', '.join(names)}" for word, names in LISTS.items()]}) == (DRAWN, 1)


@pytest.mark.parametrize(
    ("files", "followed", "ignored"),
    [
        ({"needs_validation.txt": VAL}, "ttttttttVVtt", DRAWN),
        ({"interrater_test.txt": TEST, "val.txt": VAL}, WHOLE, "ttttttttVVtt"),
        (column("training", "yes", "yes", "no"), TESTED, DRAWN),
        (
            {"test_seen.txt": ["c20"], "test_unseen.txt": ["c21"], "train.txt": TRAIN, "val.txt": VAL},
            WHOLE,
            "ttttttttVV--",
        ),
        ({"train.txt": TRAIN, "needs_validation.txt": VAL}, "ttttttttVV--", "........----"),
        ({"train_failed.txt": ["c10"], "val_failed.txt": ["c11"]}, "tV----------", DRAWN),
        ({"test.csv": ["case,probability", "c20,high", "c21,low"]}, TESTED, DRAWN),
        (column("in_test", 0, 0, 1), TESTED, DRAWN),
        (column("test", 0, 0, 1), TESTED, DRAWN),
        (column("comment", "", "", "test"), TESTED, DRAWN),
        (column("cohort", "discovery", "discovery", "test", file="labels.csv"), TESTED, DRAWN),
        (column("cohort", "training", "training", "external"), "..........--", DRAWN),
    ],
    ids=first_name,
)
def test_a_doubtful_source_gets_one_warning_whose_lines_follow_and_ignore_it(root, files, followed, ignored):
    assert read(root, files) == (ignored, 1)
    notices = open_dataset(root, Selection.for_check()).table.notices
    [lines] = (each.hint.splitlines() for each in notices if each.code == "SplitNotApplied")
    for line, splits in zip(lines, (followed, ignored), strict=True):
        assert read(root, {"dataset.json": json.loads(f"{{{line}}}")}) == (splits, 0)


def test_a_case_that_one_source_leaves_out_does_not_train_for_another(root):
    files = {"a.json": LISTS, "b.csv": ["case,split", "c10,unusable", "c11,train"]}
    assert read(root, files) == ("-tttttttVVXX", 0)


def test_the_warning_about_unlisted_cases_quotes_a_name_that_fits_none(root):
    put(root, {"train.txt": TRAIN + VAL, "test.txt": ["c20", "x21"]})
    [warning] = (each for each in survey(root).notices if each.code == "CasesLeftOut")
    assert "x21" in warning.hint
    assert "x21" not in warning.message + warning.remedy


def test_a_table_of_classes_has_the_same_rule_for_cohorts(tmp_path):
    def cohorts(last):
        return column("grade,split", "a,train", "b,internal validation", f"a,{last} validation", file="labels.csv")

    assert read(lay_out(tmp_path, "images/c{n}.png", ""), cohorts("external"), {"grade": ()}) == (WHOLE, 0)
    with pytest.raises(RefusedError, match="cohorts"):
        read(tmp_path, cohorts("temporal"), {"grade": ()})


def test_a_table_of_cases_has_the_same_rule_for_cohorts(root):
    rows = table("image,mask,split", "images/{name}.png,masks/{name}.png,{word}")
    rows = [row.replace("test", "external validation") for row in rows]
    assert read(root, {"cases.csv": rows, "dataset.json": {"caseTable": "cases.csv"}}) == (WHOLE, 0)


def test_stray_files_change_nothing(root):
    strays = {
        "history.csv": ["epoch,train,val", "10,0.5,0.6", "11,0.4,0.5"],
        "curves.json": {"train": [0.5, 0.4], "val": [0.6, 0.5]},
        "y_test.txt": ["10", "11", "11", "10"],
        "exclusion_criteria.txt": ["10. Younger than 18.", "11) Age <18 years"],
        "config.yaml": ["train: images", "val: images", "test:", "  epochs: 12"],
        "README.md": ["## Training", "Run the script.", "## Testing", "Submit your masks."],
        "data.yaml": ["train: ../train/images", "val: ../valid/images"],
        "README.txt": ["train: 20 images", "test: 12 images"],
        "remarks.csv": table("case,remark", "{name},PCR test positive"),
        "train_failed.txt": ["c10", "c11"],
        "excluded.txt": ["c77"],
        "excluded.csv": ["case,date", "c77,20240131"],
        "dataset - Copy.json": {"labels": {"spot": 1}},
        "empty.csv": [",,"],
    }
    assert read(root, strays) == (DRAWN, 0)


def test_a_lone_small_number_may_be_a_count_and_gets_a_warning(root):
    assert read(root, {"held_out.txt": ["12"]}) == (DRAWN, 1)


def pickled_folds(protocol):
    return pickle.dumps([OrderedDict({key: np.array(own) for key, own in each.items()}) for each in FOLDS], protocol)


@pytest.mark.parametrize(
    "files",
    [
        {"splits_final.json": FOLDS},
        *({"splits_final.pkl": pickled_folds(protocol)} for protocol in (2, 4, 5)),
        {f"tn3k-trainval-fold{at}.json": each for at, each in enumerate(FOLDS)},
        {f"fold_{at}/{word}.txt": names for at, each in enumerate(FOLDS) for word, names in each.items()},
        {f"liver_val_fold{at}.txt": each["val"] for at, each in enumerate(FOLDS)},
        {"long.csv": row_for_each_fold("case,fold,split", "{name},{fold},{word}", "val")},
        {
            "wide.csv": side_by_side(
                "fold0_train,fold0_val,fold1_train,fold1_val", *FOLDS[0].values(), *FOLDS[1].values()
            )
        },
        {"cv.csv": ["case,kFold", *(f"{name},{at // 4}" for at, name in enumerate(NAMES))]},
    ],
    ids=first_name,
)
def test_folds_decide_once_one_is_chosen(root, files):
    assert read(root, files) == (DRAWN, 1)
    assert read(root, {"dataset.json": {"validationFold": 1}}) == ("ttttVVVVtttt", 0)


@pytest.mark.parametrize(
    "files",
    [
        {"Folds.csv": row_for_each_fold("fold,mag,grp,filename", "{fold},40,{word},v1/images/{name}.png", "test")},
        {"labels.csv": row_for_each_fold("image,grade,fold,split", "{name},a,{fold},{word}", "test")},
        {f"fold{at}.json": {"train": each["train"], "test": each["val"]} for at, each in enumerate(FOLDS)},
    ],
    ids=first_name,
)
def test_folds_that_take_turns_in_the_test_hold_out_nobody_until_one_is_chosen(tmp_path, files):
    put(lay_out(tmp_path, "images/c{n}.png", ""), column("grade", "a", "b", "a", file="labels.csv"))
    assert read(tmp_path, files, {"grade": ()}) == (DRAWN, 1)
    assert read(tmp_path, {}) == (DRAWN, 1)
    assert read(tmp_path, {"dataset.json": {"validationFold": 1}}, {"grade": ()}) == ("....XXXX....", 0)


def test_the_test_cases_of_all_folds_are_held_out_without_a_choice(root):
    rows = row_for_each_fold("case,fold,split", "{name},{fold},{word}", "val")
    rows = [re.sub("(train|val)$", "test", row) if row[:3] in TEST else row for row in rows]
    assert read(root, {"long.csv": rows}) == (TESTED, 1)
    refusal_of(root, {"long.csv": [*rows[:-1], "c21,2,train"]})


@pytest.mark.parametrize("number", ["", "-1", "99"])
@pytest.mark.parametrize(("held_out", "chosen"), [("val", "ttttVVVVttXX"), ("test", "....XXXX..XX")])
def test_a_test_set_beside_the_folds_is_held_out_with_and_without_a_choice(root, number, held_out, chosen):
    rows = [
        row for row in row_for_each_fold("case,fold,split", "{name},{fold},{word}", held_out) if row[:3] not in TEST
    ]
    assert read(root, {"long.csv": [*rows, *(f"{name},{number},test" for name in TEST)]}) == (TESTED, 1)
    assert read(root, {"dataset.json": {"validationFold": 1}}) == (chosen, 0)


def test_a_case_that_every_fold_tests_by_chance_is_no_test_set(root):
    rows = row_for_each_fold("case,fold,split", "{name},{fold},{word}", "test")
    rows = [row.replace("train", "test") if row.startswith("c21") else row for row in rows]
    assert read(root, {"long.csv": rows}) == (DRAWN, 1)


def test_two_versions_of_a_split_must_agree_on_the_test(root):
    refusal_of(root, {"split_v1.json": LISTS, "split_v2.json": {"train": NAMES[2:], "test": NAMES[:2]}})


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("test.txt", ["volume_0101", "volume_0102"]),
        ("study.csv", ["case,split", "volume_0101,A", "volume_0102,B"]),
        ("splits.npz", b"?"),
        ("exclude.txt", ["40211873"]),
    ],
)
@pytest.mark.parametrize(
    ("folder", "stops"),
    [(".", True), ("lists", True), ("data/own/lists", True), ("lists/other", False), ("data/other/lists", False)],
)
def test_a_file_that_names_no_case_stops_only_near_the_way_to_the_scans(tmp_path, folder, stops, name, content):
    put(lay_out(tmp_path, "data/own/images/c{n}.png", "data/own/masks/c{n}.png"), {f"{folder}/{name}": content})
    if not stops:
        assert read(tmp_path, {})[0] == DRAWN
        return
    with pytest.raises(RefusedError) as refused:
        survey(tmp_path)
    assert name in explain(refused.value)


def test_the_labels_of_another_dataset_stop_nothing(tmp_path):
    lay_out(tmp_path, "data/benign/c{n}.png", "", NUMBERS[:6])
    lay_out(tmp_path, "data/malignant/c{n}.png", "", NUMBERS[6:])
    put(tmp_path, {"other/lists/labels.csv": ["image,grade", "volume_0101,a", "volume_0102,b"]})
    cases = open_dataset(tmp_path, Selection.for_check(targets={"grade": ()})).declared()
    assert [case.classes["grade"] for case in cases] == ["benign"] * 6 + ["malignant"] * 6


def test_a_far_file_that_names_cases_still_stops(root):
    refusal_of(root, column("split", "A", "A", "B", file="lists/other/study.csv"))


@pytest.mark.parametrize("name", ["README.md", "README.txt", "docs/evaluation.md"])
def test_sentences_with_commas_are_no_table(root, name):
    sentences = [
        "It has parts (that is, train, val, and test) in 2D, 3D, and 4D.",
        "In 2020, 5, or 6, came.",
        "In 2D, too.",
    ]
    assert read(root, {name: sentences}) == (DRAWN, 0)


def test_markdown_is_not_read_even_if_it_is_named_like_a_list(root):
    assert read(root, {"test.md": TEST}) == (DRAWN, 1)


def test_a_pickle_runs_nothing(root):
    class Call:
        def __reduce__(self):
            return os.mkdir, (str(root / "ran"),)

    refusal_of(root, {"splits.pkl": pickle.dumps({"test": [Call()]})})
    assert not (root / "ran").exists()


def test_the_check_names_the_source_and_one_line_overrides_it(tmp_path):
    for folder, numbers in (("train", NUMBERS[:10]), ("test", NUMBERS[10:])):
        lay_out(tmp_path, folder + "/images/c{n}.png", folder + "/masks/c{n}.png", numbers)
    assert read(tmp_path, {"a.json": {"val": [*VAL, "c99"], "train": TRAIN}}) == (WHOLE, 0)
    assert survey(tmp_path).account.sources["split"] == "from a.json, the folders (listed, but not in the folder: 1)"
    put(tmp_path, {"val.txt": ["c10"]})
    for choice, splits in {"a.json": WHOLE, "val.txt": "VtttttttttXX", "folders": TESTED, "none": DRAWN}.items():
        assert read(tmp_path, {"dataset.json": {"splitFrom": choice}}) == (splits, 0)
    declare(tmp_path, splitFrom="b.json")
    with pytest.raises(RefusedError, match="splitFrom"):
        survey(tmp_path)


@pytest.mark.parametrize(
    ("name", "listed"),
    [("IXI{p:03}-Guys-{n}", "10"), ("Study20_{p:03}_{n}", "10"), ("patient{p:04}_view{n}", "Patient 10")],
)
def test_a_list_may_name_patients_by_the_start_or_the_number_of_their_cases(tmp_path, name, listed):
    lay_out(tmp_path, f"images/{name}.png", f"masks/{name}.png")
    assert read(tmp_path, {"test.txt": [listed]}) == (TESTED, 0)


@pytest.mark.parametrize(
    ("rest", "held_out", "expected"),
    [
        ("Train/c", "holdout/c", (TESTED, 0)),
        ("Train/c", "testimages/c", (TESTED, 0)),
        ("Train/c", "external_validation/c", (TESTED, 0)),
        ("all/c", "holdout/c", (DRAWN, 1)),
        ("normal_", "test_", (DRAWN, 1)),
    ],
)
def test_scans_whose_path_holds_them_out_never_train_unnoticed(tmp_path, rest, held_out, expected):
    for start, numbers in ((rest, NUMBERS[:10]), (held_out, NUMBERS[10:])):
        lay_out(tmp_path, start + "{n}.png", start + "{n}_mask.png", numbers)
    assert read(tmp_path, {}) == expected


def test_a_name_means_the_scan_in_the_folder_of_its_split(tmp_path):
    lay_out(tmp_path, "test/images/{n}.png|train/images/{n}.png", "test/masks/{n}.png|train/masks/{n}.png", range(3, 6))
    assert read(tmp_path, {"a.json": {"train": [3, 4], "val": [5], "test": [3, 4, 5]}}) == ("XXXttV", 0)


@pytest.mark.parametrize("tested", ["new", "case0"])
def test_the_labelled_test_and_validation_folders_of_nnunet_are_used(tmp_path, tested):
    nnunet(tmp_path, ["case0", "case1"])
    for ending, name in (("Val", "tuned"), ("Ts", tested)):
        save(tmp_path / f"images{ending}/{name}_0000.nii.gz", noise(ending))
        save(tmp_path / f"labels{ending}/{name}.nii.gz", boxes(1, 2))
    save(tmp_path / "imagesTs/unlabelled_0000.nii.gz", noise("unlabelled"))
    split = split_of(tmp_path, test_fraction=0.2)
    assert (split.training, split.validation, split.skipped) == (["case0", "case1"], ["tuned"], 0)
    assert split.test == ["new" if tested == "new" else "imagesTs_case0"]


def test_a_missing_mask_does_not_change_the_task(root):
    put(root, {"labels.csv": ["image,sex", *(f"{name},{'FM'[at % 2]}" for at, name in enumerate(NAMES))]})
    (root / "masks/c10.png").unlink()
    assert [(each.code, each.cases) for each in survey(root, any_task=True).problems] == [("LabelMissing", ("c10",))]


@pytest.mark.parametrize(
    ("header", "row"),
    [
        ("record_id,repeat,finding", "{n},,{word}\n{n},1,\n{n},2,"),
        ("finding,image", "{word},/data/upload/1/a1b2c3{n}-{n}.png"),
    ],
    ids=["REDCap", "Label Studio"],
)
def test_the_exports_of_other_tools_name_the_scans(tmp_path, header, row):
    put(lay_out(tmp_path, "images/{n}.png", ""), {"export.csv": table(header, row.replace("{word}", "is{word}"))})
    cases = open_dataset(tmp_path, Selection.for_check(targets={"finding": ()})).table.cases
    assert [case.classes["finding"] for case in cases] == [f"is{word}" for word in WORDS.values()]


@pytest.mark.parametrize(("listed", "warnings"), [(TRAIN, 1), (NAMES, 0)])
def test_a_doubtful_training_list_gets_a_warning_if_other_cases_train_too(root, listed, warnings):
    assert read(root, {"meier_train.txt": listed}) == (DRAWN, warnings)
