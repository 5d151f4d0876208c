"""A damaged declaration gives the undamaged answer, or a message that names the file, on every path into a dataset.

A list that is merely shorter cannot be noticed, so no damage here leaves a valid file.
"""

import json
import os
import re
import shutil
from typing import NamedTuple

import numpy as np
import openpyxl
import pytest
from tests.file_modes import bound_by_modes
from tests.unit.cli.importing.exports import LIVER, write_study
from tests.unit.imaging.datasets.sites import noise, write
from tests.unit.node.trainer.own_programs import bundle_lists, federation_at
from typer.testing import CliRunner

from fedward_cli.data.split import split_dataset
from fedward_cli.errors import InputError
from fedward_cli.jobs.loading import load_job
from fedward_cli.jobs.site_data import opt_out_findings
from fedward_cli.main import app
from fedward_imaging.datasets import Selection, explain
from fedward_imaging.datasets.inputs import find_scans
from fedward_imaging.datasets.opening import open_dataset
from fedward_imaging.datasets.views import inspect
from fedward_protocol.datasets.enrolment import CohortFolder
from fedward_protocol.plan import Data
from fedward_protocol.reasons import RefusedError

# Six patients have two scans each, whose names do not show whose they are.
CASES = [f"s{number}" for number in range(101, 113)]
PATIENT = {case: f"P{number % 6}" for number, case in enumerate(CASES)}
GRADE = {case: ("benign", "malignant")[number % 2] for number, case in enumerate(CASES)}
TEST = ["s101", "s107"]
VALIDATION = ["s102", "s108"]
TRAINING = [case for case in CASES if case not in TEST + VALIDATION]
OPT_OUT = {"opt-out.txt": "s106\n"}


def table(**columns):
    rows = [[*columns, "note"]]
    for case in CASES:
        row = [cells[case] if isinstance(cells, dict) else cells.format(case) for cells in columns.values()]
        rows.append([*row, '"a, b"'])
    return lines(map(",".join, rows))


def lines(names):
    return "".join(f"{name}\n" for name in names)


def document(**fields):
    return json.dumps(fields, indent=1) + "\n"


class Layout(NamedTuple):
    """The files in `damaged` are damaged in turn, and those in `intact` are not."""

    scan: str
    mask: str
    damaged: dict
    intact: dict = OPT_OUT
    target: str = ""


PAIRS = ("images/{case}.png", "masks/{case}.png")
NNUNET = ("imagesTr/{case}_0000.png", "labelsTr/{case}.png")
DESCRIBED = {"channel_names": {"0": "image"}, "labels": {"background": 0, "tumour": 1}, "file_ending": ".png"}
PATIENTS = table(case="{}", patient=PATIENT)
LAYOUTS = {
    "pairs": Layout(
        *PAIRS,
        {
            "labels.csv": PATIENTS,
            "dataset.json": document(setAside=["s105"]),
            "split.json": document(training=TRAINING, validation=VALIDATION, test=TEST),
            **OPT_OUT,
        },
    ),
    "mapped patients": Layout(*PAIRS, {"dataset.json": document(patients=PATIENT)}),
    "found table": Layout(*PAIRS, {"patients.csv": PATIENTS}),
    "named table": Layout(*PAIRS, {"meta.csv": PATIENTS}, {"dataset.json": document(labelTable="meta.csv")}),
    "lists": Layout(*PAIRS, {"val.txt": lines(VALIDATION), "test.txt": lines(TEST)}),
    "exclusions": Layout(*PAIRS, {"exclude.txt": "s105\n"}),
    "consent": Layout(*PAIRS, {"consent.csv": table(case="{}", consent=dict.fromkeys(CASES, "yes") | {"s103": "no"})}),
    "table of exclusions": Layout(
        *PAIRS, {"excluded.csv": 'case,why\ns001,"a, b"\ns002,"a, b"\ns105,"a, b"\ns003,"a, b"\n'}
    ),
    "consent under another name": Layout(
        *PAIRS, {"consent_2024.csv": table(case="{}", consent=dict.fromkeys(CASES, "yes") | {"s103": "no"})}
    ),
    "table with a title": Layout(*PAIRS, {"labels.csv": f"Export\n{PATIENTS}"}),
    "table of cases": Layout(
        *PAIRS,
        {"cases.csv": table(image="images/{}.png", mask="masks/{}.png", patient=PATIENT)},
        {"dataset.json": document(caseTable="cases.csv")},
    ),
    "nnU-Net": Layout(*NNUNET, {"labels.csv": PATIENTS, "dataset.json": document(**DESCRIBED)}),
    "nnU-Net with a named table": Layout(
        *NNUNET,
        {"meta.csv": table(case="{}", person=PATIENT)},
        {"dataset.json": document(**DESCRIBED, labelTable="meta.csv", patientColumn="person")},
    ),
    "classes": Layout(
        "images/{case}.png",
        "",
        {"labels.csv": table(image="{}.png", patient=PATIENT, grade=GRADE), "test.txt": lines(TEST)},
        target="grade",
    ),
    "classes without patients": Layout(
        "images/{case}.png", "", {"labels.csv": table(image="{}.png", grade=GRADE)}, {"test.txt": lines(TEST)}, "grade"
    ),
    "class folders": Layout(
        "{grade}/{case}.png",
        "",
        {"labels.csv": PATIENTS},
        {"dataset.json": document(classFolders=["benign", "malignant"])},
        "class",
    ),
}


