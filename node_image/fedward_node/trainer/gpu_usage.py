"""Measure the memory and utilisation of the GPU that the training program uses.

The values are read by running nvidia-smi, so that a failing driver cannot crash the measuring process.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import re

from fedward_protocol.wire import federation_pb2 as pb

EVERY_S = 5.0
TIMEOUT_S = 10.0
_QUERY = ("--query-gpu=memory.used,memory.total,utilization.gpu", "--format=csv,noheader,nounits")
_MIB = 2**20

_log = logging.getLogger(__name__)


class GpuUsage:
    """Measures one GPU in the background.

    Attributes:
        uuid: the GPU's UUID, as PyTorch gives it; nothing is measured without one.
        latest: the last measurement.
    """

    def __init__(self) -> None:
        self.uuid: str | None = None
        self.latest = pb.Throughput()

    async def run(self) -> None:
        """Measure until cancelled."""
        while True:
            self.latest = await measure(self.uuid) if self.uuid else pb.Throughput()
            await asyncio.sleep(EVERY_S)


async def measure(uuid: str) -> pb.Throughput:
    """Return a GPU's memory and utilisation, without what the driver does not report."""
    try:
        output = await _query(uuid)
        used, size, percent = map(_number, output.split(","))
    except (OSError, ValueError) as error:
        _log.debug("nvidia-smi did not measure the GPU: %r", error)
        return pb.Throughput()
    return pb.Throughput(
        gpu_memory_used=None if used is None else used * _MIB,
        gpu_memory_size=None if size is None else size * _MIB,
        gpu_utilisation=None if percent is None else percent / 100,
    )


def _number(text: str) -> int | None:
    return int(text) if re.fullmatch(r"\d{1,9}", text.strip()) else None


async def _query(uuid: str) -> str:
    process = await asyncio.create_subprocess_exec(
        "nvidia-smi", f"--id=GPU-{uuid}", *_QUERY, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.DEVNULL
    )
    try:
        async with asyncio.timeout(TIMEOUT_S):
            output, _ = await process.communicate()
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
    return output.decode()
