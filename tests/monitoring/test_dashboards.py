"""Every panel of every dashboard shows data of a small federation, scraped by a real Prometheus."""

from __future__ import annotations

import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml
from hack.kube.waiting import PATIENCE_S, wait_until
from tests.monitoring.operators import hub_page, site_page
from tests.monitoring.prometheus import CHARTS, PROMETHEUS, Prometheus, metrics_page, needs_prometheus, queries
from tests.process.toy_federation import PROGRAM, config_map

pytestmark = [pytest.mark.process, needs_prometheus]

SLOW_PROGRAM = Path(__file__).with_name("slow_program.py")
SITES = ("north", "south")
VARIABLES = {"job_namespace": "research", "job_name": "brain", "site": "north", "metric": "dice"}
JOB = """
apiVersion: fedward.io/v1alpha1
kind: FederatedJob
metadata: {name: brain, namespace: research}
spec:
  model: {script: {configMap: code, entry: slow_program.py}}
  evaluation: {metric: dice}
  data: {dataset: brats}
  sites: {names: [north, south]}
  rounds: {count: 1000, quorum: 2, deadline: 5m}
  privacy: {filters: [{name: gaussianNoise, maxNorm: 1.0, multiplier: 12}]}
"""
SITE = """
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: %(site)s}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: %(site)s}
spec:
  datasets: [{name: brats, volume: {hostPath: {path: %(folder)s}}}]
  privacy: {budget: {epsilon: 100, delta: 1.0e-2}}
"""


def addresses(folder: Path) -> list[str]:
    """Find where the aggregator and the gateways of a local run serve their metrics."""
    commands = subprocess.run(["ps", "-eww", "-o", "args"], capture_output=True, text=True, check=True).stdout
    return re.findall(rf"{folder}/.* --metrics (\S+)", commands)


@pytest.fixture(scope="module")
def prometheus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Prometheus]:
    folder = tmp_path_factory.mktemp("monitored")
    for site in SITES:
        (folder / site).mkdir()
    sites = "".join(SITE % {"site": site, "folder": folder / site} for site in SITES)
    (folder / "job.yaml").write_text(JOB + config_map(PROGRAM, SLOW_PROGRAM) + sites)
    with ExitStack() as stack:
        run = subprocess.Popen([sys.executable, "-m", "fedward_cli.main", "run", folder / "job.yaml", "--out", folder])
        stack.callback(run.wait, PATIENCE_S)
        stack.callback(run.send_signal, signal.SIGINT)
        run_pages = wait_until("all serve metrics", lambda: addresses(folder), is_it=lambda it: len(it) == 3)
        pages = [stack.enter_context(metrics_page(page)) for page in (hub_page(), site_page())]
        configuration = {
            "global": {"scrape_interval": "1s", "scrape_timeout": "1s", "evaluation_interval": "1s"},
            "rule_files": [str(path) for path in CHARTS.glob("*/rules/*.yaml")],
            "scrape_configs": [{"job_name": "fedward", "static_configs": [{"targets": [*run_pages, *pages]}]}],
        }
        (folder / "prometheus.yaml").write_text(yaml.safe_dump(configuration))
        assert PROMETHEUS is not None
        yield stack.enter_context(Prometheus(PROMETHEUS, folder / "prometheus.yaml"))


@pytest.mark.parametrize("dashboard", ["federation", "job", "site"])
def test_every_query_of_a_dashboard_returns_data(prometheus: Prometheus, dashboard: str) -> None:
    empty = queries(dashboard, **VARIABLES)

    def remaining() -> list[tuple[str, str]]:
        # Some panels have data only while a trainer trains, so each query has to return data once.
        empty[:] = [(title, query) for title, query in empty if not prometheus.query(query)]
        return empty

    wait_until("every panel has shown data", remaining, is_it=lambda left: not left)


def test_prometheus_evaluates_every_alert(prometheus: Prometheus) -> None:
    wait_until("every rule was evaluated", lambda: set(prometheus.rules().values()), is_it=lambda seen: seen == {"ok"})