def build(root, layout):
    mask = np.zeros((24, 32), np.uint8)
    mask[4:12, 4:12] = 1
    for case in CASES:
        write(root / layout.scan.format(case=case, grade=GRADE[case]), noise(case, mask.shape))
        if layout.mask:
            write(root / layout.mask.format(case=case), mask)
    for name, text in (layout.intact | layout.damaged).items():
        (root / name).write_text(text)
    return root


def dangling_link(path):
    path.unlink()
    path.symlink_to(f".git/annex/objects/missing{path.suffix}")


def lfs_pointer(path):
    path.write_text(f"version https://git-lfs.github.com/spec/v1\noid sha256:{'4d7a' * 16}\nsize 412\n")


def no_permission(path):
    path.chmod(0)


def empty(path):
    path.write_text("")


def truncated(path):
    path.write_text(path.read_text()[:-4])


def trailing_comma(path):
    path.write_text(path.read_text().removesuffix("\n}\n") + ",\n}\n")


def in_line(path, number, change):
    rows = path.read_text().splitlines()
    rows[number] = change(rows[number])
    path.write_text(lines(rows))


def open_quote(path):
    """The quote runs up to that of a later cell, and hides the rows between them."""
    in_line(path, 2, lambda row: row.removesuffix('"'))


def open_quote_in_header(path):
    in_line(path, 0, lambda row: f'"{row}')


def only_quote_in_header(path):
    path.write_text('"' + path.read_text().replace('"a, b"', "none"))


def only_quote_in_last_line(path):
    path.write_text(path.read_text().replace('"a, b"', "none").removesuffix("none\n") + '"none')


def stray_comma(path):
    in_line(path, 1, lambda row: f"{row}, left")


def zeroed_end(path):
    path.write_bytes(path.read_bytes()[:-40] + bytes(40))


def too_large(path):
    os.truncate(path, 129 << 20)


UNOPENED = (dangling_link, lfs_pointer, no_permission)
OTHER_QUOTES = (open_quote_in_header, only_quote_in_header, only_quote_in_last_line)
DAMAGES = {
    ".txt": UNOPENED,
    ".json": (trailing_comma, truncated, empty, *UNOPENED),
    ".csv": (stray_comma, open_quote, truncated, zeroed_end, too_large, *OTHER_QUOTES, empty, *UNOPENED),
}
UNNOTICEABLE = {(file, empty) for file in ("consent.csv", "consent_2024.csv", "excluded.csv", "patients.csv")}
"""An empty file that nothing refers to is a list without entries."""


def selection(layout, **fields):
    targets = {layout.target: ()} if layout.target else None
    return Selection(Data(dataset="site", test_fraction=0.2), targets=targets, **fields)


def placed(dataset):
    if unread := next(dataset.unread_declarations(), None):
        raise unread.error()
    return {each.case.name: (each.patient, each.split, each.case.classes) for each in dataset.draw_unread().used}


def built_in_task(root, layout):
    return placed(open_dataset(root, selection(layout)))


def evaluation(root, layout):
    return placed(open_dataset(root, selection(layout, is_external=True)))


def unlabelled_job(root, _):
    return placed(open_dataset(root, Selection(Data(dataset="site", format="unlabelled", test_fraction=0.2))))


def scans_in(root):
    return sorted(path for path in root.rglob("*.png") if path.parent.name not in ("masks", "labelsTr"))


