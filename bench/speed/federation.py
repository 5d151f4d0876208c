"""Run a job of light sites, and measure its rounds and its memory."""

from __future__ import annotations

import asyncio
import multiprocessing
import statistics
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import numpy as np
from hack.link import Link
from hack.processes import Processes, anonymous_memory, write_job

from bench.speed import light_site
from bench.speed.light_site import LightSite
from fedward_protocol.files import FileDigest, digest_file
from fedward_protocol.tensors import Layout, TensorSpec, write_tensors
from fedward_protocol.wire import federation_pb2 as pb

MB = 1_000_000
PROCESSES = multiprocessing.get_context("spawn")  # gRPC does not survive a fork
_MAX_RANDOM_MODEL = 200 * MB


class Measured(NamedTuple):
    """Median seconds of a round without the first, and peak anonymous bytes of the aggregator and of any gateway."""

    seconds: float
    memory: int
    gateway_memory: int


def federate(
    sites: int,
    nbytes: int,
    rounds: int = 5,
    *,
    gateways: bool = False,
    secure: bool = False,
    links: Sequence[Link] = (),
    training_s: Sequence[float] = (),
    one_process: bool = False,
) -> Measured:
    """Run a job whose sites connect directly or through gateways, and those through `links`, one for each site."""
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as name:
        job = write_job(Path(name), sites, rounds, aggregation={"algorithm": "FedAvg", "secure": secure})
        with Processes(job) as run:
            model = run.folder.initial
            digest = write_model(model, nbytes)
            run.start(run.commands.aggregator())
            for link in links:
                link.target = run.addresses.aggregator
            members = []
            for number, site in enumerate(run.plan.sites):
                if gateways:
                    run.start(run.commands.gateway(site), **(links[number].environment if links else {}))
                address = run.addresses.gateways[site] if gateways else run.addresses.aggregator
                pause_s = training_s[number] if training_s else 0.0
                members.append(LightSite(run.folder, site, address, gateways, model, digest, training_s=pause_s))
            for group in [members] if one_process else [[each] for each in members]:
                start_sites(group, run)
            return asyncio.run(measure(run))


def start_sites(sites: Sequence[LightSite], stack: ExitStack) -> None:
    """Run sites in one new process, which ends with the stack."""
    process = PROCESSES.Process(target=light_site.run, args=(sites,))
    process.start()
    stack.callback(process.join)
    stack.callback(process.terminate)


def write_model(path: Path, nbytes: int) -> FileDigest:
    """Write a model of 20 tensors, which is also a valid update. A large one is all zeros, and takes no disk space."""
    names = [f"layer-{number:02}" for number in range(20)]
    size = nbytes // 4 // len(names)
    if nbytes <= _MAX_RANDOM_MODEL:
        drawn = np.random.default_rng(0)
        return write_tensors(path, {name: drawn.standard_normal(size, np.float32) for name in names})
    layout = Layout.of(TensorSpec(name, "F32", (size,)) for name in names)
    with path.open("wb") as file:
        file.write(layout.header)
        file.truncate(layout.nbytes)
    return digest_file(path)


async def measure(run: Processes) -> Measured:
    """Watch a job to its end."""
    opened: dict[int, float] = {}
    peaks = dict.fromkeys(run.running, 0)

    def take(observation: pb.Observation) -> None:
        if observation.HasField("round_closed"):
            closed = observation.round_closed
            opened[closed.round] = closed.opened_at
            # Stands only for the last round: the next one's opening also includes writing the journal.
            opened[closed.round + 1] = closed.closed_at + closed.aggregate_seconds
        elif observation.status.state == "Failed":
            raise RuntimeError(observation.status.failure.message)

    observing = asyncio.create_task(asyncio.wait_for(run.observe(take), 900))
    while not observing.done():
        run.check_alive()
        for name, process in run.running.items():
            peaks[name] = max(peaks[name], anonymous_memory(process.pid))
        await asyncio.sleep(0.02)
    observing.result()
    seconds = np.diff(sorted(opened.values())).tolist()
    gateway = max((peak for name, peak in peaks.items() if name.startswith("gateway")), default=0)
    return Measured(statistics.median(seconds[1:] or seconds), peaks["aggregator"], gateway)
