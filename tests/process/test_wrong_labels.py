"""A run on spoiled masks, from the hospitals' folders to terminal, report and the hospitals' own pages."""

import base64
import csv
import io
import json
import re
import shutil

import pytest
from PIL import Image
from tests.e2e import lesion_pictures
from tests.process.in_process import fedward
from tests.process.patient_traces import files_naming
from tests.process.stored_files import undocumented_in_run
from tests.unit.cli.report.shown_findings import assert_same_findings

from fedward_cli.folders.run import Folder
from fedward_cli.jobs.loading import load_job
from fedward_cli.records import read_result
from fedward_protocol.parsing.yaml_text import dump_all

pytestmark = [pytest.mark.process, pytest.mark.torch, pytest.mark.extended]

SETTINGS = (
    "model.network={name: UNet, args: {spatial_dims: 2, channels: [4, 8], strides: [2], num_res_units: 1}}",
    "data.modalities=[photo]",
    "data.regions={lesion: [lesion]}",
    "data.testFraction=0.1",
    "training={patch: [32, 32], resize: true, localSteps: 15, batchSize: 4, optimizer: {lr: 0.02}}",
    "rounds.count=7",
)


@pytest.mark.usefixtures("segmentation_server")
def test_the_researcher_learns_of_a_mirrored_site_and_a_hospital_of_its_one_wrong_mask(tmp_path):
    sites = {name: tmp_path / name for name in ("north", "south")}
    lesion_pictures.write_dataset(sites["north"], 100, 30)
    lesion_pictures.write_dataset(sites["south"], 200, 8, is_mirrored=True)
    shutil.copy(sites["north"] / "labelsTr/case103.png", sites["north"] / "labelsTr/case100.png")
    description = sites["north"] / "dataset.json"
    description.write_text(json.dumps(json.loads(description.read_text()) | {"setAside": ["case101", "deleted"]}))
    documents = load_job(None, SETTINGS, sites).documents
    documents[-1]["spec"]["keepCaseScores"] = True
    (tmp_path / "job.yaml").write_text(dump_all(documents))
    out = tmp_path / "out"

    terminal = fedward("run", tmp_path / "job.yaml", "--out", out)

    north, south = read_result(out).sites
    assert (north.label_check.reason, south.label_check.reason) == ("NoCommonFault", "MasksMirrored")
    assert terminal.count(south.label_check.detail) == 2, "while the job runs, and in its summary"
    findings = assert_same_findings(terminal, out, before_training=["SetAsideUnknown"])
    assert terminal.count("SetAsideUnknown") == 2, "before training, and in a reminder"
    assert [(each.code, each.sites) for each in findings[:2]] == [
        ("MasksMirrored", ("south",)),
        ("LabelsContradicted", ("north",)),
    ]
    by_code = {each.code: each for each in findings}
    assert "MasksMisplaced" not in by_code, "it is the same fault"
    assert "model may" in by_code["LabelsContradicted"].remedy
    assert "1 at north" in by_code["CasesSetAside"].message
    assert by_code["PatientsUndeclared"].sites == ("north", "south")
    assert not re.search(r"\d patients", terminal + (out / "model-card.md").read_text())
    assert "see case100 in" in terminal
    assert "case100" not in (out / "result.json").read_text()
    assert "case100" not in (out / "report.html").read_text()
    assert 'href="run/trainers/north/labels.html"' in (out / "report.html").read_text()

    rows = list(csv.DictReader((out / "run/trainers/north/cases.csv").read_text("utf-8-sig").splitlines()))
    assert sorted(row["case"] for row in rows) == [f"case{number}" for number in range(100, 130) if number != 101]
    assert {(row["split"], bool(row["dice"])) for row in rows} == {("training", 0), ("validation", 1), ("test", 1)}
    assert [row["case"] for row in rows if row["note"]] == [rows[0]["case"]] == ["case100"]
    page = (out / "run/trainers/north/labels.html").read_text()
    assert re.findall(r"<h3>(\w+)", page) == [row["case"] for row in rows[:24]]
    assert max(Image.open(io.BytesIO(base64.b64decode(re.search('base64,([^"]+)', page)[1]))).size) == 512
    assert_same_findings(fedward("run", tmp_path / "job.yaml", "--out", out), out)
    shutil.copy2(sites["north"] / "labelsTr/case104.png", sites["north"] / "labelsTr/case100.png")
    assert "north: 1 file" in fedward("run", tmp_path / "job.yaml", "--out", out, code=2)
    check_retention(Folder(out), next(row["case"] for row in rows if row["split"] == "validation"))


def check_retention(run, patient):
    """The manual lists what a segmentation stores, and a patient can be erased from it. South keeps its scores."""
    for site in ("north", "south"):
        assert undocumented_in_run(run, site, r"\bcase[12]\d\d") == []
    assert files_naming(run.out, patient)
    fedward("audit", "patient", patient, f"--from={run.out}", "--erase")
    assert files_naming(run.out, patient) == []
    assert not (run.out / "examples/north.npz").exists()
