"""A site that fetches each model and returns a prepared update, with the trainer's own connection code."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

import grpc

from fedward_cli.folders.run import Folder
from fedward_node.trainer.session import BACKOFF, Decision, GatewayClient, Session, decide, explain
from fedward_protocol import rpc
from fedward_protocol.files import FileDigest
from fedward_protocol.pki import Credentials, aggregator_name, gateway_name
from fedward_protocol.probes import keep_chunk_buffers
from fedward_protocol.reasons import RefusedError
from fedward_protocol.releases import SOFTWARE
from fedward_protocol.wire import federation_pb2 as pb


@dataclass(frozen=True)
class LightSite:
    """A site of the run in `folder`; `address` is its gateway's or the aggregator's."""

    folder: Folder
    name: str
    address: str
    has_gateway: bool
    update: Path
    digest: FileDigest
    metrics: Sequence[str] = ("dice",)
    training_s: float = 0.0

    async def take_part(self) -> None:
        """Follow the instructions until the job is finished."""
        plan = self.folder.read_plan()
        job = pb.JobRef(uid=plan.job.uid, attempt=1)
        hello = pb.Hello(
            job=job,
            site=self.name,
            versions=rpc.SUPPORTED,
            software=SOFTWARE,
            training_cases=10,
            validation_cases=10,
            plan=plan.canonical() if self.has_gateway else b"",
        )
        report = pb.UpdateReport(metrics={name: pb.MeanMetric(sum=8.12345, count=10) for name in self.metrics})
        async with self._client() as client:
            session = Session(client, hello, lambda _: pb.Throughput())
            attending = asyncio.create_task(session.run())
            submitted = 0
            # With secure aggregation a submission lasts until the next instruction.
            async with asyncio.TaskGroup() as tasks:
                exchanging = None
                while not isinstance(task := await session.instructions.get(), pb.Finish):
                    if isinstance(task, pb.Train) and task.round == submitted:
                        continue  # repeated after a reconnection
                    if exchanging is not None:
                        exchanging.cancel()
                    if isinstance(task, pb.Evaluate):
                        model = task.model
                        scores = pb.Evaluation(round=model.round, model_digest=model.digest, metrics=report.metrics)
                        session.send(scores)
                    elif isinstance(task, pb.Train):
                        exchanging = tasks.create_task(self._exchange(client, job, task, report))
                        submitted = task.round
                if exchanging is not None:
                    exchanging.cancel()
            attending.cancel()

    async def _exchange(self, client: GatewayClient, job: pb.JobRef, task: pb.Train, report: pb.UpdateReport) -> None:
        token = client.read_token()
        path = self.folder.run / f"{self.name}-{task.round}"
        await _retry(lambda: client.fetch(token, job, task.model, path))
        path.unlink()
        await asyncio.sleep(self.training_s)
        header = pb.UpdateHeader(
            job=job,
            site=self.name,
            round=task.round,
            digest=self.digest.digest,
            nbytes=self.digest.nbytes,
            model_digest=task.model.digest,
            samples=10,
            report=report,
        )
        await _retry(lambda: client.submit(token, header, self.update))

    def _client(self) -> GatewayClient:
        plan = self.folder.read_plan()
        certificates = self.folder.tls(self.name)
        gateway = gateway_name(self.name, plan.federation)
        client = GatewayClient(self.address, gateway, certificates / "ca.crt", self.folder.job_token(self.name))
        if not self.has_gateway:
            server = aggregator_name(plan.job.name, plan.job.namespace, plan.federation)
            options = (*rpc.CHANNEL_OPTIONS, ("grpc.ssl_target_name_override", server))
            own = rpc.channel_credentials(Credentials.read(certificates))
            sessions = grpc.aio.secure_channel(self.address, own, options)
            transfers = grpc.aio.secure_channel(self.address, own, options)
            client._channel = lambda for_session=False: sessions if for_session else transfers
        return client


async def _retry(call: Callable[[], Awaitable[object]]) -> None:
    while True:
        try:
            await call()
            return
        except (RefusedError, grpc.aio.AioRpcError, ConnectionError) as error:
            if decide(explain(error).reason) is not Decision.RETRY:
                raise
        await asyncio.sleep(BACKOFF.first)


def run(sites: Sequence[LightSite]) -> None:
    """Run sites in this process, each with connections of its own."""

    async def together() -> None:
        await asyncio.gather(*(site.take_part() for site in sites))

    logging.disable()  # the aggregator may start later than this process
    keep_chunk_buffers()
    asyncio.run(together())
