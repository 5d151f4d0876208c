"""Revocation of a site during a job, with a real aggregator."""

from __future__ import annotations

import contextlib
import os
import socket
import socketserver
import subprocess
import sys
import threading
from datetime import UTC, datetime, timedelta
from functools import partial

import grpc
import numpy as np
import pytest
from hack.federation.operators import FEDERATION, read_secret
from hack.kube.control_plane import free_ports
from hack.kube.waiting import wait_until

from fedward_protocol import rpc
from fedward_protocol.pki import Identity, aggregator_name
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason
from fedward_protocol.tensors import write_tensors
from fedward_protocol.wire import federation_pb2 as pb
from fedward_protocol.wire.federation_pb2_grpc import FederationStub

pytestmark = pytest.mark.cluster


class Relay(socketserver.BaseRequestHandler):
    """An HTTP proxy in place of the cluster's network: every CONNECT reaches the aggregator."""

    def handle(self):
        header = b""
        while not header.endswith(b"\r\n\r\n"):
            if not (byte := self.request.recv(1)):
                return
            header += byte
        with contextlib.suppress(OSError), socket.create_connection(self.server.target) as there:
            self.request.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
            back = threading.Thread(target=self.pump, args=(there, self.request), daemon=True)
            back.start()
            self.pump(self.request, there)
            back.join()

    @staticmethod
    def pump(source, sink):
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_WR)


class Aggregator:
    """An aggregator process with the files that the operator created for it."""

    def __init__(self, federation, folder, port):
        self.federation, self.folder, self.port = federation, folder, port
        folder.mkdir()
        path = f"/api/v1/namespaces/{federation.namespace}/configmaps/brain-plan"
        plan = federation.hub.request("GET", path)["data"]["plan.json"]
        self.plan = Plan.parse(plan.encode())
        (folder / "plan.json").write_text(plan)
        (folder / "tls").mkdir()
        for name, content in read_secret(federation.hub, federation.namespace, "brain-aggregator-tls").items():
            (folder / "tls" / name).write_bytes(content)
        (folder / "state").mkdir()
        write_tensors(folder / "state" / "initial.safetensors", {"w": np.zeros(8, "f4")})

    def start(self):
        with (self.folder / "log").open("ab") as log:
            arguments = ["--plan", self.folder / "plan.json", "--attempt", "1", "--state", self.folder / "state"]
            arguments += ["--tls", self.folder / "tls", "--listen", f"127.0.0.1:{self.port}", "--metrics"]
            self.process = subprocess.Popen(
                [sys.executable, "-m", "fedward_server", *arguments, f"127.0.0.1:{free_ports(1)[0]}"], stderr=log
            )

    def kill(self):
        self.process.kill()
        self.process.wait()

    def stub(self, site):
        """Connect as a site's gateway, with a certificate that is valid even after a revocation."""
        issued = self.federation.authority.issue(
            Identity(FEDERATION, "site", site), [], datetime.now(UTC), timedelta(hours=1)
        )
        name = aggregator_name("brain", self.federation.namespace, FEDERATION)
        options = (*rpc.CHANNEL_OPTIONS, ("grpc.ssl_target_name_override", name), ("grpc.enable_http_proxy", 0))
        channel = grpc.secure_channel(f"127.0.0.1:{self.port}", rpc.channel_credentials(issued), options)
        return FederationStub(channel)

    def attend(self, site):
        """Attend, and return the stream after its welcome; raises RpcError if it is refused."""
        stream, answer = self.connect(site)
        assert answer == "welcome"
        return stream

    def connect(self, site):
        """Return a new stream and the kind of its first message."""
        ended = threading.Event()

        def messages():
            job = pb.JobRef(uid=self.plan.job.uid, attempt=1)
            versions = pb.VersionRange(lowest=1, highest=1)
            yield pb.SiteMessage(hello=pb.Hello(job=job, site=site, versions=versions, training_cases=4))
            while not ended.wait(2.0):
                yield pb.SiteMessage(heartbeat=pb.Heartbeat())

        stream = self.stub(site).Attend(messages(), wait_for_ready=True)
        stream.add_callback(ended.set)
        return stream, next(stream).WhichOneof("body")

    def refusal(self, site):
        """Return the reason if a new stream of the site is refused, else None."""
        try:
            self.connect(site)[0].cancel()  # an abort is no refusal yet: the site was revoked after it connected
        except grpc.RpcError as error:
            return dict(error.trailing_metadata()).get(rpc.REASON_KEY)
        return None


@pytest.fixture
def spec():
    return {"rounds": {"count": 3, "quorum": 1}}


@pytest.fixture
def aggregator(federation, spec, tmp_path, monkeypatch):
    """A job "brain" of two sites whose aggregator runs, and the hub's operator is connected to it."""
    relay = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay)
    relay.daemon_threads, relay.target = True, ("127.0.0.1", free_ports(1)[0])
    threading.Thread(target=relay.serve_forever, daemon=True).start()
    for name in ("no_grpc_proxy", "no_proxy", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setitem(os.environ, "grpc_proxy", f"http://127.0.0.1:{relay.server_address[1]}")
    federation.sites = [federation.invite(name) for name in ("north", "south")]
    federation.start_hub()
    for site in federation.sites:
        federation.heartbeat(site)
    federation.submit("brain", federation.sites, **spec)
    federation.wait_for_aggregator("brain")
    made = Aggregator(federation, tmp_path / "aggregator", relay.target[1])
    made.start()
    try:
        federation.wait_for("brain", "Running", "True", "WaitingForQuorum")
        yield made
    finally:
        made.kill()
        relay.shutdown()
        relay.server_close()
        sys.stderr.write((made.folder / "log").read_text())  # pytest shows it where a test failed


def test_a_site_revoked_while_the_operator_was_down_is_dismissed_and_the_job_continues(federation, aggregator):
    north, south = federation.sites
    streams = {site: aggregator.attend(site) for site in (north, south)}
    federation.wait_for("brain", "Running", "True", "Training")
    federation.running[0].kill()
    federation.revoke(north)
    federation.restart(federation.running[0])
    aborted = next(message for message in streams[north] if message.WhichOneof("body") == "abort")
    assert aborted.abort.reason == Reason.SITE_REVOKED
    wait_until("it is refused", partial(aggregator.refusal, north), is_it=lambda reason: reason == Reason.SITE_REVOKED)
    federation.wait_for_site(name=north, state="Failed", message="the site was revoked")
    federation.wait_for("brain", "Degraded", "True", Reason.SITE_REVOKED)
    assert "reason" not in federation.get("brain")["status"]["sites"][1]
    assert next(message for message in streams[south] if message.WhichOneof("body") == "train").train.round == 1


def test_a_site_revoked_while_the_aggregator_was_down_cannot_reconnect(federation, aggregator):
    north, _ = federation.sites
    aggregator.attend(north)
    aggregator.kill()
    federation.revoke(north)
    aggregator.start()
    is_revoked = lambda reason: reason == Reason.SITE_REVOKED  # noqa: E731
    wait_until("it is refused", partial(aggregator.refusal, north), is_it=is_revoked)
    aggregator.kill()
    federation.running[0].kill()
    aggregator.start()
    wait_until("the revocation is stored", partial(aggregator.refusal, north), is_it=is_revoked)
