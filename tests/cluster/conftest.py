"""Control planes for the cluster tests, and a namespace for each test."""

from __future__ import annotations

import contextlib
import functools
import itertools
import sys

import pytest
from hack.federation import gateway
from hack.federation.commands import COMMAND_MODULES, run_kubectl
from hack.federation.operators import OPERATOR_MODULES, POLICY, Federation, install_crds, jobs
from hack.kube.build import MISSING, binaries
from hack.kube.control_plane import free_ports
from hack.kube.simulated import simulated_cluster
from hack.kube.waiting import wait_until

numbers = itertools.count()


@contextlib.contextmanager
def control_plane(folder, name):
    """An API server with its controllers, scheduler and two nodes with GPUs."""
    if binaries() is None:
        pytest.skip(MISSING)
    with simulated_cluster(folder, name) as plane:
        yield plane


@pytest.fixture(scope="session", autouse=True)
def fork_servers(share):
    """Operators and commands start as forks. Those of the end-to-end tests start as a user's do."""
    share(OPERATOR_MODULES)
    share(COMMAND_MODULES)


@pytest.fixture(scope="session")
def hub(tmp_path_factory):
    """The hub's cluster, shared by all tests of a run."""
    with control_plane(tmp_path_factory.mktemp("hub"), "hub") as plane:
        yield plane


@pytest.fixture(scope="session")
def hospital(tmp_path_factory):
    """A hospital's cluster, with its own API server."""
    with control_plane(tmp_path_factory.mktemp("hospital"), "hospital") as plane:
        yield plane


@pytest.fixture(autouse=True)
def shared_clusters_run(request):
    """A process that has died, or that a failed test has left stopped, must not fail the later tests of a worker."""
    planes = [request.getfixturevalue(name) for name in ("hub", "hospital") if name in request.fixturenames]
    for plane in planes:
        plane.ensure_running()
    yield
    # The next module's fixtures are set up before this one runs again.
    for plane in planes:
        plane.ensure_running()


@pytest.fixture(scope="session")
def with_crds(hub, hospital):
    """Both clusters with Fedward's CustomResourceDefinitions."""
    for plane in (hub, hospital):
        install_crds(plane)
    return hub, hospital


@pytest.fixture
def federation(with_crds, tmp_path):
    """A federation without sites or operators; operators that a test starts are stopped after it."""
    made = Federation(*with_crds, tmp_path, next(numbers))
    try:
        made.delete_jobs()  # tests without operators leave theirs behind
        yield made
    finally:
        made.stop()
        sys.stderr.write(made.logs())  # pytest shows it where a test failed


@pytest.fixture
def running(federation):
    """A job "brain" that runs at the hub and at one hospital: federation, site, the two operators."""
    north = federation.start(POLICY)
    hub, site = federation.running
    federation.wait_for_aggregator("brain")
    wait_until("a trainer", lambda: jobs(federation.hospital, north))
    return federation, north, hub, site


@pytest.fixture
def start_gateway(federation):
    """Start the real gateway of a hospital's namespace, with its mounts in a folder; return its probes' address."""
    processes = []

    def start(namespace, folder, port):
        gateway.mount_keys(federation.hospital, namespace, folder)
        probes = f"127.0.0.1:{free_ports(1)[0]}"
        processes.append(gateway.start_gateway(folder, f"127.0.0.1:{port}", probes))
        return probes

    yield start
    for process in processes:
        process.kill()
        process.wait()


@pytest.fixture
def kubectl(hub):
    """Run kubectl against the hub."""
    return functools.partial(run_kubectl, hub)


@pytest.fixture
def namespace(kubectl):
    """A new namespace, deleted after the test."""
    name = f"test-{next(numbers)}"
    assert kubectl("create", "namespace", name).returncode == 0
    yield name
    kubectl("delete", "namespace", name, "--wait=false")
