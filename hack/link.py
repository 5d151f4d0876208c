"""A proxy on loopback that behaves like a long, slow or broken link."""

from __future__ import annotations

import asyncio
import contextlib
import math
import threading
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Self

_PIECE = 32 << 10
_QUEUE_S = 0.05
"""The bottleneck's buffer. Beyond it the proxy stops reading, so that the sender feels the limit."""


@dataclass
class Direction:
    """One direction of a link, which all connections share."""

    nbytes: int = 0
    free_at: float = 0.0


class Link:
    """Forwards every connection to `target` from a thread of its own; use it as a context manager.

    Clients connect to `address`, directly or as to an HTTP proxy. TCP ends at the proxy, so the link has neither packet
    loss nor slow start.

    Attributes:
        cut_at: all connections are cut when the bytes of both directions together reach each of these, in order.
        stall_after: a connection that has carried so many bytes in one direction carries no more in it.
    """

    def __init__(self, target: str, mbps: float = math.inf, round_trip_s: float = 0.0) -> None:
        self.target = target
        self.up = Direction()
        self.down = Direction()
        self.cut_at: list[int] = []
        self.stall_after = math.inf
        self.stalled = threading.Event()
        self.connections = 0
        self._bytes_per_s = mbps * 125_000
        self._delay_s = round_trip_s / 2
        self._tunnels: set[asyncio.Task[None]] = set()

    def __enter__(self) -> Self:
        port: Future[int] = Future()
        self._thread = threading.Thread(target=asyncio.run, args=(self._serve(port),), daemon=True)
        self._thread.start()
        self.address = f"127.0.0.1:{port.result()}"
        return self

    def __exit__(self, *_: object) -> None:
        self._loop.call_soon_threadsafe(self._stopped.set)
        self._thread.join()

    @property
    def nbytes(self) -> int:
        return self.up.nbytes + self.down.nbytes

    @property
    def environment(self) -> dict[str, str]:
        """Variables that lead all gRPC channels of a process through this link."""
        return {"grpc_proxy": f"http://{self.address}", "no_grpc_proxy": "none.invalid"}

    def cut(self) -> None:
        """Reset all connections; what is on its way is lost."""
        for tunnel in list(self._tunnels):
            self._loop.call_soon_threadsafe(tunnel.cancel)

    async def _serve(self, port: Future[int]) -> None:
        self._loop = asyncio.get_running_loop()
        self._stopped = asyncio.Event()
        with contextlib.closing(await asyncio.start_server(self._accept, "127.0.0.1", 0)) as server:
            port.set_result(server.sockets[0].getsockname()[1])
            await self._stopped.wait()

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        tunnel = asyncio.create_task(self._tunnel(reader, writer))
        self._tunnels.add(tunnel)
        tunnel.add_done_callback(self._tunnels.discard)

    async def _tunnel(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
            stack.callback(writer.transport.abort)
            first = await reader.read(_PIECE)
            await asyncio.sleep(2 * self._delay_s)  # TCP's handshake
            far_reader, far_writer = await asyncio.open_connection(*self.target.split(":"))
            stack.callback(far_writer.transport.abort)
            if first.startswith(b"CONNECT "):
                writer.write(b"HTTP/1.0 200 OK\r\n\r\n")
            else:
                far_writer.write(first)
            up = asyncio.create_task(self._forward(reader, far_writer, self.up))
            down = asyncio.create_task(self._forward(far_reader, writer, self.down))
            stack.callback(up.cancel)
            stack.callback(down.cancel)
            await asyncio.wait({up, down}, return_when=asyncio.FIRST_COMPLETED)

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, way: Direction) -> None:
        is_ideal = math.isinf(self._bytes_per_s) and not self._delay_s
        carried = 0

        def deliver(data: bytes) -> None:
            if not writer.is_closing():
                writer.write(data)

        with contextlib.suppress(OSError):
            while data := await reader.read(1 << 20 if is_ideal else _PIECE):
                carried += len(data)
                way.nbytes += len(data)
                await self._fail_where_due(carried)
                if is_ideal:
                    deliver(data)
                else:
                    way.free_at = max(way.free_at, self._loop.time()) + len(data) / self._bytes_per_s
                    self._loop.call_at(way.free_at + self._delay_s, deliver, data)
                    await asyncio.sleep(way.free_at - _QUEUE_S - self._loop.time())
                await writer.drain()
        await asyncio.sleep(_QUEUE_S + self._delay_s)

    async def _fail_where_due(self, carried: int) -> None:
        if self.cut_at and self.nbytes >= self.cut_at[0]:
            self.cut_at.pop(0)
            self.cut()
        if carried > self.stall_after:
            self.stalled.set()
            await self._stopped.wait()
