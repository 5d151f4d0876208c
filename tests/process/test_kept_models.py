"""From the end of a real federation to the folder of `fedward models get`."""

import csv
import json
import subprocess
import sys

import pytest
from safetensors.numpy import load_file
from tests.process.toy_federation import documents

from fedward_cli.jobs.loading import load_job
from fedward_cli.local.run import run_local

pytestmark = pytest.mark.process

PROGRAM = """
import numpy as np
import fedward

model = {"body": np.zeros(3, "f4"), "head": np.zeros(2, "f4")}
federation = fedward.connect(model, training_cases=8, validation_cases=5)
step = {"north": 10, "south": 100}[federation.site]
for task in federation:
    task.load(model)
    dice = step / 100 if model["body"][0] == 2 else 0.0
    scores = fedward.per_case({"dice": [dice] * 5}, cases=list("abcde"), patients=list("abcde"))
    model["body"] += 1
    model["head"] += step
    task.submit(model, 8, scores)
"""


def test_each_site_keeps_the_best_model_with_its_layers_and_scores_of_that_round(tmp_path):
    program = tmp_path / "own_head.py"
    program.write_text(PROGRAM)
    documents(tmp_path, (), program)
    with (tmp_path / "job.yaml").open("a") as file:  # ends with the policy of south
        file.write("  keepCaseScores: true\n")
    changes = ("model.script.entry=own_head.py", "model.local=[head]", "sites.names=[north, south]", "rounds.count=5")
    job = load_job(tmp_path / "job.yaml", (*changes, "aggregation={algorithm: FedAvg, secure: false}"))
    assert run_local(job, tmp_path / "out").model.round == 2

    for site, step in (("north", 10), ("south", 100)):
        out = tmp_path / f"at-{site}"
        get = ("models", "get", "toy", "--from", tmp_path / "out/run/gateways" / site, "--out", out)
        subprocess.run([sys.executable, "-m", "fedward_cli.main", *get], check=True)
        assert (out / "model.safetensors").read_bytes() == (tmp_path / "out/model.safetensors").read_bytes()
        own = {name: values.tolist() for name, values in load_file(out / "site-model.safetensors").items()}
        assert own == {"body": [2, 2, 2], "head": [2 * step, 2 * step]}
        assert json.loads((out / "scores.json").read_text()) == {
            "validation": {"dice": {"mean": step / 100, "count": 5}}
        }
    assert not list(tmp_path.glob("out/run/gateways/north/**/cases.csv"))
    rows = csv.DictReader((tmp_path / "at-south/cases.csv").read_text("utf-8-sig").splitlines())
    assert {row["case"]: float(row["dice"]) for row in rows} == dict.fromkeys("abcde", 1)
