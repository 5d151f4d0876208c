"""The aggregator's server after a certificate authority is dropped."""

import asyncio
import contextlib
import socket
from datetime import UTC, datetime, timedelta

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc
from hack.kube.control_plane import free_ports
from hack.kube.waiting import wait_until

from fedward_protocol import rpc
from fedward_protocol.pki import Authority, CertificateFolder, Identity
from fedward_server.listening import Listener


def new_authoritys_certificate():
    now = datetime.now(UTC)
    identity = Identity("toy.example", "site", "north")
    return Authority.create("toy.example", now).issue(identity, ["localhost"], now, timedelta(days=1))


class FolderWithRival(CertificateFolder):
    """Lets another socket take the port whenever the server reads its certificate without listening."""

    port = rival = None

    def current(self):
        if self.port and not self.rival:
            with contextlib.suppress(OSError):
                self.rival = socket.create_server(("127.0.0.1", self.port))
        return super().current()


async def test_the_server_returns_when_its_port_is_free_again(tmp_path, caplog):
    new_authoritys_certificate().write(tmp_path)
    folder, (port,) = FolderWithRival(tmp_path), free_ports(1)
    listener = Listener(grpc.method_handlers_generic_handler("none", {}), folder, f"127.0.0.1:{port}")
    async with listener.serving():
        folder.port, renewed = port, new_authoritys_certificate()
        renewed.write(tmp_path)
        await asyncio.to_thread(wait_until, "the port is taken", lambda: "is free again" in caplog.text)

        folder.rival.close()

        options = [("grpc.ssl_target_name_override", "localhost")]
        async with grpc.aio.secure_channel(f"127.0.0.1:{port}", rpc.channel_credentials(renewed), options) as channel:
            check = health_pb2_grpc.HealthStub(channel).Check
            answer = await check(health_pb2.HealthCheckRequest(), wait_for_ready=True, timeout=60)
    assert answer.status == health_pb2.HealthCheckResponse.SERVING
