"""Faults during a round on real clusters: the job completes without intervention."""

from __future__ import annotations

import base64
import contextlib
import itertools
import os
import signal
import time
from datetime import UTC, datetime

import numpy as np
import pytest
from cryptography import x509
from hack.federation.installation import RESEARCH, ended, has_successor, pods, volume
from hack.kube.waiting import PATIENCE_S, wait_until

from fedward_node.gateway.audit_log.audit import read_records
from fedward_protocol.tensors import read_tensors

pytestmark = [pytest.mark.e2e, pytest.mark.thorough]

_numbers = itertools.count(1)
ROUNDS = {"count": 3, "quorum": "66%", "minSites": 2, "deadline": "3m", "grace": "10s"}
"""Two of three sites close a round, so that one hospital can be offline."""


@pytest.fixture
def running(federation, pausing, request):
    """A job that stays in its second round until `resume`; `request.param` overrides fields of its spec."""
    name = f"fault-{next(_numbers)}"
    for pause in pauses(federation):
        pause.touch()
    try:
        federation.apply(name, **{"rounds": ROUNDS, "model": pausing} | getattr(request, "param", {}))
        status = federation.wait_for_round(name, 2)
        assert not ended(status), status
        yield federation, name
    finally:
        resume(federation)
        federation.hub.kubectl("delete", "fjob", name, "-n", RESEARCH, "--ignore-not-found")


def pauses(federation):
    return [federation.folder / "data" / site / "pause-2" for site in federation.sites]


def resume(federation):
    for pause in pauses(federation):
        pause.unlink(missing_ok=True)


def completes(federation, name):
    """Let the job go on, wait until it completes, and return its status."""
    resume(federation)
    status = federation.wait_for_end(name)
    shown = federation.hub.kubectl("get", "fjob,sjob,pods", "-A", "-o", "wide")
    assert ended(status) == "Completed", f"{status}\n{shown}"
    assert status["round"] == status["rounds"] == ROUNDS["count"]
    for site in federation.sites.values():
        folder = volume(site.cluster, site.namespace, "fedward-gateway-audit")
        assert ": intact, " in federation.fedward(site.cluster, "audit", "verify", str(folder))
    return status


def kill(cluster, namespace, component):
    """Send SIGKILL to a component's process."""
    (pod,) = pods(cluster, namespace, component)
    os.kill(cluster.machine.runtime.pid_of(pod), signal.SIGKILL)


def delete(cluster, namespace, component):
    """Delete a component's pods without a grace period."""
    selector = f"fedward.io/component={component}"
    cluster.kubectl("delete", "pods", "-n", namespace, "-l", selector, "--grace-period=0", "--force")


def parts(federation):
    """Return cluster, namespace and label of each component."""
    hub, hospital = federation.hub, federation.hospital
    return {
        "aggregator": (hub, RESEARCH, "aggregator"),
        "gateway": (hospital, "north", "gateway"),
        "trainer": (hospital, "north", "trainer"),
        "hub's operator": (hub, "fedward", "hub-operator"),
        "site's operator": (hospital, "north", "site-operator"),
        "ingress proxy": (hub, "fedward", "ingress-proxy"),
    }


PARTS = ("aggregator", "gateway", "trainer", "hub's operator", "site's operator", "ingress proxy")
SECURE = {"rounds": ROUNDS | {"quorum": 3}}
PLAIN = SECURE | {"aggregation": {"algorithm": "FedAvg", "secure": False}}


@pytest.mark.parametrize(("how", "running"), [(kill, {}), (delete, SECURE)], indirect=["running"])
@pytest.mark.parametrize("part", PARTS)
def test_a_job_completes_after_losing_a_component(running, part, how):
    federation, name = running
    cluster, namespace, component = parts(federation)[part]
    (lost,) = wait_until(
        "the last job's pod is gone", lambda: pods(cluster, namespace, component), is_it=lambda found: len(found) == 1
    )
    how(cluster, namespace, component)
    started = time.monotonic()
    wait_until("it is replaced", lambda: has_successor(cluster, lost))
    federation.seconds[f"{part} back after {how.__name__}"] = time.monotonic() - started
    assert federation.status(name)["attempt"] == 1
    completes(federation, name)


def test_secure_aggregation_gives_the_plain_model_although_a_site_is_killed(federation, pausing, tmp_path, request):
    hub, pause = federation.hub, federation.folder / "data/north/pause-2"

    def model_of(name):
        completes(federation, name)
        federation.fedward(hub, "report", name, "-n", RESEARCH, "--out", str(tmp_path / name))
        hub.kubectl("delete", "fjob", name, "-n", RESEARCH)
        return read_tensors(tmp_path / name / "model.safetensors")

    def is_west_ready():
        uid = federation.job("masked")["metadata"]["uid"]
        records = read_records(volume(hub, "west", "fedward-gateway-audit"))
        ready = [record["facts"] for record in records if record["event"] == "ready"]
        return any((facts["job_uid"], facts["round"]) == (uid, 2) for facts in ready)

    request.addfinalizer(lambda: hub.kubectl("delete", "fjob", "masked", "plain", "-n", RESEARCH, "--ignore-not-found"))
    pause.touch()
    try:
        federation.apply("masked", model=pausing, **SECURE)
        federation.wait_for_round("masked", 2)
        # Another site holds its update for the sum meanwhile.
        wait_until("an update is ready", is_west_ready)
        for component in ("gateway", "trainer"):
            kill(federation.hospital, "north", component)
    finally:
        pause.unlink()
    masked = model_of("masked")

    federation.apply("plain", model=pausing, **PLAIN)
    for name, values in model_of("plain").items():
        np.testing.assert_allclose(masked[name], values, atol=1e-4)
        assert not np.array_equal(masked[name], values)


