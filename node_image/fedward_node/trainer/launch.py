"""Start a training program, explain why it has ended, and run it once to create the first model."""

from __future__ import annotations

import contextlib
import json
import logging
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from fedward import forkserver
from fedward.__main__ import FAILURE
from fedward.crash_place import read_place
from fedward.gpu_memory import Shortage
from fedward.job_file import Job
from fedward.job_state import VARIABLE
from fedward_protocol.crashes import CrashedError
from fedward_protocol.datasets.inspection import NO_RECORD, RECORD_VARIABLE
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason, RefusedError

_OF_TORCHRUN = ("RANK", "LOCAL_RANK", "WORLD_SIZE")
"""Environment variables that the program must not inherit, because torchrun sets its own."""
_ONLY_RANK = {
    "RANK": "0",
    "LOCAL_RANK": "0",
    "WORLD_SIZE": "1",
    "LOCAL_WORLD_SIZE": "1",
    "MASTER_ADDR": "127.0.0.1",
    "MASTER_PORT": "0",
}
"""What torchrun would set for a single process; port 0 is any free one."""

_log = logging.getLogger(__name__)


def command(plan: Plan, folder: Path, processes: int | None = None, *, may_use_torchrun: bool = True) -> list[str]:
    """Return the command that runs a plan's training program.

    Args:
        plan: the job.
        folder: where a script's files are written.
        processes: overrides the number that the plan asks for. A program that is written for several processes
            needs its rank, so torchrun starts it even if this is 1.
        may_use_torchrun: if false, one plain process starts in any case.

    Raises:
        RefusedError: a file's path leads out of the folder.
    """
    script = plan.model.script
    start = [sys.executable, "-m", "fedward"]
    if forkserver.VARIABLE in os.environ:
        start = list(forkserver.CLIENT)
    if script is None:
        return [*start, plan.model.program_module]
    shutil.rmtree(folder, ignore_errors=True)
    for name, text in script.paths().items():
        path = folder / name
        if not path.resolve().is_relative_to(folder.resolve()):
            raise RefusedError(Reason.TRAINING_FAILED, f"the path {name} leads out of the program's folder")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, encoding="utf-8")
    program = [str(folder / script.entry if script.files else script.entry), *script.args]
    number = processes or script.processes
    if not may_use_torchrun or number == script.processes == 1:
        return [*start, *program]
    torchrun = [sys.executable, "-m", "torch.distributed.run", "--standalone", f"--nproc-per-node={number}"]
    return [*torchrun, "-m", "fedward", *program]


class EndedError(Exception):
    """The program has ended before it returned a result."""

    def __init__(self, folder: Path, code: int) -> None:
        detail = f"the program ended with exit code {code}" if code else "the program ended without task.submit()"
        if code < 0:
            detail = f"the program was killed by {signal.Signals(-code).name}; out of memory is the usual cause"
        found: dict[str, Any] = {"reason": Reason.TRAINING_FAILED, "detail": detail, "final": False}
        with contextlib.suppress(OSError, ValueError):
            found = json.loads((folder / FAILURE).read_text())
        self.refused = RefusedError(Reason(str(found["reason"])), str(found["detail"]))
        if self.refused.reason is Reason.TRAINING_FAILED and (place := read_place(folder)):
            self.refused = CrashedError(self.refused.detail, place)
        self.shortage = Shortage(**found["shortage"]) if found.get("shortage") else None
        self.is_final = bool(found["final"]) and self.shortage is None
        if self.shortage and self.shortage.total:
            available, total = (
                f"{nbytes / 2**30:.1f} GiB" for nbytes in (self.shortage.available, self.shortage.total)
            )
            cause = f"the program failed with {available} of the GPU's {total}: {self.refused.detail}"
            self.refused = RefusedError(Reason.GPU_OUT_OF_MEMORY, cause)
        self.is_crash = not (self.is_final or found.get("refused")) and self.refused.reason is Reason.TRAINING_FAILED
        super().__init__(str(self.refused))


def create_first_model(plan: Plan, output: Path, weights: Path | None = None) -> None:
    """Let the training program create the job's first model, without data and without a GPU.

    Args:
        plan: the job.
        output: the safetensors file to write.
        weights: existing weights to start from.

    Raises:
        RefusedError: the program failed.
    """
    if plan.model.script is None or plan.model.script.processes == 1:
        _create_first_model(plan, output, weights, {})
        return
    try:
        _create_first_model(plan, output, weights, _ONLY_RANK)
    except RefusedError as refused:
        # Many programs select a GPU as soon as they find a rank, and run on the CPU otherwise.
        _log.warning("the program failed as rank 0, and is started again without a rank: %s", refused.detail)
        try:
            _create_first_model(plan, output, weights, {})
        except RefusedError:
            raise refused from None


def program_environment(job: Path) -> dict[str, str]:
    """Return the environment for a training program: that of this process, plus a variable with the job file's path.

    The variables that torchrun sets are removed.
    """
    inherited = {name: value for name, value in os.environ.items() if name not in _OF_TORCHRUN}
    # A program may change how scans are read, and what it derives from them belongs into its job's state.
    return inherited | {VARIABLE: str(job), RECORD_VARIABLE: NO_RECORD}


def _create_first_model(plan: Plan, output: Path, weights: Path | None, rank: Mapping[str, str]) -> None:
    with tempfile.TemporaryDirectory(prefix="fedward-") as name:
        folder = Path(name)
        plan_fields = plan.model_dump(mode="json", by_alias=True)
        Job(plan_fields, "", (), folder, initial=output, weights=weights).write(folder / "job.json")
        environment = {**program_environment(folder / "job.json"), **rank, "CUDA_VISIBLE_DEVICES": ""}
        process = subprocess.run(  # noqa: S603 - the job's program
            command(plan, folder / "program", may_use_torchrun=False),
            env=environment,
            stdin=subprocess.DEVNULL,
            check=False,
        )
        if process.returncode != 0:
            raise EndedError(folder, process.returncode).refused
    if not output.exists():
        raise RefusedError(Reason.TRAINING_FAILED, "the program ended without calling fedward.connect()")
