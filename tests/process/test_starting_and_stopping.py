"""Services report in one line why they cannot start, and use renewed certificates."""

from __future__ import annotations

import json
import socket
import ssl
import subprocess
import sys
import urllib.error
import urllib.request
from datetime import UTC, datetime, timedelta

import numpy as np
import pytest
import yaml
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from hack.kube.control_plane import free_ports
from hack.kube.waiting import wait_until
from tests.process.toy_federation import documents

from fedward_protocol.pki import Authority, Identity, aggregator_name
from fedward_protocol.tensors import write_tensors

pytestmark = pytest.mark.process

FEDERATION = "toy.example"
DAY = timedelta(days=1)


@pytest.fixture
def authority(tmp_path):
    """Return the federation's authority, whose files are in the folder that the services start with."""
    created = Authority.create(FEDERATION, datetime.now(UTC))
    (tmp_path / "ca.crt").write_bytes(created.ca_pem)
    public = Ed25519PrivateKey.generate().public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    (tmp_path / "public.pem").write_bytes(public)
    return created


@pytest.fixture
def plan(tmp_path):
    plan = documents(tmp_path).plan("0123456789").model_copy(update={"federation": FEDERATION})
    (tmp_path / "plan.json").write_bytes(plan.canonical())
    return plan


@pytest.fixture
def commands(tmp_path, authority, plan):
    """Return each service's command, without the address of its metrics."""
    site = Identity(FEDERATION, "site", "north")
    authority.issue(site, ["localhost"], datetime.now(UTC), DAY).write(tmp_path / "site")
    certify(authority, plan, tmp_path)
    kubeconfig = {
        "current-context": "here",
        "contexts": [{"name": "here", "context": {"cluster": "here", "user": "me"}}],
        "clusters": [{"name": "here", "cluster": {"server": "https://127.0.0.1:1", "certificate-authority": "ca.crt"}}],
        "users": [{"name": "me", "user": {"token": "secret"}}],
    }
    (tmp_path / "kubeconfig").write_text(yaml.safe_dump(kubeconfig))
    operator = f"--federation={FEDERATION} --namespace=fedward --trainer-image=trainer --kubeconfig=kubeconfig"
    texts = {
        "aggregator": "fedward_server --plan=plan.json --attempt=1 --state=state --tls=job --listen=127.0.0.1:0",
        "gateway": "fedward_node.gateway --state=state --audit=audit --tls=site --listen=127.0.0.1:0 "
        "--operator-key=public.pem",
        "hub operator": f"fedward_operator hub {operator} --address=hub.example:443 --authority-secret=authority "
        "--aggregator-image=aggregator",
        "site operator": f"fedward_operator site {operator} --site=north --hub=hub.example:443 --hub-ca=ca.crt "
        "--invitation=none --gateway=gateway.example:443",
    }
    return {name: [sys.executable, "-m", *text.split()] for name, text in texts.items()}


def certify(authority, plan, folder, lifetime=DAY):
    """Write the aggregator's certificate, and return its serial number."""
    names = [aggregator_name(plan.job.name, plan.job.namespace, FEDERATION)]
    issued = authority.issue(Identity(FEDERATION, "job", plan.job.uid), names, datetime.now(UTC), lifetime)
    issued.write(folder / "job")
    return x509.load_pem_x509_certificate(issued.cert_pem).serial_number


def last_message(command, folder):
    """Run a service that cannot start, and return its last log message."""
    ended = subprocess.run(command, stderr=subprocess.PIPE, text=True, cwd=folder)
    assert ended.returncode in (1, 2)
    assert "Traceback" not in ended.stderr
    return json.loads(ended.stderr.splitlines()[-1])["message"]


@pytest.mark.parametrize("service", ["aggregator", "gateway", "hub operator", "site operator"])
def test_a_port_in_use_is_named(service, commands, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        message = last_message([*commands[service], f"--metrics={address}"], tmp_path)
    assert message.startswith(f"cannot listen on {address}: Address already in use")


def test_a_damaged_journal_is_an_error_with_a_hint(commands, tmp_path):
    (tmp_path / "state").mkdir()
    (tmp_path / "state" / "journal.db").write_bytes(b"\xff" * 8192)
    message = last_message([*commands["aggregator"], "--metrics=127.0.0.1:0"], tmp_path)
    assert "journal.db is damaged (file is not a database)" in message
    assert "restore it, or start the job anew" in message


@pytest.fixture
def aggregator(commands, tmp_path):
    """Start an aggregator; return the ports of its service and probes."""
    (tmp_path / "state").mkdir()
    write_tensors(tmp_path / "state" / "initial.safetensors", {"w": np.zeros(8, "f4")})
    ports = free_ports(2)
    command = [*commands["aggregator"][:-1], f"--listen=127.0.0.1:{ports[0]}", f"--metrics=127.0.0.1:{ports[1]}"]
    with (tmp_path / "log").open("wb") as log, subprocess.Popen(command, stderr=log, cwd=tmp_path) as process:
        wait_until("it is ready", lambda: ask(ports[1], "/readyz") == (200, "ready\n"))
        yield ports
        process.terminate()


def ask(port, path):
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}") as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except OSError as error:
        return 0, str(error)


def served_certificate(port, authority, name):
    """Connect by TLS; return the serial number of the server's certificate."""
    context = ssl.create_default_context(cadata=authority.ca_pem.decode())
    context.set_alpn_protocols(["h2"])
    with (
        socket.create_connection(("127.0.0.1", port)) as plain,
        context.wrap_socket(plain, server_hostname=name) as end,
    ):
        return x509.load_der_x509_certificate(end.getpeercert(binary_form=True)).serial_number


def test_a_renewed_certificate_is_used_without_a_restart(aggregator, authority, plan, tmp_path):
    port, probes = aggregator
    name = aggregator_name(plan.job.name, plan.job.namespace, FEDERATION)
    renewed = certify(authority, plan, tmp_path)
    assert served_certificate(port, authority, name) == renewed
    certify(authority, plan, tmp_path, timedelta(minutes=-1))
    assert "the certificate expired at" in ask(probes, "/readyz")[1]
    certify(authority, plan, tmp_path)
    assert ask(probes, "/readyz") == (200, "ready\n")
