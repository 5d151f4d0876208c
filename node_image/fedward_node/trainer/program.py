"""Run the training program in its own process, and exchange tasks and results with it."""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import math
import os
import shutil
import signal
import socket
import struct
import sys
import tempfile
from collections.abc import Awaitable, Callable, Hashable, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any, TypeVar

from fedward.job_file import Job
from fedward.scores import CaseScores
from fedward.sockets import socket_root
from fedward_node.trainer.busy_gpu import GpuWait
from fedward_node.trainer.gpu import require_allocated_gpus
from fedward_node.trainer.launch import EndedError, command, program_environment
from fedward_node.trainer.watchdog import Watchdog, least_silence_s
from fedward_protocol.datasets.patient_counts import CountsBySplit, PatientCounts
from fedward_protocol.files import FileDigest
from fedward_protocol.plan import Encoding, Plan, seed_of
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import Split

MOST_CRASHES = 3
"""After this many crashes in one task, the trainer asks for a fresh pod, or the site leaves the job."""
STOP_GRACE_S = 30.0
"""How long a program has to stop a task on request before it is terminated."""
EXIT_GRACE_S = 10.0
"""How long a program has to exit after the job's end before SIGTERM, and after SIGTERM before SIGKILL."""
_STACK_S = 0.5
"""How long a hanging program has to print its stacks."""
_MAX_MESSAGE_BYTES = 1 << 20
"""The most bytes in a program's message. A result with the most metrics allowed exceeds asyncio's default."""

