"""A federation of three sites that run the toy program, by the product's own local runner."""

from __future__ import annotations

import json
from pathlib import Path

from fedward_cli.jobs.job_file import JobFile
from fedward_cli.jobs.loading import load_job
from fedward_cli.local.run import run_local
from fedward_cli.records import Result
from fedward_cli.terminal.view import View

PROGRAM = Path(__file__).parent / "toy_program.py"
PAUSING_PROGRAM = PROGRAM.with_name("pausing_program.py")
SITES = ("east", "north", "south")

PROJECT = {
    PROGRAM.name: PROGRAM.read_text(),
    "saving.__init__.py": '"""A package of the program."""\n',
    "saving.checkpoint.py": """import numpy as np


def save(model, name):
    np.save("checkpoint.npy", model[name])
""",
    "train.py": """import sys

import toy_program
from saving.checkpoint import save


def work(model, site, task):
    save(model, sys.argv[1])
    return toy_program.work(model, site, task)


toy_program.main(work)
""",
}
"""A ConfigMap's data: the toy program with a package, which saves the tensor that the program's argument names."""
SAVING = {"configMap": "code", "entry": "train.py", "args": ["b"]}
CRASHING = SAVING | {"args": ["missing"]}
CRASH = "KeyError in saving/checkpoint.py, line 5"

JOB = """
apiVersion: fedward.io/v1alpha1
kind: FederatedJob
metadata: {name: toy, namespace: research}
spec:
  model: {script: {configMap: code, entry: toy_program.py}}
  evaluation: {metric: dice}
  data: {dataset: brats}
  sites: {names: [east, north, south]}
  rounds: {count: 3, quorum: 100%, deadline: 5m, grace: 5s}
  aggregation: {algorithm: FedAvgM, serverMomentum: 0.5, secure: false}
  backoffLimit: 20
"""
SITE = """
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: %s}
spec: {}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: %s}
spec:
  datasets: [{name: brats, volume: {hostPath: {path: %s}}}]
  privacy: {exactResults: true}
"""


def config_map(*files: Path) -> str:
    """Return a ConfigMap of these files."""
    data = {file.name: file.read_text() for file in files}
    return "---\n" + json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "code"}, "data": data})


def documents(folder: Path, overrides: tuple[str, ...] = (), *programs: Path) -> JobFile:
    """Write the job's file, and an empty folder of data for each site."""
    text = JOB + config_map(PROGRAM, *programs)
    for site in SITES:
        (folder / site).mkdir(parents=True, exist_ok=True)
        text += SITE % (site, site, folder / site)
    file = folder / "job.yaml"
    file.write_text(text)
    return load_job(file, overrides)


def federate(
    folder: Path, view: View | None = None, overrides: tuple[str, ...] = (), program: Path | None = None
) -> Result:
    """Run the federation in `folder`/out to its end."""
    if program is not None:
        overrides += (f"model.script.entry={program.name}",)
    job = documents(folder, overrides, *([program] if program else []))
    return run_local(job, folder / "out", view=view or View())
