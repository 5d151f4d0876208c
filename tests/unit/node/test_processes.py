"""The gateway and the trainer as processes: arguments, probes and exit codes."""

import asyncio
import json
import os
import signal
import urllib.error
import urllib.request
from datetime import timedelta

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from hack import forks
from hack.federation.gateway import write_kubectl
from hack.kube.waiting import wait_until
from tests.process.in_process import fedward
from tests.unit.node.factories import refusal_of

from fedward_cli.local.processes import SERVICES, Ports
from fedward_node.gateway.audit_log.audit import AuditLog, read_genesis, verify
from fedward_protocol.datasets.cohort import KEY_FILE
from fedward_protocol.plan import Model, Script
from fedward_protocol.reasons import Reason
from fedward_protocol.wire import federation_pb2 as pb

pytestmark = pytest.mark.process

PROGRAM = """
import fedward
import numpy as np

model = {"conv.weight": np.zeros((300, 3000), "f4"), "bias": np.zeros(7, "f4")}
for task in fedward.connect(model, training_cases=20, validation_cases=5):
    task.load(model)
    for values in model.values():
        values += 1
    task.submit(model, samples=20, steps=40, loss=0.25)
"""


@pytest.fixture
def python(share):
    """Return what takes the place of `python -m`. The test of a whole job starts its processes as in a pod instead."""
    share(SERVICES)
    return forks.python(SERVICES)


@pytest.fixture
async def start(tmp_path, python):
    """Start modules as processes, which are killed after the test."""
    started = []

    async def start(*arguments):
        environment = {**os.environ, "OMP_NUM_THREADS": "1"}
        log = (tmp_path / f"log-{len(started)}").open("wb")
        process = await asyncio.create_subprocess_exec(*python, *arguments, stderr=log, env=environment)
        started.append(process)
        return process

    yield start
    for process in started:
        if process.returncode is None:
            process.kill()
            await process.wait()


@pytest.fixture
async def gateway(site, start, tmp_path):
    """Replace the site's gateway by a process; return a function that starts it."""
    await site.server.stop(None)
    key = site.operator.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    (tmp_path / "operator").mkdir()
    (tmp_path / "operator/operator.pub").write_bytes(key)
    files = {"state": "state", "audit": "audit", "tls": "tls", "operator-key": "operator/operator.pub"}
    with Ports() as ports:
        address, site.probes = ports.reserve(), ports.reserve()
        site.port = int(address.rpartition(":")[2])
        options = [f"--{name}={tmp_path / file}" for name, file in files.items()]
        yield lambda: start("fedward_node.gateway", f"--listen={address}", f"--metrics={site.probes}", *options)


@pytest.fixture
def trainer(site, start, tmp_path):
    async def trainer(**fields):
        site.plan = site.plan.model_copy(update={"model": Model(script=Script(files={"train.py": PROGRAM}))})
        (tmp_path / "plan.json").write_bytes(site.plan.canonical())
        (tmp_path / "job-token").write_bytes(site.envelope(**fields))
        (tmp_path / KEY_FILE).write_bytes(b"k" * 32)
        (tmp_path / "ca.pem").write_bytes(site.authority.ca_pem)
        files = {"plan": "plan.json", "job-token": "job-token", "data": "", "state": "trainer", "gateway-ca": "ca.pem"}
        options = [f"--{name}={tmp_path / file}" for name, file in files.items()]
        return await start("fedward_node.trainer", "run", f"--gateway=127.0.0.1:{site.port}", *options)

    return trainer


@pytest.mark.parametrize("python", [forks.PLAIN], ids=["as in a pod"])
async def test_a_job_completes_and_sigterm_stops_the_gateway(site, hub, gateway, trainer, model):
    ref = pb.ModelRef(round=0, digest=model[1], nbytes=model[0].stat().st_size)
    hub.instruction = pb.HubMessage(train=pb.Train(round=1, model=ref))
    service, agent = await gateway(), await trainer()
    await hub.until(lambda: hub.complete)
    hub.send(pb.HubMessage(finish=pb.Finish()))
    assert await agent.wait() == 0
    page = await asyncio.to_thread(urllib.request.urlopen, f"http://{site.probes}/metrics")
    released = 'fedward_gateway_released_total{job_name="brain",job_namespace="research",site="mercy"} 1.0'
    text = page.read().decode()
    assert released in text
    assert "fedward_gateway_certificate_not_after_timestamp_seconds" in text
    service.send_signal(signal.SIGTERM)
    assert await service.wait() == 0


