"""The aggregator's gRPC server, which ends all connections when a certificate authority is no longer trusted."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import grpc

from fedward_protocol.pki import CertificateFolder, ca_keys
from fedward_protocol.rpc import Server

_STOP_S = 1.0
_CHECK_S = 2.0

_log = logging.getLogger(__name__)


class Listener:
    """Runs the aggregator's gRPC server, and restarts it when a certificate authority (CA) is no longer trusted.

    TLS verifies a certificate only when a connection opens, so whoever had a leaked CA's key would stay connected after
    the CA was replaced. Restarting the server ends that. Sites reconnect at once, and resume their transfers.
    """

    def __init__(self, service: grpc.GenericRpcHandler, certificates: CertificateFolder, listen: str) -> None:
        self._service, self._certificates = service, certificates
        self._trusted = self._read_trusted()
        self._server = Server(service, certificates, listen, require_client=True)
        self._listen = f"{listen.rpartition(':')[0]}:{self._server.port}"

    @asynccontextmanager
    async def serving(self) -> AsyncIterator[None]:
        await self._server.start()
        ended = asyncio.Event()
        following = asyncio.create_task(self._follow_trust(ended))
        try:
            yield
        finally:
            ended.set()
            await following
            await self._server.stop(_STOP_S)

    async def _follow_trust(self, ended: asyncio.Event) -> None:
        is_serving = True
        while not ended.is_set():
            before, self._trusted = self._trusted, self._read_trusted()
            if before - self._trusted:
                _log.info("a certificate authority is no longer trusted, so all connections are closed")
                await self._server.stop(_STOP_S)
                is_serving = False
            is_serving = is_serving or await self._serve_again()
            with suppress(TimeoutError):
                await asyncio.wait_for(ended.wait(), _CHECK_S)

    async def _serve_again(self) -> bool:
        """Start a new server on the same port, and return whether that port was free."""
        try:
            self._server = Server(self._service, self._certificates, self._listen, require_client=True)
        except RuntimeError as error:
            _log.warning("no site can connect until %s is free again: %s", self._listen, error)
            return False
        await self._server.start()
        return True

    def _read_trusted(self) -> set[bytes]:
        return ca_keys(self._certificates.current().credentials.ca_pem)