def program(root, _):
    files = scans_in(root)
    split = federation_at(root).split(files, patients=[file.stem for file in files])
    return [[file.name for file in part] for part in (split.training, split.validation, split.test)]


def bundle(root, _):
    found = bundle_lists(root, repr([str(path) for path in scans_in(root)]))
    return [[path.rpartition("/")[2] for path in part] for part in found]


def data_check(root, layout):
    ended = CliRunner().invoke(app, ["data", "check", str(root), *(["--target", layout.target] * bool(layout.target))])
    if ended.exit_code:
        raise InputError(ended.output, *getattr(ended.exception, "messages", ()))
    return [line for line in ended.output.splitlines() if line.startswith(("  cases", "  patients", "  opt-outs"))]


def data_split(root, _):
    out = root.with_name("sites")
    shutil.rmtree(out, ignore_errors=True)
    return [(part.cases, part.patients) for part in split_dataset(root, out, sites=2).parts.values()]


def prediction(root, _):
    return [case.name for case in find_scans([scans_in(root)[0].parent], ["image"])]


QUICK_PATHS = (built_in_task, unlabelled_job, program)
PATHS = (*QUICK_PATHS, evaluation, bundle, data_check, data_split, prediction)


class Refusal(NamedTuple):
    text: str


def outcome(path, root, layout):
    try:
        return path(root, layout)
    except RefusedError as refused:
        return Refusal(explain(refused))
    except InputError as error:
        return Refusal(" ".join(error.messages))


@pytest.fixture(scope="module")
def undamaged(tmp_path_factory):
    """Return a function that gives a layout's folder, and a path's outcome for it."""
    roots = {}
    outcomes = {}

    def look_up(name, path):
        if name not in roots:
            roots[name] = build(tmp_path_factory.mktemp("intact") / "site", LAYOUTS[name])
        if (name, path) not in outcomes:
            outcomes[name, path] = outcome(path, roots[name], LAYOUTS[name])
        return roots[name], outcomes[name, path]

    return look_up


def cells():
    """Yield each file with all of its damages on all paths, and with one damage on the quick paths."""
    turn = 0
    for name, layout in LAYOUTS.items():
        for file in layout.damaged:
            damages = [each for each in DAMAGES[file[file.index(".") :]] if (file, each) not in UNNOTICEABLE]
            for damage in damages:
                title = f"{name}-{file}-{damage.__name__}"
                yield pytest.param(name, file, damage, PATHS, id=title, marks=[pytest.mark.thorough, pytest.mark.torch])
            damages.remove(no_permission)
            turn += 1
            yield pytest.param(name, file, damages[turn % len(damages)], QUICK_PATHS, id=f"{name}-{file}-quick")


@pytest.mark.parametrize(("name", "file", "damage", "paths"), list(cells()))
def test_a_damaged_declaration_changes_nothing_or_is_named(tmp_path, undamaged, name, file, damage, paths):
    intact, _ = undamaged(name, built_in_task)
    root = shutil.copytree(intact, tmp_path / "site")
    damage(root / file)

    for path in paths:
        with bound_by_modes():
            found = outcome(path, root, LAYOUTS[name])
        if isinstance(found, Refusal):
            assert file in found.text, path.__name__
        else:
            assert found == undamaged(name, path)[1], path.__name__
    with bound_by_modes():
        if paths == PATHS and isinstance(outcome(program, root, LAYOUTS[name]), Refusal):
            assert inspect(root).obstacle


@pytest.mark.parametrize("name", [name for name in LAYOUTS if not re.search("exclusions|consent", name)])
def test_the_undamaged_layouts_can_be_used(undamaged, name):
    for path in QUICK_PATHS:
        assert not isinstance(undamaged(name, path)[1], Refusal), path.__name__


def test_a_refusal_gives_the_line_and_no_name_of_a_patient(tmp_path):
    root = build(tmp_path / "site", LAYOUTS["nnU-Net"])
    open_quote(root / "labels.csv")
    with pytest.raises(RefusedError, match=r"labels\.csv opens a quote in line 3 ") as refused:
        program(root, None)
    assert "P1" not in refused.value.detail


@pytest.mark.parametrize("damage", [stray_comma, dangling_link])
def test_without_opt_outs_a_damaged_table_that_nothing_names_gets_a_warning(tmp_path, damage):
    layout = LAYOUTS["found table"]._replace(intact={})
    root = build(tmp_path / "site", layout)
    damage(root / "patients.csv")
    notices = open_dataset(root, selection(layout)).table.notices
    assert any("patients.csv" in each.hint for each in notices)
    assert not any("patients.csv" in each.message for each in notices)