OUTAGE_S = 60


@pytest.mark.parametrize("running", [{"rounds": ROUNDS | {"deadline": "45s"}}], indirect=True)
def test_a_job_completes_after_a_hospitals_network_was_down_beyond_the_deadline(running):
    federation, name = running
    network = federation.hospital.network
    network.cut()
    try:
        resume(federation)
        ends_at = time.monotonic() + OUTAGE_S
        # Two of the three hospitals are offline, so the round waits for them.
        wait_until("it is disconnected", lambda: federation.connected()["north"][0], is_it=lambda it: it == "False")
        wait_until("the outage ends", lambda: time.monotonic() > ends_at, OUTAGE_S + PATIENCE_S)
    finally:
        network.mend()
    completes(federation, name)


WIDE = {"network": {"name": "UNet", "args": {"channels": [32, 64, 128], "strides": [2, 2], "num_res_units": 1}}}
"""A network whose updates have three chunks, so that an upload can be interrupted. Its job never pauses."""


@pytest.mark.parametrize("running", [{"model": WIDE}], indirect=True)
def test_a_job_completes_after_an_upload_was_interrupted(running):
    federation, name = running
    network, spool = federation.hospital.network, volume(federation.hub, RESEARCH, f"{name}-aggregator") / "spool"
    network.slow_down(400)  # kbit a second: the hospital's two updates take a minute and a half
    try:
        wait_until("a partial upload", lambda: partial_uploads(spool))
        network.cut()
        try:
            wait_until("it is disconnected", lambda: federation.connected()["north"][0], is_it=lambda it: it == "False")
            assert partial_uploads(spool)
        finally:
            network.mend()
    finally:
        network.speed_up()
    completes(federation, name)


def partial_uploads(spool):
    """List the partially received updates of the hospital with the slow network."""
    return [file.name for file in spool.glob("*/[ns]o*.*") if 0 < file.stat().st_size < WHOLE]


WHOLE = 2_000_000
"""An update of the wide network has some 2,200,000 bytes."""


def test_a_job_completes_after_a_kubelet_was_down(running):
    federation, name = running
    machine = federation.hospital.machine
    machine.kill_kubelet()
    wait_until("the node is not ready", lambda: not machine.is_ready())
    machine.start_kubelet()
    wait_until("the node is ready", machine.is_ready)
    completes(federation, name)


def test_a_job_completes_after_a_node_was_drained(running):
    federation, name = running
    hospital = federation.hospital
    node = hospital.machine.name
    hospital.kubectl("drain", node, "--ignore-daemonsets", "--delete-emptydir-data", "--force")
    hospital.kubectl("uncordon", node)
    completes(federation, name)


def test_a_job_completes_after_a_volume_was_full(running):
    federation, name = running
    ballast = volume(federation.hub, RESEARCH, f"{name}-aggregator") / "ballast"
    fill(ballast)
    try:
        resume(federation)
        wait_until(
            "an update is refused",
            lambda: "StorageFull" in federation.hub.kubectl("logs", "-n", RESEARCH, f"job/{name}-aggregator-1"),
        )
    finally:
        ballast.unlink()
    completes(federation, name)


def fill(ballast):
    """Write a file until the disk is full."""
    with ballast.open("wb", buffering=0) as file, contextlib.suppress(OSError):
        while True:
            file.write(bytes(1 << 12))


def test_a_job_completes_after_helm_has_changed_an_annotation_in_all_charts(running):
    federation, name = running
    federation.upgrade_hub("--set", "commonAnnotations.turn=two")
    for site in federation.sites:
        federation.upgrade_site(site, "--set", "commonAnnotations.turn=two")
    completes(federation, name)


@pytest.mark.parametrize("running", [PLAIN], indirect=True)
def test_a_job_completes_after_a_certificate_expired(running):
    """The job needs all sites, or the other two would complete it before the certificate is renewed."""
    federation, name = running
    hospital = federation.hospital
    scale = ("scale", "-n", "north", "deployment/fedward-site-operator")
    federation.upgrade_hub("--set", "sites.certificateLife=45s")
    hospital.kubectl("delete", "secret", "fedward-gateway-tls", "-n", "north")
    # With a grace period, so that it releases its Lease to its successor.
    hospital.kubectl("delete", "pods", "-n", "north", "-l", "fedward.io/component=site-operator")
    try:
        wait_until("a short-lived certificate", lambda: expires_in(hospital), is_it=lambda left: 0 < left < 60)
        hospital.kubectl(*scale, "--replicas=0")
        wait_until("it has expired", lambda: expires_in(hospital), is_it=lambda left: left < 0)
        delete(hospital, "north", "gateway")
        wait_until("its site is offline", lambda: federation.site_of(name, "north").get("state") in OFFLINE)
    finally:
        federation.upgrade_hub("--set", "sites.certificateLife=720h")
        hospital.kubectl(*scale, "--replicas=1")
    completes(federation, name)


OFFLINE = ("Lost", "Offline", "Absent")


def expires_in(hospital):
    """Return the remaining lifetime of the gateway's certificate in seconds."""
    data = hospital.kubectl(
        *("get", "secret", "fedward-gateway-tls", "-n", "north", "--ignore-not-found"),
        *("-o", "jsonpath={.data.tls\\.crt}"),
    )
    if not data:
        return 0.0
    certificate = x509.load_pem_x509_certificate(base64.b64decode(data))
    return (certificate.not_valid_after_utc - datetime.now(UTC)).total_seconds()
