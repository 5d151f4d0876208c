"""A local run whose program outgrows one hospital's privacy budget."""

import json

import pytest
from safetensors.numpy import load_file
from tests.process.toy_federation import JOB, SITE

from fedward_cli.jobs.loading import load_job
from fedward_cli.local.run import run_local
from fedward_cli.terminal.view import View

pytestmark = pytest.mark.process

PROGRAM = """
import numpy as np
import fedward

model = {"rounds": np.zeros(1, np.float32)}
for task in fedward.connect(model, training_cases=6, validation_cases=6):
    task.load(model)
    metrics = {"dice": float(model["rounds"][0]) / 10}
    model["rounds"] += 1
    task.submit(model, 6, metrics, epsilon=3.0 * task.round * task.trains, delta=1e-5)
"""


def audit_text(folder):
    return "".join(path.read_text() for path in folder.glob("*.jsonl"))


def test_the_model_so_far_is_saved_and_validated_by_the_other_site(tmp_path):
    code = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "code"}, "data": {"toy_program.py": PROGRAM}}
    text = f"{JOB}---\n{json.dumps(code)}"
    for site in ("south", "north"):
        (tmp_path / site).mkdir()
        (tmp_path / site / "dataset.json").write_text('{"oneCasePerPatient": true}')
        text += SITE % (site, site, tmp_path / site)
    budget = "patientBudget: {epsilon: 8, delta: 1.0e-4}"
    (tmp_path / "job.yaml").write_text(budget.join(text.rsplit("exactResults: true", 1)))
    settings = (
        "sites.names=[north, south]",
        "rounds.count=5",
        "evaluation.every=5",
        "aggregation.serverMomentum=0",
        "training.differentialPrivacy.noiseMultiplier=1",
    )

    result = run_local(load_job(tmp_path / "job.yaml", settings), tmp_path / "out", view=View())

    assert (result.state, result.rounds_done, result.score) == ("Completed", 2, pytest.approx(0.2))
    assert load_file(tmp_path / "out/model.safetensors")["rounds"] == pytest.approx([2])
    assert "north" in result.ended_early
    assert ("BudgetSpent", "north") in [(each.reason, each.site) for each in result.problems]
    scored = {site for site in ("north", "south") if '"dice"' in audit_text(tmp_path / "out/audit" / site)}
    assert scored == {"south"}, "no noise covers a program's scores, so they stay at the site with the budget"