def test_a_table_of_patients_that_is_too_large_is_refused_even_if_nothing_names_it(tmp_path):
    layout = LAYOUTS["found table"]._replace(intact={})
    root = build(tmp_path / "site", layout)
    too_large(root / "patients.csv")
    with pytest.raises(RefusedError, match="limit of 128 MiB"):
        open_dataset(root, selection(layout))


def test_a_local_run_of_a_program_names_a_table_that_is_not_read(tmp_path):
    root = build(tmp_path / "site", LAYOUTS["found table"]._replace(intact={}))
    (tmp_path / "train.py").write_text("import fedward\nfedward.connect({})\n")
    job = load_job(tmp_path / "train.py", [], {"north": root})
    assert list(opt_out_findings(job)) == []
    stray_comma(root / "patients.csv")
    assert ["patients.csv" in str(each) for each in opt_out_findings(job)] == [True]


@pytest.mark.thorough
def test_a_table_above_32_mib_gives_its_patients(tmp_path):
    rows = PATIENTS + "".join(f"other{number},Q{number},{'x' * 100_000}\n" for number in range(340))
    layout = Layout(*PAIRS, {"patients.csv": rows})
    assert sorted(set(CASES) - set(built_in_task(build(tmp_path / "site", layout), layout))) == ["s106", "s112"]


def test_a_quoted_cell_may_span_lines(tmp_path):
    rows = table(case="{}", patient=PATIENT, consent="yes").replace("a, b", "first line,\nsecond line")
    layout = Layout(*PAIRS, {"labels.csv": rows})
    assert sorted(set(CASES) - set(built_in_task(build(tmp_path / "site", layout), layout))) == ["s106", "s112"]


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("dataset.json", '[{"image": "images/s101.png", "caption": "a scan"}]'),
        ("dataset.json", '{"labels": 3, "patients": 6}'),
        ("dataset.json", '{"image": "s101.png"}\n{"image": "s102.png"}\n'),
        ("dataset.json", '{"imagePath": "images", "maskPath": "masks", "resampleTo": [1, 1]}'),
        ("dataset.json", '{"patients": {"P1": ["s101", "s107"]}}'),
        ("labels.csv", "background\ntumour\n"),
        ("labels.csv", "s101.png 0 1\ns102.png 1 1\n"),
        ("labels.csv", "id,name\n0,background\n1,tumour, left\n"),
        ("labels.csv", "image,tags\ns101.png,cyst,mass\ns102.png,cyst\n"),
    ],
)
@pytest.mark.parametrize("mask", ["", PAIRS[1]])
def test_a_programs_own_file_is_accepted(tmp_path, file, text, mask):
    root = build(tmp_path / "site", Layout(PAIRS[0], mask, {file: text}, {}))
    assert sum(map(len, program(root, None))) == len(CASES)


@pytest.mark.parametrize(
    "files",
    [
        {"dataset.json": document(patients=PATIENT)},
        {"labels.csv": PATIENTS, "dataset.json": "[]"},
        {"dataset.json": document(patients=PATIENT), "labels.csv": "s101.png 0 1\n"},
        {"patients.csv": PATIENTS},
        {"patients.csv": PATIENTS, "dataset.json": document(labels=3)},
    ],
)
def test_an_opt_out_takes_the_whole_patient_although_only_the_program_can_read_the_labels(tmp_path, files):
    root = build(tmp_path / "site", Layout(PAIRS[0], "", files))
    used = {name.removesuffix(".png") for part in program(root, None) for name in part}
    assert sorted(set(CASES) - used) == ["s106", "s112"]


@pytest.mark.parametrize(
    "fields",
    [
        {"patient_pattern": "(s1)"},
        {"patients": {"nobody": "P1"}},
        {"setAside": {"a": 1}},
        {"Patients": PATIENT},
        {"patients": {"P5": ["s106", "s112"]}},
        {"patients": [{"case": "s106", "patient": "P5"}]},
        {"scanPath": "images/{pateint}/{case}.png"},
    ],
)
def test_a_wrong_field_about_patients_stops_a_program(tmp_path, fields):
    root = build(tmp_path / "site", Layout(*PAIRS, {"dataset.json": document(**fields)}))
    with pytest.raises(RefusedError, match=r"dataset\.json"):
        program(root, None)