_log = logging.getLogger(__name__)

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Cases:
    """Number of training, validation and skipped cases at a site; 0 where the program does not report it."""

    training: int
    validation: int
    skipped: int
    set_aside: int = 0
    traits: Sequence[str] = ()
    patients: CountsBySplit = field(default_factory=dict)
    dataset_patients: dict[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class UpdateFormat:
    """How an update is written; see `fedward_protocol.encodings.updates.write_update`."""

    encoding: Encoding
    packs: bool


@dataclass(frozen=True, slots=True)
class Task:
    """One round's work.

    Attributes:
        round: the round to train, from 1; for a task that only evaluates, the round of the model.
        model: the global weights (safetensors, float32).
        output: the file for the trained weights; None for a task that only evaluates.
        evaluates: whether to evaluate the model.
        contributed_round: the last aggregated round with an update of this site; 0 if none is known.
        tests: whether to evaluate on the test cases.
        best_round: the round of the best model so far, whose local tensors are kept; 0 if unknown.
        update_format: if set, `output` gets the update in this format instead of the trained weights.
        scores_sample: whether to evaluate only on the site's sample of its validation patients.
        was_absent: whether this site is known to have missed the round that made the model.
    """

    round: int
    model: Path
    output: Path | None
    evaluates: bool
    contributed_round: int = 0
    tests: bool = field(default=False, kw_only=True)
    best_round: int = 0
    update_format: UpdateFormat | None = field(default=None, kw_only=True)
    scores_sample: bool = field(default=False, kw_only=True)
    was_absent: bool = field(default=False, kw_only=True)


@dataclass(frozen=True, slots=True)
class Result:
    """What a program returned for a task; the weights or the update are in the task's output file."""

    samples: int
    metrics: Mapping[str, tuple[float, int]]
    """Each metric's sum over cases and number of cases, by its name."""
    steps: int = 0
    loss: float = math.nan
    evaluate_s: float = 0.0
    train_s: float = 0.0
    epsilon: float = 0.0
    """Privacy loss of a patient in the job so far; 0 where the program does not say."""
    delta: float = 0.0
    scores: CaseScores | None = field(default=None, kw_only=True)
    output: FileDigest | None = field(default=None, kw_only=True)
    """The digest and size of the task's output file."""


@dataclass(frozen=True, slots=True)
class Progress:
    """How far a program has come in a stage, "evaluate" or "train"; "wait" while other local sites have their turns."""

    stage: str
    fraction: float
    loss: float
    cases: int
    data_wait: float | None = None
    amp_scale: float | None = None
    gpu_uuid: str | None = None


class HangError(EndedError):
    """The program was silent for too long."""

    def __init__(self, folder: Path, seconds: float) -> None:
        super().__init__(folder, 1)
        detail = f"the program reported no progress for {seconds:.0f} s; the site's log has its stack"
        self.refused = RefusedError(Reason.TRAINING_FAILED, detail)


class UnannouncedProcessError(EndedError):
    """The program has started further processes by itself, which would wait for a task for ever."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, 1)
        detail = (
            "the program started a further process that connected too, as Lightning does with devices=2; set "
            "model.script.processes to the number of processes, or use one device"
        )
        self.refused = RefusedError(Reason.TRAINING_FAILED, detail)
        self.is_final = True
        self.is_crash = False


class FreshPodError(Exception):
    """The program keeps crashing, and a new container may cure that, for example if this one has lost its GPU."""


class ProgramProcess:
    """A training program in a child process, started again when it crashes.

    Args:
        plan: the job.
        site: the site's name.
        folders: the datasets' folders.
        state: a folder for the program's own state.
        processes: overrides the number that the plan asks for.
        has_fresh_pods: whether the operator replaces this pod on request.
        watchdog: decides when the program hangs.
        min_cases: the `minCases` of the hospital's policy.
        label_findings: the file for the check of labels; None for no check.

    Attributes:
        gpu_wait: waits while other programs hold the GPU's memory.
    """

    def __init__(
        self,
        plan: Plan,
        site: str,
        folders: Sequence[Path],
        state: Path,
        *,
        processes: int | None = None,
        has_fresh_pods: bool = False,
        watchdog: Watchdog | None = None,
        min_cases: int = 0,
        label_findings: Path | None = None,
    ) -> None:
        state.mkdir(parents=True, exist_ok=True)
        self._plan = plan
        self._state = state
        self._processes = processes
        self._has_fresh_pods = has_fresh_pods
        self._watchdog = watchdog or Watchdog(least_silence_s(plan.rounds.deadline_s))
        self._job = Job(
            plan.model_dump(mode="json", by_alias=True),
            site,
            tuple(folders),
            state,
            min_cases=min_cases,
            label_findings=label_findings,
        )
        self._process: asyncio.subprocess.Process | None = None
        self._folder = Path()
        self._watching: asyncio.Task[None]
        self._server: asyncio.Server
        self._connections: dict[asyncio.Task[Any], asyncio.StreamWriter]
        self._messages: asyncio.Queue[dict[str, Any]]
        self._connected: list[dict[str, Any]]
        self._number = 0
        self._is_fresh = True
        self.gpu_wait = GpuWait()

    @property
    def folders(self) -> Sequence[Path]:
        """The datasets' folders."""
        return self._job.folders

    @property
    def min_cases(self) -> int:
        """The `minCases` of the hospital's policy."""
        return self._job.min_cases

    def another(self, plan: Plan, state: Path) -> ProgramProcess:
        """Return a new `ProgramProcess` for the same site and data, with another plan and state folder."""
        other = ProgramProcess(
            plan,
            self._job.site,
            self._job.folders,
            state,
            processes=self._processes,
            has_fresh_pods=self._has_fresh_pods,
        )
        other.gpu_wait = self.gpu_wait
        return other

    async def start(self) -> Cases:
        """Start the program and wait until it has connected."""
        await require_allocated_gpus(self.gpu_wait)
        return await self._until_final(self._start)

    async def run(self, task: Task, report: Callable[[Progress], None]) -> Result:
        """Run a task, and repeat it if the program crashes. Call it through `TaskRunner`, which follows opt-outs."""

        async def attempt() -> Result:
            await self._start()  # an earlier task may have been cancelled while the program started again
            return await self._run(task, report)

        return await self._until_final(attempt)

    def terminate(self) -> None:
        """Ask the program to end now."""
        if self._process is not None and self._process.returncode is None:
            self._process.terminate()

    async def close(self, *, finished: bool) -> None:
        """End the program: let it exit by itself if the job is `finished`, and otherwise terminate it at once."""
        if self._process is not None and finished:
            self._send(finish=True)
            await self._has_ended()
        await self._clean_up()

    async def _until_final(self, attempt: Callable[[], Awaitable[T]]) -> T:
        """Await `attempt()` and return its result, calling it again each time that the training program crashes.

        If other programs hold the GPU's memory, it waits for them, and the failure does not count as a crash.

        Raises:
            RefusedError: the program has failed in a way that a restart cannot cure, or the program has crashed
                `MOST_CRASHES` times.
            FreshPodError: the program keeps crashing, and the operator can replace the pod.
        """
        crashes = 0
        while True:
            try:
                return await attempt()
            except EndedError as ended:
                await self._clean_up()
                shortage = ended.shortage
                if shortage and await self.gpu_wait.after_failure(shortage, self._plan, is_fresh=self._is_fresh):
                    continue
                crashes += 1
                is_last_try = crashes == MOST_CRASHES
                if is_last_try and ended.is_crash and self._has_fresh_pods:
                    raise FreshPodError(ended.refused.detail) from ended
                if is_last_try or ended.is_final:
                    raise ended.refused from ended
                _log.warning("the training program failed and is started again: %s", ended.refused.detail)

    async def _start(self) -> Cases:
        """Start the program unless it runs, and wait until all its processes have connected."""
        if self._process is None:
            await self._launch()
        # The first process to connect announces how many there are.
        while not self._connected or len(self._connected) < self._connected[0]["processes"]:
            await self._next()
        main = next(process for process in self._connected if process["is_main"])
        patients = {Split(split): PatientCounts(**counts) for split, counts in main.get("patients", {}).items()}
        return Cases(**main["cases"], patients=patients)

    async def _launch(self) -> None:
        # This writes the program's files. It comes first, so that a full disk leaves no socket behind.
        arguments = command(self._plan, self._state / "program", self._processes)
        # Unix sockets take a path of about 100 characters at most, so this cannot be in the state folder.
        self._folder = Path(tempfile.mkdtemp(prefix="fedward-", dir=socket_root()))
        address = self._folder / "agent.sock"
        job = self._folder / "job.json"
        replace(self._job, socket=str(address)).write(job)
        self._messages = asyncio.Queue()
        self._connections = {}
        self._connected = []
        self._is_fresh = True
        self._server = await asyncio.start_unix_server(self._receive, address, limit=_MAX_MESSAGE_BYTES)
        self._process = await asyncio.create_subprocess_exec(
            *arguments,
            stdin=asyncio.subprocess.DEVNULL,
            env=program_environment(job),
        )
        self._watching = asyncio.create_task(self._watch(self._process))

    async def _run(self, task: Task, report: Callable[[Progress], None]) -> Result:
        self._number += 1
        # A file, because the scores of many cases exceed any limit for messages.
        scores_file = self._state / "scores.json"
        scores_file.unlink(missing_ok=True)
        scoring = {"tests": task.tests, "scores_sample": task.scores_sample, "scores": str(scores_file.absolute())}
        self._send(task=self._fields(task) | scoring)

        trains = task.output is not None
        kind = (trains, task.evaluates, task.tests, task.scores_sample)
        self._watchdog.begin(kind)
        try:
            submitted = await self._wait_for_result(kind, report)
        except asyncio.CancelledError:
            # In a task that is being cancelled, asyncio.timeout of Python 3.11.2 raises no TimeoutError.
            await asyncio.create_task(self._stop_task())
            raise
        self._watchdog.complete()
        self._is_fresh = False
        self.gpu_wait.note_result()
        return _read_result(submitted, scores_file)

    async def _wait_for_result(self, kind: Hashable, report: Callable[[Progress], None]) -> dict[str, Any]:
        """Pass the program's progress to the watchdog and to `report`, and return what the program submits."""
        while True:
            message = await self._next_in_time()
            if "submitted" in message:
                submitted: dict[str, Any] = message["submitted"]
                return submitted
            if "waiting" in message:
                # The time that other local sites take for their turns must not raise the watchdog's limit.
                self._watchdog.begin(kind)
                report(Progress(stage="wait", fraction=0.0, loss=math.nan, cases=0))
            if "progress" in message:
                progress = Progress(**message["progress"])
                self._watchdog.report(progress.stage, progress.fraction)
                report(progress)

    async def _next_in_time(self) -> dict[str, Any]:
        """Wait for the program's next message during a task.

        Raises:
            EndedError: the program has ended, or hangs.
        """
        limit_s = self._watchdog.limit_s()
        try:
            async with asyncio.timeout(limit_s):
                return await self._next()
        except TimeoutError:
            self._watchdog.alarm()
            _log.warning("the training program hangs; the stacks of its threads follow")
            for connection in self._connections.values():
                _request_stacks(connection)
            await asyncio.sleep(_STACK_S)
            raise HangError(self._folder, limit_s or 0.0) from None

    async def _stop_task(self) -> None:
        """Ask the program to stop its task; end the program if it does not."""
        script = self._plan.model.script
        if script is not None and script.processes > 1:
            # Several processes would leave their loops at different steps, and then wait for each other.
            await self._clean_up()
            return
        self._send(stop=self._number)
        try:
            async with asyncio.timeout(STOP_GRACE_S):
                message = await self._next()
                # The program may have submitted its result before it read the request.
                while "stopped" not in message and "submitted" not in message:
                    message = await self._next()
        except (TimeoutError, EndedError):
            _log.warning("the training program did not stop its task and is started again")
            await self._clean_up()

    def _fields(self, task: Task) -> dict[str, Any]:
        """Return the message from which the client builds its `fedward.Task`."""
        training = self._plan.training
        trains = task.output is not None
        steps = training.local_steps or 0
        epochs = 0 if steps else training.local_epochs
        return {
            "number": self._number,
            "round": task.round,
            "rounds": self._plan.rounds.count,
            "model": str(task.model.absolute()),
            "output": str(task.output.absolute()) if task.output else "",
            "update_format": asdict(task.update_format) if task.update_format else None,
            "trains": trains,
            "evaluates": task.evaluates,
            "contributed_round": task.contributed_round,
            "was_absent": task.was_absent,
            "best_round": task.best_round,
            "epochs": epochs if trains else 0,
            "steps": steps if trains else 0,
            "learning_rate": training.optimizer.rate(max(1, task.round), self._plan.rounds.count),
            "seed": seed_of(self._plan.seed, self._job.site, task.round) % 2**32,  # NumPy takes no larger one
        }

    def _send(self, **message: Any) -> None:
        for connection in self._connections.values():
            connection.write(json.dumps(message).encode() + b"\n")

    async def _receive(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Queue what one process of the program sends."""
        task = asyncio.current_task()
        assert task is not None
        self._connections[task] = writer
        with contextlib.suppress(ConnectionError):
            while line := await reader.readline():
                self._messages.put_nowait(json.loads(line))

    async def _watch(self, process: asyncio.subprocess.Process) -> None:
        """Queue the program's exit code behind its last message."""
        code = await process.wait()
        if self._connections:
            # Data loader processes inherit the connection and may keep it open for a while.
            await asyncio.wait(self._connections, timeout=5.0)
        self._messages.put_nowait({"ended": code})

    async def _next(self) -> dict[str, Any]:
        """Wait for the program's next message.

        Raises:
            EndedError: the program has ended, or has more processes than it announced.
        """
        message = await self._messages.get()
        if "ended" in message:
            raise EndedError(self._folder, message["ended"])
        if "connected" in message:
            self._add_process(message["connected"])
        return message

    def _add_process(self, announced: dict[str, Any]) -> None:
        self._connected.append(announced)
        if len(self._connected) > self._connected[0]["processes"]:
            raise UnannouncedProcessError(self._folder)
        # Lightning gives the processes that it starts no RANK, so each takes itself for the first.
        if sum(process["is_main"] for process in self._connected) > 1:
            raise UnannouncedProcessError(self._folder)

    async def _has_ended(self) -> bool:
        """Wait up to `EXIT_GRACE_S` for the program to end, and return whether it has."""
        assert self._process is not None
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(EXIT_GRACE_S):
                await self._process.wait()
        return self._process.returncode is not None

    async def _clean_up(self) -> None:
        if self._process is None:
            return
        self.terminate()  # torchrun then ends its processes, which would outlive a SIGKILL
        if not await self._has_ended():
            self._process.kill()
            await self._process.wait()
        self._watching.cancel()
        self._server.close()
        for connection in self._connections.values():
            connection.close()
        shutil.rmtree(self._folder, ignore_errors=True)
        self._process = None


def _read_result(submitted: Mapping[str, Any], scores_file: Path) -> Result:
    written = submitted["output"]
    return Result(
        samples=submitted["samples"],
        metrics={name: (total, count) for name, (total, count) in submitted["metrics"].items()},
        steps=submitted["steps"],
        loss=submitted["loss"],
        evaluate_s=submitted["seconds"]["evaluate"],
        train_s=submitted["seconds"]["train"],
        epsilon=submitted["epsilon"],
        delta=submitted["delta"],
        scores=CaseScores.from_json(scores_file.read_bytes()) if scores_file.exists() else None,
        output=FileDigest(bytes.fromhex(written["digest"]), written["nbytes"]) if written else None,
    )


def _request_stacks(connection: asyncio.StreamWriter) -> None:
    """Signal the process at the other end of the socket to print its stacks.

    Under torchrun it is not a child of this process, and only Linux reports its id.
    """
    if sys.platform == "linux":
        with contextlib.suppress(OSError):
            credentials = connection.get_extra_info("socket").getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
            pid, _, _ = struct.unpack("3i", credentials)
            if pid > 0:  # 0 would signal the whole group
                os.kill(pid, signal.SIGUSR2)
