"""Run many sites against an aggregator, the hub's operator and an API server: `python -m bench hub [SITES [METRICS]]`.

It takes `make kube`. The cluster's nodes are simulated, so the aggregator runs beside it, with the plan and the
certificate that the operator made for its pod.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import patch

from hack.federation.commands import fedward
from hack.federation.operators import Federation, end_pod, read_secret, the_pod
from hack.kube.simulated import simulated_cluster
from hack.kube.waiting import wait_until
from hack.link import Link
from hack.processes import DAY, anonymous_memory

from bench import Row
from bench.speed.federation import MB, start_sites, write_model
from bench.speed.light_site import LightSite
from bench.speed.operator import heartbeats, make_federation
from fedward_cli.folders.run import Folder
from fedward_cli.local.processes import Ports
from fedward_protocol.pki import Identity

JOB = "many"
ROUNDS = 2


def rows(sites: str = "100", metrics: str = "237") -> Iterator[Row]:
    """By default, Dice and HD95 of 117 regions, with the longest names that are allowed."""
    names = ["dice", *(f"dice_{number}_".ljust(64, "x") for number in range(1, int(metrics)))]
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as name, Ports() as stack:
        plane = stack.enter_context(simulated_cluster(Path(name) / "plane", "hub"))
        federation = make_federation(plane, plane, Path(name) / "federation")
        members = federation.register(*(f"site-{number:03}" for number in range(int(sites))))
        stack.enter_context(heartbeats(federation, members))
        address = stack.reserve()
        probes = stack.reserve()
        # The link stands in for the aggregator's Service.
        with patch.dict(os.environ, stack.enter_context(Link(address)).environment):
            operator = federation.start_hub()
        stack.callback(operator.kill)
        regions = {f"region{number}": [f"label{number}"] for number in range(1, len(names) // 2 + 1)}
        data = {"dataset": "brats", "regions": regions}
        evaluation = {"maxMetrics": max(64, len(names))}
        federation.submit(JOB, members, rounds={"count": ROUNDS}, data=data, evaluation=evaluation)
        _wait_until_running(federation)
        pod = the_pod(plane, federation.namespace, "aggregator")

        folder = Folder(Path(name) / "out")
        _write_files(federation, folder)
        digest = write_model(folder.initial, MB // 10)
        aggregator = _start_aggregator(folder, address, probes, stack)
        start_sites([LightSite(folder, site, address, False, folder.initial, digest, names) for site in members], stack)
        status = wait_until("scores of all sites", lambda: federation.get(JOB)["status"], 600, _has_scores)
        yield Row(
            f"{sites} sites x {metrics} metrics: metrics of a site in the status", len(status["sites"][0]["metrics"])
        )
        yield Row("FederatedJob with its managed fields", len(json.dumps(federation.get(JOB))) / 1e3, "kB", 1000)
        yield Row("series of the operator", _series(operator.get("/metrics")), "k", 30)
        assert aggregator.wait(600) == 0, folder.tail("aggregator")
        yield Row("operator memory", anonymous_memory(operator.process.pid) / MB, "MB")
        end_pod(plane, pod, 0)
        watched = fedward(plane, "watch", JOB, "--namespace", federation.namespace)
        assert watched.returncode == 0, watched.stdout + watched.stderr

        # Started again, it replays the journal and waits for the hub, so that its end can be scraped.
        operator.kill()
        aggregator = _start_aggregator(folder, address, probes, stack)
        yield Row("series of the aggregator", _series(wait_until("metrics", lambda: _scrape(probes))), "k", 30)
        yield Row("aggregator memory after a restart", anonymous_memory(aggregator.pid) / MB, "MB", 256)


def _wait_until_running(federation: Federation) -> None:
    try:
        wait_until("the job runs", lambda: federation.condition(JOB, "Running").get("status") == "True", 90)
    except AssertionError as error:
        error.add_note(f"{federation.condition(JOB, 'Admitted')}\n{federation.logs()[-3000:]}")
        raise


def _write_files(federation: Federation, folder: Folder) -> None:
    folder.make()
    stored = federation.hub.request("GET", f"/api/v1/namespaces/{federation.namespace}/configmaps/{JOB}-plan")
    folder.plan.write_text(stored["data"]["plan.json"])
    folder.tls("aggregator").mkdir(parents=True)
    for name, content in read_secret(federation.hub, federation.namespace, f"{JOB}-aggregator-tls").items():
        (folder.tls("aggregator") / name).write_bytes(content)
    plan = folder.read_plan()
    for site in plan.sites:
        identity = Identity(plan.federation, "site", site)
        federation.authority.issue(identity, [], datetime.now(UTC), DAY).write(folder.tls(site))
        folder.job_token(site).touch()  # only a gateway would read it


def _start_aggregator(folder: Folder, address: str, probes: str, stack: ExitStack) -> subprocess.Popen[bytes]:
    command = [sys.executable, "-m", "fedward_server", "--attempt=1", f"--listen={address}", f"--metrics={probes}"]
    command += [f"--plan={folder.plan}", f"--state={folder.aggregator}", f"--tls={folder.tls('aggregator')}"]
    with folder.log("aggregator").open("ab") as log:
        process = stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
    stack.callback(process.kill)
    return process


def _has_scores(status: dict) -> bool:
    return all("dice" in site.get("metrics", ()) for site in status["sites"])


def _scrape(address: str) -> str | None:
    try:
        with urllib.request.urlopen(f"http://{address}/metrics") as page:
            return page.read().decode()
    except OSError:
        return None


def _series(page: str) -> float:
    """Return the thousands of series."""
    return sum(not line.startswith("#") for line in page.splitlines()) / 1000
