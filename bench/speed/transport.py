"""Measure rounds in which every site returns a prepared update without training, against a bare gRPC stream."""

from __future__ import annotations

import asyncio
import os
import statistics
import tempfile
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from multiprocessing.connection import Connection
from multiprocessing.synchronize import Barrier
from pathlib import Path
from typing import Any

import grpc

from bench import Row
from bench.speed.federation import MB, PROCESSES, federate
from bench.speed.pairs import paired
from fedward_protocol import rpc
from fedward_protocol.pki import Authority, Credentials, Identity

SERVER_NAME = "server.bench"


def rows() -> Iterator[Row]:
    yield from paired(
        "round, 2 sites x 1 MB, to a bare gRPC stream",
        lambda: federate(2, MB, rounds=40).seconds,
        lambda: bare_stream(2, MB, repeats=40),
        target=1.5,
    )
    bare = bare_stream(8, 100 * MB)
    yield Row("round, 8 sites x 100 MB, direct", federate(8, 100 * MB).seconds / bare, "x", 2)
    plain = federate(8, 100 * MB, gateways=True).seconds
    yield Row("round, 8 sites x 100 MB, through gateways", plain / bare, "x", 3)
    secure = federate(8, 100 * MB, gateways=True, secure=True).seconds
    yield Row("the same with secure aggregation, to without", secure / plain, "x", 1.5)
    yield Row("aggregator memory, 32 sites x 100 MB", federate(32, 100 * MB, rounds=2).memory / MB, "MB", 256)


def bare_stream(sites: int, nbytes: int, repeats: int = 3) -> float:
    """Return the median seconds to send `nbytes` to each site and back, with mutual TLS and a process per site."""
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as name:
        folder, now = Path(name), datetime.now(UTC)
        authority = Authority.create("bench", now)
        authority.issue(Identity("bench", "site", "a"), [SERVER_NAME], now, timedelta(days=1)).write(folder)
        receiver, sender = PROCESSES.Pipe(duplex=False)
        server = PROCESSES.Process(target=_serve_bare, args=(folder, nbytes, sender))
        server.start()
        barrier, port = PROCESSES.Barrier(sites + 1, timeout=300), receiver.recv()
        for _ in range(sites):
            arguments = (folder, nbytes, port, barrier, repeats + 1)
            PROCESSES.Process(target=_transfer_bare, args=arguments, daemon=True).start()
        seconds = []
        for _ in range(repeats + 1):  # the first one warms up
            barrier.wait()
            started = time.perf_counter()
            barrier.wait()
            seconds.append(time.perf_counter() - started)
        server.terminate()
        server.join()
    return statistics.median(seconds[1:])


def _messages(nbytes: int) -> Iterator[bytes]:
    block = os.urandom(1 << 20)
    for left in range(nbytes, 0, -len(block)):
        yield block[:left]


def _serve_bare(tls_folder: Path, nbytes: int, port: Connection) -> None:
    async def fetch(request: bytes, context: Any) -> None:
        for message in _messages(nbytes):
            await context.write(message)

    async def submit(messages: Any, context: Any) -> bytes:
        return str(sum([len(message) async for message in messages])).encode()

    async def serve() -> None:
        server = grpc.aio.server(options=rpc.SERVER_OPTIONS)
        methods = {
            "Fetch": grpc.unary_stream_rpc_method_handler(fetch),
            "Submit": grpc.stream_unary_rpc_method_handler(submit),
        }
        server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("Bare", methods),))
        trusted = rpc.server_credentials(lambda: Credentials.read(tls_folder), require_client=True)
        port.send(server.add_secure_port("127.0.0.1:0", trusted))
        await server.start()
        await server.wait_for_termination()

    asyncio.run(serve())


def _transfer_bare(tls_folder: Path, nbytes: int, port: int, barrier: Barrier, repeats: int) -> None:
    options = (*rpc.CHANNEL_OPTIONS, ("grpc.ssl_target_name_override", SERVER_NAME))
    trusted = rpc.channel_credentials(Credentials.read(tls_folder))
    with grpc.secure_channel(f"127.0.0.1:{port}", trusted, options=options) as channel:
        grpc.channel_ready_future(channel).result(30)
        fetch, submit = channel.unary_stream("/Bare/Fetch"), channel.stream_unary("/Bare/Submit")
        for _ in range(repeats):
            barrier.wait()
            assert sum(map(len, fetch(b""))) == int(submit(_messages(nbytes))) == nbytes
            barrier.wait()
