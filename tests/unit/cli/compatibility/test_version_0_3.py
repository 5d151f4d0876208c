"""Plans, cohorts, statistics, tokens and models that version 0.3.0 or a later one wrote keep their meaning."""

import csv
import json

import numpy as np
import pytest
from tests import releases
from tests.loading import load
from tests.unit.cli.scans import NAMES, write_site
from tests.unit.cli.trained_models import predict, voxels
from tests.unit.imaging.classification.factories import write_pictures
from tests.unit.protocol.job_tokens import KEY, NOW, job_token

from fedward_cli.folders.run import Folder
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.loading import load_job
from fedward_cli.local.attempts import begin
from fedward_cli.local.continuation import longer_plan
from fedward_cli.local.numbering import is_run_of
from fedward_protocol.datasets.cohort import Cohort
from fedward_protocol.datasets.enrolment import VARIABLE, CohortFolder
from fedward_protocol.datasets.inspection import Report
from fedward_protocol.job_token import verify
from fedward_protocol.plan import Data

VERSIONS = releases.each_since("0.3.0")
SLICE_NETWORKS = {"0.3.0": "ResNetUNet"} | dict.fromkeys(releases.since("0.4.0"), "MobileNetUNet")
"""What each version's automatic jobs train on slices."""
SETTINGS = {
    "segmentation": ("north", ["model.auto={}"]),
    "classification": ("pictures", ["model.auto={}", "data.targets=[{name: diagnosis}]"]),
}

STORE = """
import json, os, sys
from pathlib import Path
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.job_file import load_job
try:
    from fedward_cli.folders.run import Folder
    from fedward_cli.local.attempts import begin
except ImportError:  # 0.3.0
    from fedward_cli.runs.folder import Folder, begin
from fedward_imaging.datasets.dataset import load
from fedward_node.trainer.inspection import write_report
from fedward_protocol.datasets import enrolment, inspection
from fedward_protocol.job_token import sign
from fedward_protocol.plan import Data
from tests.unit.protocol.test_job_token import KEY, job_token

root = Path(sys.argv[1])
for task, (site, settings) in json.loads(sys.argv[2]).items():
    folder = Folder(root / task)
    folder.make()
    spec = {"model": {}, "data": {"dataset": "data"}}
    begin(folder, configure_job(load_job(None, [*settings, "rounds.count=200"], {site: root / site}, spec=spec), print))

os.environ |= {inspection.MIN_CASES_VARIABLE: "2", inspection.PARTS_VARIABLE: str(root)}
write_report(root / "pictures", "auto", root / "report")
(root / "token").write_bytes(sign(job_token(), KEY))

cohort = enrolment.CohortFolder(root / "cohort")
cohort.path.mkdir()
cohort.data.write_text(str((root / "north").resolve()))
cohort.key.write_bytes(b"k" * 32)
os.environ[enrolment.VARIABLE] = str(cohort.path)
split = load(root / "north", Data(dataset="data", modalities=["CT"]), 0, lambda _: lambda case, _: case.name)
cohort.found.rename(cohort.fixed)
(root / "split.json").write_text(json.dumps([split.training, split.validation]))
"""

DELIVER_AND_PREDICT = """
import contextlib, os, sys
from pathlib import Path
import fedward, numpy
from safetensors.numpy import load_file, save_file
from fedward.job_file import VARIABLE, Job
try:
    from fedward_cli.folders.bundles import write_classifier_bundle
    from fedward_cli.folders.run import Folder
except ImportError:  # 0.3.0
    from fedward_cli.runs.bundles import write_classifier_bundle
    from fedward_cli.runs.folder import Folder
from fedward_node.trainer.programs import classification
from fedward_protocol.classifier import scored_classes
from tests.unit.cli import trained_models as models
from tests.unit.imaging.classification.factories import classifier_plan
from tests.unit.node.trainer import brats_folders, program_agent

root = Path(sys.argv[1])
random = numpy.random.default_rng(0)
brats_folders.save(root / "scans/a.nii.gz", models.draw()[0], models.AFFINE)
slices = models.organ_plan(values=models.VALUES, patch=[32, 32, 1], spacing=[1, 1, 8])
network = slices.model.model_validate({"network": {"name": sys.argv[2]}})
plans = {
    "volumes": models.organ_plan(values=models.VALUES, spacing=[2, 2, 2]),
    "slices": slices.model_copy(update={"model": network}),
}
for name, plan in plans.items():
    (root / name).mkdir()
    first = program_agent.create_model(plan, root / name)
    if plan is plans["slices"]:  # a new head finds nothing, which would hide any change
        weights = load_file(first)
        head = {key: each.shape for key, each in weights.items() if each.shape[:1] == (len(models.REGIONS),)}
        drawn = {key: random.normal(0, len(shape) > 1, shape).astype("f") for key, shape in head.items()}
        save_file(weights | drawn, first)
    model = models.deliver(root / name / "model", plan, first)
    assert models.predict(model, root / "scans", "--out", root / name / "labels") == 0

plan = classifier_plan(args={"trained_blocks": 1})
folder = Folder(root / "classifier")
folder.make()
Job(plan.model_dump(mode="json", by_alias=True), "", (), root, initial=folder.model).write(root / "job.json")
os.environ[VARIABLE] = str(root / "job.json")
fedward.job.cache_clear()
with contextlib.suppress(SystemExit):
    classification.main()
weights = load_file(folder.model)  # a new head is zero, which would hide any change
save_file({name: each + random.normal(0, 0.02, each.shape).astype("f") for name, each in weights.items()}, folder.model)
write_classifier_bundle(folder, plan, {each.key: 0.01 for each in scored_classes(plan.data.targets)})
assert models.predict(folder.bundle, root / "pictures/images", "--out", root / "classes") == 0
"""


