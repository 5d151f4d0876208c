"""Run a real aggregator to which the hub's operator connects."""

from __future__ import annotations

import contextlib
import os
import socket
import socketserver
import subprocess
import sys
import threading
from datetime import UTC, datetime, timedelta

import grpc
import numpy as np
import pytest
from hack.federation.operators import FEDERATION, read_secret
from hack.kube.control_plane import free_ports

from fedward_protocol import rpc
from fedward_protocol.pki import Identity, aggregator_name
from fedward_protocol.plan import Plan
from fedward_protocol.tensors import write_tensors
from fedward_protocol.wire import federation_pb2 as pb
from fedward_protocol.wire.federation_pb2_grpc import FederationStub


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
        self.mount()
        (folder / "state").mkdir()
        write_tensors(folder / "state" / "initial.safetensors", {"w": np.zeros(8, "f4")})

    def secret(self):
        return read_secret(self.federation.hub, self.federation.namespace, "brain-aggregator-tls")

    def mount(self):
        """Refresh the files of its Secret, as the kubelet does."""
        for name, content in self.secret().items():
            (self.folder / "tls" / name).write_bytes(content)

    def start(self, attempt=1):
        self.attempt = attempt
        with (self.folder / "log").open("ab") as log:
            arguments = [
                "--plan",
                self.folder / "plan.json",
                "--attempt",
                str(attempt),
                "--state",
                self.folder / "state",
            ]
            arguments += ["--tls", self.folder / "tls", "--listen", f"127.0.0.1:{self.port}", "--metrics"]
            self.process = subprocess.Popen(
                [sys.executable, "-m", "fedward_server", *arguments, f"127.0.0.1:{free_ports(1)[0]}"], stderr=log
            )

    def kill(self):
        self.process.kill()
        self.process.wait()

    def issue(self, site):
        identity = Identity(FEDERATION, "site", site)
        return self.federation.authority.issue(identity, [], datetime.now(UTC), timedelta(hours=1))

    def stub(self, site, issued=None):
        """Connect as a site's gateway, by default with a certificate that is valid even after a revocation."""
        return FederationStub(self.channel(issued or self.issue(site)))

    def channel(self, issued):
        name = aggregator_name("brain", self.federation.namespace, FEDERATION)
        options = (*rpc.CHANNEL_OPTIONS, ("grpc.ssl_target_name_override", name), ("grpc.enable_http_proxy", 0))
        return grpc.secure_channel(f"127.0.0.1:{self.port}", rpc.channel_credentials(issued), options)

    def attend(self, site, issued=None):
        """Attend, and return the stream after its welcome; raises RpcError if it is refused."""
        stream, answer = self.connect(site, issued)
        assert answer == "welcome"
        return stream

    def connect(self, site, issued=None):
        """Return a new stream and the kind of its first message."""
        ended = threading.Event()

        def messages():
            job = pb.JobRef(uid=self.plan.job.uid, attempt=self.attempt)
            versions = pb.VersionRange(lowest=1, highest=1)
            yield pb.SiteMessage(hello=pb.Hello(job=job, site=site, versions=versions, training_cases=4))
            while not ended.wait(2.0):
                yield pb.SiteMessage(heartbeat=pb.Heartbeat())

        stream = self.stub(site, issued).Attend(messages(), wait_for_ready=True)
        stream.add_callback(ended.set)
        return stream, next(stream).WhichOneof("body")

    def refusal(self, site, issued=None):
        """Return the reason if a new stream of the site is refused, else None."""
        try:
            self.connect(site, issued)[
                0
            ].cancel()  # an abort is no refusal yet: the site was revoked after it connected
        except grpc.RpcError as error:
            return dict(error.trailing_metadata()).get(rpc.REASON_KEY)
        return None


@pytest.fixture
def spec():
    return {"rounds": {"count": 3, "quorum": 1}}


@contextlib.contextmanager
def relayed_port(monkeypatch):
    """Yield the port at which the operators that start from now on look for every aggregator."""
    relay = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay)
    relay.daemon_threads, relay.target = True, ("127.0.0.1", free_ports(1)[0])
    threading.Thread(target=relay.serve_forever, daemon=True).start()
    for name in ("no_grpc_proxy", "no_proxy", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setitem(os.environ, "grpc_proxy", f"http://127.0.0.1:{relay.server_address[1]}")
    try:
        yield relay.target[1]
    finally:
        relay.shutdown()
        relay.server_close()


@pytest.fixture
def aggregator(federation, spec, tmp_path, monkeypatch):
    """A job "brain" of two sites whose aggregator runs, and the hub's operator is connected to it."""
    with relayed_port(monkeypatch) as port:
        federation.sites = [federation.invite(name) for name in ("north", "south")]
        federation.start_hub()
        for site in federation.sites:
            federation.heartbeat(site)
        federation.submit("brain", federation.sites, **spec)
        federation.wait_for_aggregator("brain")
        made = Aggregator(federation, tmp_path / "aggregator", port)
        made.start()
        try:
            federation.wait_for("brain", "Running", "True", "WaitingForQuorum")
            yield made
        finally:
            made.kill()
            sys.stderr.write((made.folder / "log").read_text())  # pytest shows it where a test failed
