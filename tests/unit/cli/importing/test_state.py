"""Pseudonyms, increments and interruptions."""

import csv
import gzip
import json
import os
import shutil
import signal
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest
from hack.dicom_files import save, write_rtstruct
from tests.unit.cli.importing.exports import BESIDE, INSIDE, LIVER, RULES, assert_labels, contents, write_study
from tests.unit.imaging.datasets.found import find_cases

from fedward_import.importing.workers import Workers

KILLED_AT_THE_FOURTH_FILE = """
import itertools, os, sys
from fedward_cli.main import main
moved = itertools.count(1)
def kill(event, arguments):
    if event == "os.rename" and str(arguments[1]).endswith(".nii.gz") and next(moved) == 4:
        os.kill(os.getpid(), 9)
sys.addaudithook(kill)
main()
"""


def test_no_identifier_reaches_the_data_set(run, source, out, tmp_path):
    masks = {"GTV_White": LIVER, "Liver Dr Meier": INSIDE, "Lung 03_02_60": BESIDE, "Kidney_L": BESIDE}
    person = {"PatientName": "White^Janet", "PatientID": "=mrn-4711", "SeriesDescription": "for Meier"}
    series = write_study(source / "Janet", 1, masks, **person)
    run()
    everything = b""
    for path in filter(Path.is_file, out.rglob("*")):
        everything += bytes(path.relative_to(out))
        everything += gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes()
    key = tmp_path / "state/fedward/import/key"
    for secret in ("white", "janet", "meier", "mrn-", "03_02", "20240506", series[0].StudyInstanceUID, key.read_text()):
        assert secret.encode() not in everything.lower()
    assert b"kidney_l" in everything
    [mapping] = key.parent.glob("*/mapping.csv")
    [row] = csv.DictReader(mapping.read_text().splitlines())
    assert (row["case"], row["patient_id"]) == (find_cases(out).cases[0].name, "'=mrn-4711")
    assert key.stat().st_mode & 0o77 == mapping.stat().st_mode & 0o77 == 0

    run("--state", tmp_path / "other", out=tmp_path / "second")
    assert find_cases(tmp_path / "second").cases[0].patient != find_cases(out).cases[0].patient
    assert "another state" in run("--state", tmp_path / "other", code=2)


def test_a_later_export_adds_to_its_patient_and_touches_nothing_else(run, source, out, tmp_path):
    for number in (1, 2):
        write_study(source, number, {"Liver": LIVER})
    run(rules="labels: {liver: [Liver, Leber]}\nundrawn: [tumour]")
    description = out / "dataset.json"
    description.write_text(json.dumps(json.loads(description.read_text()) | {"licence": "ours"}))
    before = {path: path.stat().st_mtime_ns for path in out.rglob("*.gz")}
    assert "2 unchanged" in run()

    later = tmp_path / "later"
    write_study(later, 3, {"Leber": INSIDE, "Aorta": BESIDE}, PatientID="id-1")
    shutil.copytree(source / "2", later / "2", ignore=shutil.ignore_patterns("drawing"))
    assert "1 added, 1 unchanged" in run(source=later)
    assert before == {path: path.stat().st_mtime_ns for path in before}
    folder = find_cases(out)
    assert (len(folder.cases), len({case.patient for case in folder.cases})) == (3, 2)
    assert (folder.undrawn, folder.notices) == (("tumour",), ())
    assert json.loads(description.read_text())["licence"] == "ours"


def test_a_new_label_keeps_the_values_and_needs_all_earlier_cases(run, source, out, tmp_path):
    for number in (1, 2):
        write_study(source, number, {"Liver": LIVER, "Lesion": BESIDE})
    run(rules="labels: {tumour: Lesion}")
    before = contents(out)
    assert "not in this source" in run(rules=RULES, source=source / "1", code=2)
    assert contents(out) == before
    run(rules=RULES)
    assert find_cases(out).label_values == {"tumour": 1, "liver": 2}
    assert_labels(out, {number: {"liver": LIVER, "tumour": BESIDE} for number in (1, 2)})