def test_a_wrong_field_about_voxels_does_not_hide_a_test_set_from_a_program(tmp_path):
    root = build(tmp_path / "site", Layout(*PAIRS, {"dataset.json": document(resampleTo=1), "test.txt": lines(TEST)}))
    with pytest.raises(RefusedError, match=r"dataset\.json"):
        program(root, None)


def test_a_program_with_its_own_labels_cannot_list_an_excluded_case(tmp_path):
    root = build(tmp_path / "site", Layout(PAIRS[0], "", {"exclude.txt": "s105\n"}, {}))
    assert "exclude.txt" in outcome(program, root, None).text


@pytest.mark.parametrize("damage", [stray_comma, dangling_link])
def test_opt_outs_stop_a_program_with_its_own_labels_if_the_table_of_patients_is_damaged(tmp_path, damage):
    root = build(tmp_path / "site", Layout(PAIRS[0], "", {"patients.csv": PATIENTS}))
    damage(root / "patients.csv")
    assert "patients.csv" in outcome(program, root, None).text


def test_a_quote_in_the_header_below_a_title_is_refused(tmp_path):
    rows = PATIENTS.replace('"a, b"', "none")
    root = build(tmp_path / "site", Layout(*PAIRS, {"labels.csv": f'Export\n"{rows}'}))
    assert "labels.csv" in outcome(program, root, None).text


@pytest.mark.parametrize("rows", ["case,withdrawn\ns101,\ns102,,yes\n", "case,seen,consent\ns101,,yes\ns102,,yes,no\n"])
def test_a_stray_comma_does_not_hide_a_refusal(tmp_path, rows):
    root = build(tmp_path / "site", Layout(*PAIRS, {"consent.csv": rows}, {}))
    with pytest.raises(RefusedError, match=r"consent\.csv .* line 3 "):
        program(root, None)


def test_a_workbook_of_consent_is_obeyed(tmp_path):
    root = build(tmp_path / "site", Layout(*PAIRS, {}, {}))
    workbook = openpyxl.Workbook()
    workbook.active.append(["case", "consent"])
    workbook.active.append(["s101", "yes"])
    workbook.save(root / "consent.xlsx")
    assert sum(map(len, program(root, None))) == len(CASES)

    workbook.active.append(["s102", "no"])
    workbook.save(root / "consent.xlsx")
    with pytest.raises(RefusedError, match=r"consent\.xlsx .* line 3 "):
        program(root, None)


@pytest.mark.parametrize("file", ["exclude.xlsx", "labels.xlsx", "consent.xlsx"])
def test_a_damaged_workbook_stops_a_program(tmp_path, file):
    root = build(tmp_path / "site", Layout(*PAIRS, {file: "PK, and no more"}, {}))
    with pytest.raises(RefusedError, match="is damaged") as refused:
        program(root, None)
    assert f"{file} is damaged" in explain(refused.value)


def test_a_policy_with_the_format_files_does_not_hide_a_damaged_declaration(tmp_path):
    root = build(tmp_path / "site", LAYOUTS["mapped patients"])
    assert inspect(root, "files").obstacle is None
    trailing_comma(root / "dataset.json")
    assert inspect(root, "files").obstacle


def test_a_prediction_does_not_number_channels_without_their_description(tmp_path):
    root = build(tmp_path / "site", LAYOUTS["nnU-Net"])
    dangling_link(root / "dataset.json")
    with pytest.raises(RefusedError, match=r"dataset\.json"):
        prediction(root, None)


@pytest.mark.thorough
@pytest.mark.parametrize("damage", [truncated, dangling_link, lfs_pointer])
def test_a_repeated_import_does_not_replace_a_damaged_description(tmp_path, damage):
    write_study(tmp_path / "export", 0, {"Liver": LIVER})
    arguments = ["data", "import", str(tmp_path / "export"), str(tmp_path / "site"), "--workers=1"]
    variables = {"XDG_STATE_HOME": str(tmp_path / "state")}
    assert CliRunner().invoke(app, arguments, env=variables).exit_code == 0
    damage(tmp_path / "site/dataset.json")

    ended = CliRunner().invoke(app, arguments, env=variables)

    assert ended.exit_code
    assert "dataset.json" in f"{ended.output} {ended.exception}"


def test_a_truncated_cohort_is_refused_by_name(tmp_path):
    folder = CohortFolder(tmp_path)
    folder.fixed.write_text('{"key": "abc", "members": [{"case": "12')
    with pytest.raises(RefusedError, match=r"fixed\.json is damaged"):
        folder.read_fixed()
