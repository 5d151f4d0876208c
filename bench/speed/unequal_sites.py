"""Compare a job's estimate with its real duration, at three hospitals of which one has a quarter of the others' CPU.

`python -m bench unequal_sites [SPEC...]` installs the federation of the end-to-end tests, whose kubelets here enforce
CPU limits. It needs what `make e2e` needs, and an otherwise idle machine. Each SPEC is YAML whose top-level fields
replace those of a short automatic job, such as `'{rounds: {count: 12}}'`. The jobs run one after the other.
"""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import yaml
from hack.federation.installation import RESEARCH, Installation, ended, policy
from hack.kube.container_runtime import unmount_below
from hack.kube.waiting import wait_until

from bench import Row
from bench.speed.made_up_studies import write_volumes

_FOLDER = Path("/var/tmp/fedward-unequal-sites")
_SLOW = "north"
_PATIENTS = 30
_LONGEST_S = 2 * 3600


def rows(*specs: str) -> Iterator[Row]:
    changes = [yaml.safe_load(spec) for spec in specs] or [{}]
    unmount_below(_FOLDER)
    shutil.rmtree(_FOLDER, ignore_errors=True)
    federation = Installation(_FOLDER)
    try:
        _install(federation)
        for site, devices in wait_until("all have measured", lambda: _offers(federation), 1200, _are_measured).items():
            yield Row(f"{site}: CPU cores", devices["cpu"]["cores"])
            yield Row("  the default step on one core, as a class", devices["cpu"]["stepSeconds"], "s")
        for number, fields in enumerate(changes, 1):
            yield from _run(federation, f"job-{number}", fields)
    finally:
        federation.stop()


def _install(federation: Installation) -> None:
    for cluster in (federation.hub, federation.hospital):
        cluster.machine.enforces_cpu_limits = True
    federation.start()
    federation.install_hub("--set", f"researchNamespaces={{{RESEARCH}}}")
    # All trainers together must leave a core to the two clusters, or the limits would not be what slows them.
    millicores = 1000 if (os.cpu_count() or 1) >= 4 else 500
    for seed, site in enumerate(federation.sites.values()):
        scans = federation.folder / "data" / site.name
        shutil.rmtree(scans)
        write_volumes(scans, _PATIENTS, np.random.default_rng(seed), side=40)
        (dataset,) = policy(site)["datasets"]
        spec = {
            "datasets": [{"name": dataset["name"], "volume": dataset["volume"], "share": "statistics"}],
            "approval": "automatic",
            "privacy": {"exactResults": True},
            "limits": {"cpu": f"{millicores // 4 if site.name == _SLOW else millicores}m", "memory": "4Gi"},
        }
        federation.install_site(site.name, federation.invite(site.name), spec=spec)


def _offers(federation: Installation) -> dict[str, Any]:
    """Return each site's devices, once it has also inspected its data."""
    sites = federation.hub.plane.request("GET", "/apis/fedward.io/v1alpha1/federatedsites")["items"]
    statuses = {site["metadata"]["name"]: site.get("status", {}) for site in sites}
    return {name: status.get("devices") if status.get("cases") else None for name, status in statuses.items()}


def _are_measured(offers: dict[str, Any]) -> bool:
    return all(offers.values())


def _run(federation: Installation, name: str, fields: dict[str, Any]) -> Iterator[Row]:
    spec = {
        "model": {"auto": {}},
        "data": {"dataset": "brats"},
        "sites": {"names": list(federation.sites)},
        "rounds": {"count": 6},
        "training": {"localEpochs": 3},
    }
    metadata = {"name": name, "namespace": RESEARCH}
    job = {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedJob", "metadata": metadata, "spec": spec | fields}
    started = time.monotonic()
    federation.hub.kubectl("apply", "-f", "-", manifest=job)
    estimate = wait_until("a plan", lambda: federation.status(name), is_it=lambda it: "duration" in it)["duration"]
    assert not estimate["measured"]
    print(f"{name} {fields}: {estimate['message']}", flush=True)
    yield Row(f"{name}: the status's estimate", estimate["seconds"], "s")
    for phase, seconds in estimate["phases"].items():
        yield Row(f"  {phase}", seconds, "s")

    wait_until("the first round", lambda: federation.status(name), _LONGEST_S, lambda it: it.get("round") or ended(it))
    yield Row("  real time until the first round", time.monotonic() - started, "s")
    status = wait_until("the job's end", lambda: federation.status(name), _LONGEST_S, ended)
    real_s = time.monotonic() - started
    assert ended(status) == "Completed", status
    yield Row("  real duration", real_s, "s")
    yield Row("  error of the estimate", 100 * abs(estimate["seconds"] / real_s - 1), "%", 30)
