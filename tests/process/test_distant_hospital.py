"""A hospital far from the hub."""

import asyncio
from contextlib import asynccontextmanager, closing, suppress

import pytest

pytestmark = pytest.mark.process


async def forward(reader, writer, delay_s):
    """Deliver what arrives after a delay, without limiting the bandwidth."""
    loop = asyncio.get_running_loop()
    with suppress(ConnectionError):
        while data := await reader.read(1 << 20):
            loop.call_later(delay_s, writer.write, data)
    await asyncio.sleep(delay_s)
    writer.close()


@asynccontextmanager
async def distant_proxy(hub, round_trip_s):
    """Run an HTTP proxy that leads only to the hub; yield its environment variables and its tunnels."""
    tunnels = []

    async def tunnel(reader, writer):
        tunnels.append(asyncio.current_task())
        with closing(writer):
            await reader.readuntil(b"\r\n\r\n")
            await asyncio.sleep(round_trip_s)  # TCP's handshake
            hub_reader, hub_writer = await asyncio.open_connection(*hub.split(":"))
            with closing(hub_writer):
                writer.write(b"HTTP/1.0 200 OK\r\n\r\n")
                delay_s = round_trip_s / 2
                await asyncio.gather(forward(reader, hub_writer, delay_s), forward(hub_reader, writer, delay_s))

    with closing(await asyncio.start_server(tunnel, "127.0.0.1", 0)) as server:
        address = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        try:
            yield {"grpc_proxy": address, "no_proxy": "", "no_grpc_proxy": ""}, tunnels
        finally:
            for each in tunnels:
                each.cancel()


async def test_a_job_completes_behind_600_ms_of_round_trip(hospital):
    north = hospital(rounds=1)
    async with distant_proxy(north.aggregator, 0.6) as (environment, tunnels):
        await asyncio.to_thread(north.start, environment)
        try:
            assert await asyncio.to_thread(north.completes)
        finally:
            north.stop()
    assert tunnels