def test_new_and_corrected_contours_update_their_case(run, source, out):
    series = write_study(source, 1)
    run()
    for mask in (LIVER, BESIDE):
        drawing = write_rtstruct(source / "drawing", series, {"Liver": mask})
        drawing.SOPInstanceUID = "1.2.3"
        save(drawing)
        assert "1 labelled and 0 unlabelled" in run()
        assert_labels(out, {1: {"liver": mask}})


def test_a_killed_import_resumes_to_the_same_files(run, source, out, tmp_path):
    for number in range(3):
        write_study(source, number, {"Liver": LIVER})
    # The pipes close only once the workers have ended too.
    arguments = [sys.executable, "-c", KILLED_AT_THE_FOURTH_FILE, "data", "import", source, out]
    assert subprocess.run(arguments, capture_output=True).returncode == -signal.SIGKILL
    assert not (out / "dataset.json").exists()
    assert "1 unchanged" in run()
    run(out=tmp_path / "whole")
    assert contents(out) == contents(tmp_path / "whole")


def test_a_crash_costs_only_its_task():
    tasks = ["true", "kill -9 $PPID", "true 2", "true 3"]
    with closing(Workers(2)) as workers:
        assert dict(workers.map(os.system, tasks)) == dict(zip(tasks, [0, None, 0, 0], strict=True))


@pytest.mark.parametrize(
    ("target", "state", "message"),
    [
        ("export/out", "state", "lies in the source"),
        ("out", "export/state", "lies in the source"),
        ("out", "out/state", "lies in the dataset"),
        ("used", "state", "neither empty"),
    ],
)
def test_unsafe_folders_are_refused(run, source, tmp_path, target, state, message):
    source.mkdir()
    (tmp_path / "used/imagesTr").mkdir(parents=True)
    assert message in run("--state", tmp_path / state, out=tmp_path / target, code=2)


def test_a_shorter_export_does_not_replace_a_case_when_the_rules_gain_a_name(run, source, out):
    series = write_study(source, 1, {"Liver": LIVER})
    run(rules="labels: {liver: Liver}")
    Path(series[-1].filename).unlink()
    assert "only a part" in run(rules="labels: {liver: [Liver, Leber]}")
    assert_labels(out, {1: {"liver": LIVER}})


@pytest.mark.parametrize("damaged", ["*-*.dcm", "drawing"])
def test_a_damaged_export_does_not_remove_a_case_when_the_rules_gain_a_name(run, source, out, damaged):
    write_study(source, 1, {"Liver": LIVER})
    run(rules="labels: {liver: Liver}")
    path = max((source / "1").glob(damaged))
    os.truncate(path, path.stat().st_size - 50)
    run(rules="labels: {liver: [Liver, Leber]}", code=1)
    assert_labels(out, {1: {"liver": LIVER}})


def test_late_slices_complete_a_series_whose_files_share_a_uid(run, source, out, tmp_path):
    last = Path(write_study(source, 1, {"Liver": LIVER}, SOPInstanceUID="1.2.3")[-1].filename)
    late = last.rename(tmp_path / "late")
    run()
    late.rename(last)
    run()
    assert_labels(out, {1: {"liver": LIVER}})


def test_labels_that_another_drawing_replaces_get_a_note(run, source):
    series = write_study(source, 1, {"Lesion": INSIDE})
    run()
    write_rtstruct(source / "1/drawing", series, {"Lesion": BESIDE})
    assert "replace those of an earlier drawing" in run()


def test_workers_that_die_at_their_start_are_not_blamed_on_the_files(source, tmp_path):
    write_study(source, 1)
    script = tmp_path / "script.py"
    script.write_text("assert __name__ == '__main__'\nfrom fedward_cli.main import main\nmain()")
    result = subprocess.run([sys.executable, script, "data", "import", source, "--dry-run"], capture_output=True)
    assert result.returncode == 2
    assert b"no worker process can be started" in result.stderr
