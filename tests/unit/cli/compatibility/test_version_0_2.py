"""Plans and models that version 0.2.0 wrote keep their meaning."""

import json

import numpy as np
import pytest
from tests import releases
from tests.unit.cli.scans import write_site
from tests.unit.cli.trained_models import predict, voxels

from fedward_cli.folders.run import Folder
from fedward_cli.jobs.automatic import configure_job
from fedward_cli.jobs.loading import load_job
from fedward_cli.local.attempts import begin
from fedward_cli.local.continuation import longer_plan
from fedward_cli.local.numbering import is_run_of

SETTINGS = {
    "automatic": ["model.auto={}"],
    "with settings whose defaults have changed": [
        "model.network.name=UNet",
        "data.modalities=[CTA]",
        "data.regions={liver: [liver]}",
        "evaluation.metric=hd95",
    ],
}

BEGIN = """
import json, sys
from pathlib import Path
from fedward_cli.automatic import configure_job
from fedward_cli.job_file import load_job
from fedward_cli.runs.folder import Folder, begin

root = Path(sys.argv[1])
for name, settings in json.loads(sys.argv[2]).items():
    folder = Folder(root / name)
    folder.make()
    spec = {"model": {}, "data": {"dataset": "data"}}
    job = load_job(None, [*settings, "rounds.count=2"], {"north": root / "north"}, spec=spec)
    begin(folder, configure_job(job, print))
"""

DELIVER_AND_PREDICT = """
import sys
from pathlib import Path
from fedward_cli.automatic import configure_job
from fedward_cli.job_file import load_job
from tests.unit.cli import trained_models as models
from tests.unit.node.trainer import brats_folders, program_agent

root = Path(sys.argv[1])
brats_folders.save(root / "scans/a.nii.gz", models.draw()[0], models.AFFINE)
automatic = load_job(None, (), {"north": root / "north"}, spec={"model": {"auto": {}}, "data": {"dataset": "data"}})
plans = {
    "automatic": configure_job(automatic, print).plan(),
    "resampled": models.organ_plan(values=models.VALUES, spacing=[2, 2, 2]),
    "cta": models.organ_plan(["CTA"], models.VALUES, activation="softmax"),
}
for name, plan in plans.items():
    (root / name).mkdir()
    model = models.deliver(root / name / "model", plan, program_agent.create_model(plan, root / name))
    assert models.predict(model, root / "scans", "--out", root / name / "labels") == 0
"""


@pytest.fixture(scope="module")
def begun(tmp_path_factory):
    root = tmp_path_factory.mktemp("begun")
    write_site(root / "north")
    releases.run_python("0.2.0", BEGIN, root, json.dumps(SETTINGS))
    return root


@pytest.mark.parametrize("name", SETTINGS)
def test_the_same_command_resumes_and_continues_the_stored_plan(begun, name):
    def job(rounds):
        spec = {"model": {}, "data": {"dataset": "data"}}
        given = load_job(None, [*SETTINGS[name], f"rounds.count={rounds}"], {"north": begun / "north"}, spec=spec)
        return configure_job(given, print, folder.out)

    folder = Folder(begun / name)
    (folder.out / "rounds.jsonl").write_text('{"round": 1, "openedAt": 0, "closedAt": 1}\n')
    stored = folder.read_plan()

    assert is_run_of(folder.out, job(2))
    assert begin(folder, job(2)).plan.digest() == stored.digest()
    longer = longer_plan(folder, job(3))
    assert (longer.training, longer.evaluation) == (stored.training, stored.evaluation)


@pytest.mark.torch
@pytest.mark.extended
def test_a_model_and_its_bundle_predict_the_same_voxels(kept):
    write_site(kept.path / "north")
    kept.once(releases.run_python, "0.2.0", DELIVER_AND_PREDICT, kept.path)

    for name in ("automatic", "resampled", "cta"):
        before = voxels(kept.path / name / "labels/a.nii.gz")
        assert len(np.unique(before)) > 1
        bundle = (kept.path / name / "model/bundle").rename(kept.path / name / "bundle")
        for model in (kept.path / name / "model", bundle):
            assert predict(model, kept.path / "scans", "--out", kept.path / "today", "--overwrite") == 0
            assert np.array_equal(voxels(kept.path / "today/a.nii.gz"), before), model
