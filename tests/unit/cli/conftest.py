"""A valid job file as a starting point."""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from tests.unit.trainer_reading import trainer_reads_like_check as trainer_reads_like_check

from fedward_cli.jobs.job_file import JobFile
from fedward_cli.jobs.loading import load_job
from fedward_cli.main import main

GOOD = """\
apiVersion: fedward.io/v1alpha1
kind: FederatedJob
metadata: {name: glioma, namespace: research}
spec:
  model:
    network: {name: UNet}
  data:
    dataset: brats
  sites:
    names: [north, south]
  rounds:
    count: 3
    quorum: 50%
    deadline: 30s
  backoffLimit: 2
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: north}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: south}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: north}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: data/north}}
  privacy: {exactResults: true}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: south}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: data/south}}
  privacy:
    exactResults: true
    requiredFilters: [{name: normClip, maxNorm: 5}]
    budget: {epsilon: 8, delta: 1e-6}
  export: {metrics: [casesPerSecond]}
"""

Write = Callable[[str], Path]


@pytest.fixture
def good() -> str:
    return GOOD


@pytest.fixture
def write(tmp_path: Path) -> Write:
    def write_file(text: str) -> Path:
        path = tmp_path / "job.yaml"
        path.write_text(text, encoding="utf-8")
        return path

    return write_file


@pytest.fixture
def documents(write: Write) -> JobFile:
    path = write(GOOD)
    for site in ("north", "south"):
        (path.parent / "data" / site).mkdir(parents=True)
    return load_job(path)


@pytest.fixture
def command(monkeypatch, capsys):
    """Run `fedward` in this process, check its exit code, and return its `out` and `err`."""

    def run(*arguments, code=0):
        monkeypatch.setattr(sys, "argv", ["fedward", *map(str, arguments)])
        with pytest.raises(SystemExit) as ended:
            main()
        output = capsys.readouterr()
        assert ended.value.code == code, output.err
        return output

    return run