@pytest.fixture(scope="module", params=VERSIONS)
def stored(tmp_path_factory, request):
    root = tmp_path_factory.mktemp("stored")
    write_site(root / "north")
    write_pictures(root / "pictures", 0, 12)
    releases.run_python(request.param, STORE, root, json.dumps(SETTINGS))
    return root


@pytest.mark.parametrize("task", SETTINGS)
def test_the_same_command_resumes_and_continues_the_stored_plan(stored, task):
    def job(rounds):
        spec = {"model": {}, "data": {"dataset": "data"}}
        given = load_job(None, [*settings, f"rounds.count={rounds}"], {site: stored / site}, spec=spec)
        return configure_job(given, print, folder.out)

    site, settings = SETTINGS[task]
    folder = Folder(stored / task)
    (folder.out / "rounds.jsonl").write_text('{"round": 1, "openedAt": 0, "closedAt": 1}\n')
    plan = folder.read_plan()

    assert plan.canonical() == folder.plan.read_bytes()
    assert is_run_of(folder.out, job(200))
    assert begin(folder, job(200)).plan.digest() == plan.digest()
    longer = longer_plan(folder, job(220))
    assert (longer.training, longer.evaluation) == (plan.training, plan.evaluation)


def test_a_cohort_keeps_its_split_under_another_seed(stored, monkeypatch):
    def split():
        found = load(stored / "north", Data(dataset="data", modalities=["CT"]), 1, lambda _: lambda case, _: case.name)
        return [found.training, found.validation]

    before = json.loads((stored / "split.json").read_text())
    assert split() != before
    folder = CohortFolder(stored / "cohort")
    monkeypatch.setenv(VARIABLE, str(folder.path))
    assert split() == before
    found = Cohort.parse(folder.found.read_bytes())
    assert len(found.members) == len(NAMES)
    assert found.follows(folder.read_fixed())
    assert not list(found.notes()), "no scan or label counts as changed"


def test_the_report_of_an_inspection_is_read_with_its_statistics(stored):
    report = Report.read((stored / "report").read_text())
    assert (report.inspection.cases, report.patients, report.statistics.patients) == (12, 12, 12)
    assert "diagnosis" in [target.name.lower() for target in report.statistics.targets]


def test_a_job_token_is_valid(stored):
    assert verify((stored / "token").read_bytes(), KEY.public_key(), NOW, "north") == job_token()


@pytest.mark.torch
@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.extended
def test_segmentations_and_a_classifier_predict_the_same(kept, version):
    def classes(folder):
        with (folder / "predictions.csv").open(encoding="utf-8-sig", newline="") as file:
            return [(row["predicted"], float(row["probability_malignant"])) for row in csv.DictReader(file)]

    write_pictures(kept.path / "pictures", 0, 2)
    kept.once(releases.run_python, version, DELIVER_AND_PREDICT, kept.path, SLICE_NETWORKS[version])

    for folder in (kept.path / "volumes", kept.path / "slices"):
        before = voxels(folder / "labels/a.nii.gz")
        assert len(np.unique(before)) > 1
        assert predict(folder / "model", kept.path / "scans", "--out", folder / "labels today") == 0
        assert np.array_equal(voxels(folder / "labels today/a.nii.gz"), before), folder.name

    bundle = Folder(kept.path / "classifier").bundle
    assert predict(bundle, kept.path / "pictures/images", "--out", kept.path / "classes today") == 0
    then, today = classes(kept.path / "classes"), classes(kept.path / "classes today")
    assert len({probability for _, probability in then}) == 2
    assert today == [(name, pytest.approx(probability, abs=1e-3)) for name, probability in then]