async def ask(site, path):
    """Return status and text of a probe, once the gateway listens."""
    url = f"http://{site.probes}{path}"
    while True:
        try:
            page = await asyncio.to_thread(urllib.request.urlopen, url)
            return page.status, page.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()
        except urllib.error.URLError:
            continue


async def test_the_readiness_probe_reports_problems_until_they_are_fixed(site, gateway, tmp_path):
    await gateway()
    assert await ask(site, "/readyz") == (200, "ready\n")
    (tmp_path / "audit").rename(tmp_path / "unmounted")
    status, text = await ask(site, "/readyz")
    assert (status, "the audit log cannot be written" in text) == (503, True)
    (tmp_path / "unmounted").rename(tmp_path / "audit")
    site.certify(timedelta(minutes=-1))
    status, text = await ask(site, "/readyz")
    assert (status, "certificate expired" in text) == (503, True)
    assert await ask(site, "/healthz") == (200, "ok\n")
    site.certify()
    assert await ask(site, "/readyz") == (200, "ready\n")


async def test_a_gateway_with_a_damaged_log_stays_up_and_serves_again_once_it_is_archived(
    site, hub, gateway, tmp_path, monkeypatch
):
    pod = {"metadata": {"name": "gateway"}, "status": {"phase": "Running"}}
    answer = json.dumps({"items": [pod], "status": {"userInfo": {"username": "ann"}}})
    (tmp_path / "api").write_text(f"#!/bin/sh\necho '{answer}'")
    (tmp_path / "api").chmod(0o755)
    write_kubectl(tmp_path / "bin/kubectl", tmp_path, tmp_path / "api")
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    with AuditLog(tmp_path / "audit") as log:
        log.append("statistics", {"dataset": "brats"})
    fedward("audit", "export", "--from", tmp_path / "audit", "--out", tmp_path / "export")
    (path,) = (tmp_path / "audit").glob("*.jsonl")
    path.write_bytes(damaged := path.read_bytes().replace(b"brats", b"bratz"))
    await gateway()

    status, text = await ask(site, "/readyz")
    assert (status, "altered" in text, await ask(site, "/healthz")) == (503, True, (200, "ok\n"))
    assert 'fedward_gateway_closed{site="mercy"} 1.0' in (await ask(site, "/metrics"))[1]
    await site.channel().channel_ready()
    assert await refusal_of(site.connect()) is Reason.AUDIT_FAILED
    assert not hub.certificates

    assert "not an empty folder" in fedward("audit", "archive", "--out", tmp_path, "--reason=a bad disk", code=2)
    assert "NOT intact" in fedward("audit", "archive", "--out", tmp_path / "archive", "--reason=a bad disk")
    assert (tmp_path / "archive" / path.name).read_bytes() == damaged
    assert (read_genesis(tmp_path / "audit").facts["by"], verify(tmp_path / "audit").is_intact) == ("ann", True)
    export = ("audit", "export", "--from", tmp_path / "audit", "--out", tmp_path / "export")
    assert f"--head {log.head}" in " ".join(fedward(*export, code=2).split())
    await asyncio.to_thread(wait_until, "it is ready", lambda: asyncio.run(ask(site, "/readyz"))[0] == 200)
    (await site.connect()).cancel()


async def test_a_permanently_refused_trainer_exits_with_4(site, hub, gateway, trainer):
    await gateway()
    agent = await trainer(plan_digest="0" * 64)
    assert await agent.wait() == 4


async def test_a_trainer_stopped_by_sigterm_exits_with_143(site, hub, gateway, trainer):
    await gateway()
    agent = await trainer()
    await hub.attached.wait()
    agent.send_signal(signal.SIGTERM)
    assert await agent.wait() == 128 + signal.SIGTERM
