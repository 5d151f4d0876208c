"""Measure rounds in which every site returns a prepared update without training, against a bare gRPC stream."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import multiprocessing
import os
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from multiprocessing.connection import Connection
from multiprocessing.synchronize import Barrier
from pathlib import Path
from typing import Any, NamedTuple

import grpc
import numpy as np
import yaml

from bench import Row
from fedward_cli.job_file import load_job
from fedward_cli.local.credentials import issue_certificates, write_job_tokens
from fedward_cli.local.processes import Addresses, Commands, Ports
from fedward_cli.new_job import site_documents
from fedward_cli.runs.folder import Folder, begin
from fedward_cli.runs.observe import observe
from fedward_node.trainer.session import GatewayClient, Session
from fedward_protocol import rpc
from fedward_protocol.files import digest_file
from fedward_protocol.pki import Authority, Credentials, Identity, aggregator_name, gateway_name
from fedward_protocol.plan import Plan
from fedward_protocol.probes import keep_chunk_buffers
from fedward_protocol.rpc import SUPPORTED
from fedward_protocol.tensors import TensorFile, encode_update, write_tensors
from fedward_protocol.wire import federation_pb2 as pb

MB = 1_000_000
SERVER_NAME = "server.bench"
METRICS = {"dice": pb.MeanMetric(sum=8.0, count=10)}
PROCESSES = multiprocessing.get_context("spawn")  # gRPC does not survive a fork


def rows() -> Iterator[Row]:
    small = federate(2, MB, rounds=12).seconds / bare_stream(2, MB)
    yield Row("round, 2 sites x 1 MB, to a bare gRPC stream", small, "x", 1.5)
    bare = bare_stream(8, 100 * MB)
    yield Row("round, 8 sites x 100 MB, direct", federate(8, 100 * MB).seconds / bare, "x", 2)
    plain = federate(8, 100 * MB, gateways=True).seconds
    yield Row("round, 8 sites x 100 MB, through gateways", plain / bare, "x", 3)
    secure = federate(8, 100 * MB, gateways=True, secure=True).seconds
    yield Row("the same with secure aggregation, to without", secure / plain, "x", 1.5)
    yield Row("aggregator memory, 32 sites x 100 MB", federate(32, 100 * MB, rounds=2).memory / MB, "MB", 256)


# Bare gRPC stream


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


# Federation


class Measured(NamedTuple):
    """Median seconds of a round without the first, and the peak anonymous memory of the aggregator in bytes."""

    seconds: float
    memory: int


def federate(sites: int, nbytes: int, rounds: int = 5, *, gateways: bool = False, secure: bool = False) -> Measured:
    """Run a job whose sites connect to the aggregator directly or through their gateways."""
    with (
        tempfile.TemporaryDirectory(prefix="fedward-bench-") as name,
        Ports() as ports,
        contextlib.ExitStack() as stack,
    ):
        job = load_job(_job_file(Path(name), sites, rounds, secure))
        folder, now = Folder(Path(name) / "out"), datetime.now(UTC)
        folder.make()
        attempt = begin(folder, job)
        plan = attempt.plan
        addresses = Addresses(
            ports.reserve(),
            {site: ports.reserve() for site in plan.sites},
            {process: ports.reserve() for process in ("aggregator", *(f"gateway-{site}" for site in plan.sites))},
        )
        hub = issue_certificates(folder, plan, now)
        write_job_tokens(folder, job, attempt, addresses.aggregator, now)
        update = _write_model(folder, nbytes)
        commands = Commands(folder, attempt, addresses)
        started = []
        for command in (commands.aggregator(), *(commands.gateway(site) for site in plan.sites if gateways)):
            log = stack.enter_context(command.log.open("wb"))
            process = subprocess.Popen(command.argv, stdout=log, stderr=log, env={**os.environ, **command.environment})
            stack.callback(process.wait)
            stack.callback(process.terminate)
            started.append(process)
        for site in plan.sites:
            address = addresses.gateways[site] if gateways else addresses.aggregator
            client = PROCESSES.Process(target=_take_part, args=(folder.out, site, address, update, gateways))
            client.start()
            stack.callback(client.join)
            stack.callback(client.terminate)
        return asyncio.run(_watch(addresses.aggregator, hub, plan, started[0].pid))


async def _watch(address: str, hub: Credentials, plan: Plan, pid: int) -> Measured:
    opened: dict[int, float] = {}
    memory = [0]

    def take(observation: pb.Observation) -> None:
        if observation.WhichOneof("body") == "round_closed":
            opened[observation.round_closed.round] = observation.round_closed.opened_at
        elif observation.status.state == "Failed":
            raise RuntimeError(observation.status.failure.message)

    async def sample() -> None:
        while True:
            memory.append(_anonymous_memory(pid))
            await asyncio.sleep(0.02)

    sampling = asyncio.create_task(sample())
    await asyncio.wait_for(observe(address, hub, plan, 1, take), 900)
    sampling.cancel()
    times = [opened[number] for number in sorted(opened)][min(1, len(opened) - 2) :]
    return Measured(float(np.median(np.diff(times))), max(memory))


def _anonymous_memory(pid: int) -> int:
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.partition("RssAnon:")[2].split()[0]) * 1024


def _job_file(folder: Path, sites: int, rounds: int, secure: bool) -> Path:
    names = [f"site-{number:02}" for number in range(sites)]
    spec = {
        "model": {"network": {"name": "SegResNet"}},
        "data": {"dataset": "bench"},
        "sites": {"names": names},
        "rounds": {"count": rounds, "quorum": "100%", "deadline": "10m", "grace": "0s"},
        "aggregation": {"algorithm": "FedAvg", "secure": secure},
    }
    job = {"apiVersion": "fedward.io/v1alpha1", "kind": "FederatedJob", "metadata": {"name": "bench"}, "spec": spec}
    file = folder / "job.yaml"
    file.write_text(yaml.safe_dump_all([job, *site_documents(dict.fromkeys(names, folder), "bench")]))
    return file


def _write_model(folder: Folder, nbytes: int) -> Path:
    """Write the initial model, and an update of the same size that every site submits."""
    drawn, size, update = np.random.default_rng(0), nbytes // 4 // 20, folder.run / "update.safetensors"
    tensors = {f"layer-{number:02}": drawn.standard_normal(size, np.float32) for number in range(20)}
    write_tensors(folder.initial, tensors)
    model = TensorFile(folder.initial)
    encode_update(update, model, model.layout, "fp32")
    return update


def _take_part(out: Path, site: str, address: str, update: Path, through_gateway: bool) -> None:
    logging.disable()  # the aggregator may start later than this process
    keep_chunk_buffers()
    asyncio.run(_follow(Folder(out), site, address, update, through_gateway))


async def _follow(folder: Folder, site: str, address: str, update: Path, through_gateway: bool) -> None:
    """Fetch each model and submit the update, with the connection code of the trainer."""
    plan, certificates = folder.read_plan(), folder.tls(site)
    name = gateway_name(site, plan.federation)
    client = GatewayClient(address, name, certificates / "ca.crt", folder.job_token(site), plan.transport.compression)
    if not through_gateway:
        name = aggregator_name(plan.job.name, plan.job.namespace, plan.federation)
        options = (*rpc.CHANNEL_OPTIONS, ("grpc.ssl_target_name_override", name))
        own = rpc.channel_credentials(Credentials.read(certificates))
        channel = grpc.aio.secure_channel(address, own, options=options)
        client._channel = lambda **_: channel  # type: ignore[method-assign]
    job, digest = pb.JobRef(uid=plan.job.uid, attempt=1), digest_file(update)
    hello = pb.Hello(
        job=job,
        site=site,
        versions=SUPPORTED,
        software="bench",
        training_cases=10,
        validation_cases=10,
        plan=plan.canonical() if through_gateway else b"",
    )
    async with client:
        token, session = client.read_token(), Session(client, hello, lambda _: pb.Throughput())
        attending = asyncio.create_task(session.run())
        while not isinstance(task := await session.instructions.get(), pb.Finish):
            if isinstance(task, pb.Evaluate):
                model = task.model
                session.send(pb.Evaluation(round=model.round, model_digest=model.digest, metrics=METRICS))
            elif isinstance(task, pb.Train):
                path = folder.run / f"{site}-{task.round}"
                await client.fetch(token, job, task.model, path)
                path.unlink()
                header = pb.UpdateHeader(
                    job=job,
                    site=site,
                    round=task.round,
                    digest=digest.digest,
                    nbytes=digest.nbytes,
                    model_digest=task.model.digest,
                    samples=10,
                    report=pb.UpdateReport(metrics=METRICS),
                )
                await client.submit(token, header, update)
        await attending
