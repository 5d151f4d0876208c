"""Open a trainer's sessions with the hub, and report through them that the site is there and how far its work is."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import os
from pathlib import Path
from typing import Any

from fedward.preparation import prepared_share
from fedward_node.trainer.activity import Activity
from fedward_node.trainer.gpu_usage import GpuUsage
from fedward_node.trainer.program import Cases, Progress, Task
from fedward_node.trainer.session import GatewayClient, Session
from fedward_node.trainer.throughput import WAITS_FOR_DATA, WAITS_FOR_DATA_WARNING, Throughput
from fedward_protocol.backoff import Backoff
from fedward_protocol.datasets.patient_counts import count_messages
from fedward_protocol.plan import Plan
from fedward_protocol.quantities import CORE_TURNS
from fedward_protocol.reasons import RefusedError
from fedward_protocol.releases import SOFTWARE
from fedward_protocol.rpc import SUPPORTED
from fedward_protocol.wire import federation_pb2 as pb

REPORT_FAILURE_S = 60.0
"""How long a site that cannot take part tries to report this: longer than a hub takes to restart."""
_PREPARATION_POLL_S = 10.0

_log = logging.getLogger(__name__)


class Attendance:
    """Announces a site to the hub, and reports its progress and measurements.

    Args:
        folder: the trainer's state folder.
        absence_s: how long the site prepares its cases before it connects to report that it is at work.

    Attributes:
        session: the latest session. It exists only after `open_session`.
        activity: whether the site's preparation or evaluation still advances.
        gpu: the GPU's usage, which is reported while its `run` is awaited.
    """

    def __init__(
        self,
        gateway: GatewayClient,
        plan: Plan,
        job: pb.JobRef,
        site: str,
        folder: Path,
        absence_s: float,
        backoff: Backoff,
    ) -> None:
        self.session: Session
        self.activity = Activity(plan.rounds.deadline_s, takes_turns=CORE_TURNS in os.environ)
        self.gpu = GpuUsage()
        self._gateway = gateway
        self._plan = plan
        self._job = job
        self._site = site
        self._folder = folder
        self._absence_s = absence_s
        self._backoff = backoff
        self._throughput = Throughput()
        self._has_warned_of_waits = False
        self._has_session = False
        self._has_waited_for_gpu = asyncio.Event()
        self._progress = pb.Progress(stage="wait", loss=math.nan)
        self._waits_for_gpu = False

    async def connect_to_leave(self, refused: RefusedError) -> None:
        """Open a session only to report that this site cannot take part, so that the hub does not wait for it."""
        self.open_session(Cases(0, 0, 0))
        self.session.leave(refused)
        connection = asyncio.create_task(self.session.run())
        await asyncio.wait({connection}, timeout=REPORT_FAILURE_S)
        await cancel_tasks(connection)

    async def report_preparation(self) -> None:
        """Report that a long preparation advances, so that the first round or the test waits for this site."""
        with contextlib.suppress(TimeoutError):
            # A wait for the GPU is reported at once.
            await asyncio.wait_for(self._has_waited_for_gpu.wait(), self._absence_s)
        self.activity.begin("preparation")
        self.open_session(Cases(0, 0, 0), is_preparing=True)
        self.report(0, "wait")
        connection = asyncio.create_task(self.session.run())
        before = None
        try:
            while not connection.done():
                share = prepared_share(self._folder / "program")
                if before is None and share is not None:
                    self.activity.note_wait()  # a program reports nothing before its first turn
                elif share != before:
                    self.activity.note()
                before = share
                await asyncio.wait({connection}, timeout=_PREPARATION_POLL_S)
        finally:
            self.activity.end()
            await cancel_tasks(connection)

    def open_session(self, cases: Cases, planned_epsilon: float = 0.0, *, is_preparing: bool = False) -> None:
        """Replace `session` by a new one, which announces these cases once it runs."""
        hello = pb.Hello(
            job=self._job,
            site=self._site,
            versions=SUPPORTED,
            software=SOFTWARE,
            training_cases=cases.training,
            validation_cases=cases.validation,
            skipped_cases=cases.skipped,
            set_aside_cases=cases.set_aside,
            traits=cases.traits,
            patients=count_messages(cases.patients),
            dataset_patients=pb.DatasetPatients(**cases.dataset_patients),
            planned_epsilon=planned_epsilon,
            plan=self._plan.canonical(),
            packs=True,
            is_preparing=is_preparing,
        )
        self._has_session = True
        self.session = Session(self._gateway, hello, self._measurements, self._backoff, self.activity.advances)

    def _measurements(self, stage: str) -> pb.Throughput:
        measured = self._throughput.read(stage)
        if self.gpu.uuid and not self._has_warned_of_waits and self._throughput.mostly_waits(measured):
            self._has_warned_of_waits = True
            _log.warning(WAITS_FOR_DATA_WARNING, extra={"ratio": round(measured.data_wait_ratio, 2)})
            with contextlib.suppress(OSError):
                (self._folder / WAITS_FOR_DATA).touch()
        measured.MergeFrom(self.gpu.latest)
        return measured

    def report_task(self, task: Task, progress: Progress) -> None:
        """Report the progress of the training program in one of its tasks."""
        if progress.stage == "wait":
            self.activity.note_wait()
            self.report(task.round, "wait")
            return
        self._throughput.add(progress.cases, progress.data_wait, progress.amp_scale)
        self.gpu.uuid = progress.gpu_uuid
        if task.output is not None and progress.stage == "train":
            self.activity.end()  # validation and label check extend a round's deadline, but training does not
        self.report(task.round, progress.stage, progress.fraction, progress.loss)

    def report(self, round_number: int, stage: str, fraction: float = 0.0, loss: float = float("nan")) -> None:
        self.activity.note()
        self._progress = pb.Progress(round=round_number, stage=stage, fraction=fraction, loss=loss)
        self._send_progress()

    def note_gpu_wait(self, is_waiting: bool) -> None:
        self._waits_for_gpu = is_waiting
        self._has_waited_for_gpu.set()
        if self._has_session:
            self._send_progress()

    def _send_progress(self) -> None:
        progress = self._progress
        if self._waits_for_gpu:
            progress = pb.Progress(round=progress.round, stage="wait", loss=math.nan, waits_for_gpu=True)
        self.session.report(progress)


async def cancel_tasks(*tasks: asyncio.Task[Any] | None) -> None:
    """Cancel tasks and wait until they have ended."""
    running = [task for task in tasks if task is not None]
    for task in running:
        task.cancel()
    await asyncio.gather(*running, return_exceptions=True)
