"""A saved study on real nodes: an included file, test patients, an external site and training alone."""

import shutil

import pytest
from hack.federation.installation import RESEARCH, ended
from sklearn.metrics import roc_auc_score
from tests.process import study_program

from fedward_cli.records import read_result
from fedward_protocol.tensors import read_tensors

pytestmark = [pytest.mark.e2e, pytest.mark.thorough]

PROGRAM = """\
import json
import study_program

with open("conf/study.json") as file:
    study_program.CASES = json.load(file)["cases"]
study_program.main()
"""
CASES = 200


def save_job(federation, folder):
    (folder / "conf").mkdir(parents=True)
    (folder / "conf/study.json").write_text(f'{{"cases": {CASES}}}')
    (folder / "study.py").write_text(PROGRAM)
    shutil.copy(study_program.__file__, folder)
    data = federation.folder / "data"
    options = [f"--site=north={data}/north", f"--site=south={data}/south", f"--external-site=west={data}/west"]
    options += ["--include=conf/*.json", "--rounds=2", "--test-fraction=0.4", "--train-alone"]
    options += ["--set=evaluation.metric=auc", "--set=data.dataset=brats", "--set=data.format=brats2023"]
    federation.fedward(federation.hub, "run", str(folder / "study.py"), *options, f"--save={folder}/job.yaml")
    return folder / "job.yaml"


def test_the_report_of_a_study_agrees_with_scikit_learn(federation, tmp_path, monkeypatch):
    job = ("-n", RESEARCH, "-f", str(save_job(federation, tmp_path / "code")))
    federation.hub.kubectl("apply", *job)
    status = federation.wait_for_end("study")
    assert ended(status) == "Completed", status
    out = tmp_path / "out"
    federation.fedward(federation.hub, "report", "study", "-n", RESEARCH, "--out", str(out))
    federation.hub.kubectl("delete", *job)

    assert out.stat().st_mode & 0o777 == 0o700
    result = read_result(out)
    found = {(each.split, each.site, each.statistic == "gain"): each for each in result.scores if each.metric == "auc"}
    monkeypatch.setattr(study_program, "CASES", CASES)
    features, labels = study_program.data("west")
    expected = roc_auc_score(labels, features @ read_tensors(out / "model.safetensors")["weights"])
    assert result.model.round == 1
    assert found["external", "", False].value == pytest.approx(expected, abs=1e-3)
    assert found["external", "", False].cases == CASES
    assert found["test", "", False].cases == 2 * 0.4 * CASES
    assert {site for _, site, is_gain in found if is_gain and site} == {"north", "south"}
