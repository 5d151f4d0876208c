"""One installation for all end-to-end tests of a run."""

from __future__ import annotations

import json
import os
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from hack.federation.installation import RESEARCH, Installation
from hack.kube.build import MISSING, binaries
from hack.kube.container_runtime import unmount_below
from hack.kube.network import CONSOLE
from tests.process.mlflow_proxy import FaultyProxy, mlflow_server
from tests.process.toy_federation import PAUSING_PROGRAM, PROGRAM

_NEEDED = ("containerd", "runc", "ctr", "nsenter", "iptables", "ip")


def pytest_collection_modifyitems(items):
    for item in items:
        if "e2e" in item.keywords:
            item.add_marker(pytest.mark.timeout(5400))  # the images may have to be built first


@pytest.fixture(scope="session")
def real_nodes():
    """Skip the test where containers cannot run."""
    missing = [name for name in _NEEDED if shutil.which(name) is None]
    if missing or os.geteuid() != 0:
        pytest.skip(f"real nodes need root and {', '.join(missing) or 'nothing else'}: scripts/prepare_*.sh")


@pytest.fixture(scope="session")
def complete_images():
    """Whether the trainer's image contains NVIDIA's libraries, as a user's does."""
    return False


@pytest.fixture(scope="session")
def bare(real_nodes, complete_images):
    """Two clusters with the hospitals' data and Fedward's images, but no installation."""
    if binaries() is None:
        pytest.skip(MISSING)
    # Sockets of pods have paths of a hundred characters at most, and pytest's own folders are long.
    folder = Path("/var/tmp/fedward-e2e")
    for left in (folder, Path("/run/fedward")):  # by a killed run
        unmount_below(left)
        shutil.rmtree(left, ignore_errors=True)
    made = Installation(folder, complete_images=complete_images)
    try:
        made.start()
        yield made
        report = os.environ.get("FEDWARD_E2E_REPORT")
        if report:
            Path(report).write_text(json.dumps(made.seconds, indent=2))
        for what, seconds in made.seconds.items():
            sys.stderr.write(f"{what}: {seconds:.1f} s\n")
    finally:
        made.stop()


@pytest.fixture(scope="session")
def mlflow(bare, tmp_path_factory):
    """A researcher's MLflow server outside of both clusters, behind a proxy with a password; it refuses connections."""
    with mlflow_server(tmp_path_factory.mktemp("mlflow")) as address:
        proxy = FaultyProxy(address, CONSOLE)
        proxy.password = "ada:a secret"
        yield proxy
        proxy.close()


@pytest.fixture(scope="session")
def federation(bare, mlflow):
    """The hub and three hospitals, installed and joined by the documented commands."""
    servers = ("--set", f"tracking.servers[0].ipBlock.cidr={CONSOLE}/32", "--set", f"tracking.ports={{{mlflow.port}}}")
    bare.install_hub("--set", f"researchNamespaces={{{RESEARCH}}},tracking.enabled=true", *servers)

    # North installs the definitions that south uses. West is in the other cluster.
    def join(*names):
        for name in names:
            bare.install_site(name, bare.invite(name))

    with ThreadPoolExecutor() as pool:
        west = pool.submit(join, "west")
        join("north", "south")
        west.result()
    return bare


@pytest.fixture(scope="module")
def plain_folders(bare):
    """Take the declared split out of the hospitals' folders, because it would stop a toy program that ignores it."""
    splits = {path: path.read_bytes() for path in bare.folder.glob("data/*/split.json")}
    for path in splits:
        path.unlink()
    yield
    for path, content in splits.items():
        path.write_bytes(content)


@pytest.fixture(scope="module")
def pausing(federation, plain_folders):
    """The `model` of a job without torch, which stays in round N while a site's data folder has a file `pause-N`."""
    files = (f"--from-file={each}" for each in (PROGRAM, PAUSING_PROGRAM))
    federation.hub.kubectl("create", "configmap", "pausing", "-n", RESEARCH, *files)
    yield {"script": {"configMap": "pausing", "entry": PAUSING_PROGRAM.name}}
    federation.hub.kubectl("delete", "configmap", "pausing", "-n", RESEARCH)
