"""Check that the GPUs work before a job starts. A child process does it, because the agent imports no torch."""

from __future__ import annotations

import asyncio
import json
import logging
import re
import sys
from importlib.util import find_spec
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from fedward_autoconfig.segmentation.step_memory import DEFAULT_MEMORY_GIB, fitting_memory_gib
from fedward_node.trainer.busy_gpu import GpuWait
from fedward_protocol.quantities import GPUS, read_variable
from fedward_protocol.reasons import Reason, RefusedError

VARIABLE = GPUS
"""The environment variable with the number of GPUs that must work; the site's operator sets it."""
TIMEOUT_S = 300.0
"""The timeout of the GPU check. Loading CUDA from a cold disk can take minutes; a broken driver can hang for ever."""
_DRIVER = Path("/proc/driver/nvidia/version")
_MAX_PROBLEM_LENGTH = 1000

_log = logging.getLogger(__name__)


async def require_allocated_gpus(wait: GpuWait | None = None) -> None:
    """Run a convolution on each allocated GPU, as soon as it has room for that; do nothing if none was allocated.

    Raises:
        RefusedError: GPU_UNUSABLE.
    """
    if not _allocated():
        return
    if find_spec("torch") is None:
        _log.warning("the GPUs are not checked, because the image has no PyTorch")
        return
    report = await _examine_when_free(wait or GpuWait())
    if not report["usable"]:
        versions = f"driver {report['driver'] or 'not found'}, image with CUDA {report['cuda'] or 'missing'}"
        remedy = "check the policy's gpus.runtimeClassName, update the driver, or use an image built for this GPU"
        raise RefusedError(Reason.GPU_UNUSABLE, f"{report['problem']} ({versions}); {remedy}")
    _log.info("the GPUs work: %s", json.dumps(report))


async def _examine_when_free(wait: GpuWait) -> dict[str, Any]:
    """Return the report of a check that has passed, or whose failure a full GPU does not explain."""
    had_room = False
    while True:
        report = await examine_gpus()
        if report["usable"]:
            return report
        was_full = await wait.after_check(_allocated())
        # One failure proves nothing, because another program may have ended just before the measurement.
        if was_full is None or (had_room and not was_full):
            return report
        had_room = not was_full


def print_gpus() -> int:
    """Print the report of `examine_gpus` as one line of JSON, with the first GPU's `stepSeconds`.

    Return 0 if the GPUs work, and can hold a step of the default plan; otherwise 1.
    """
    report = asyncio.run(examine_gpus())
    if report["usable"]:
        # Only now, because the check above survives a PyTorch that cannot be loaded, and a driver that hangs.
        from fedward_imaging.speed_check import gpu_step_seconds

        report["gpus"][0]["stepSeconds"] = gpu_step_seconds()
        smallest_gib = min(gpu["memoryGiB"] for gpu in report["gpus"])
        if round(smallest_gib) < DEFAULT_MEMORY_GIB:
            report["usable"] = False
            report["problem"] = (
                f"the GPU has {smallest_gib} GiB of memory, and the default plan needs {DEFAULT_MEMORY_GIB}; allocate "
                f"a larger one, or ask for jobs with model.auto.memory: {fitting_memory_gib(smallest_gib)}Gi"
            )
    sys.stdout.write(json.dumps(report) + "\n")
    return 0 if report["usable"] else 1


async def examine_gpus() -> dict[str, Any]:
    """Run a convolution on each visible GPU.

    Returns:
        `usable`, or else the `problem`; the versions of `driver`, `torch` and `cuda`, None where unknown; and `gpus`,
        each with `card`, `memoryGiB` and `precision`.
    """
    report: dict[str, Any] = {"driver": _driver_version(), "torch": None, "cuda": None, "gpus": []}
    with TemporaryDirectory(prefix="fedward-") as folder:
        result = Path(folder, "gpus.json")
        problem = await _run_check(result)
        if problem is None:
            report |= json.loads(await asyncio.to_thread(result.read_bytes))
            problem = report["problem"]
    needed = max(1, _allocated())
    if problem is None and len(report["gpus"]) < needed:
        problem = f"PyTorch finds {len(report['gpus'])} of {needed} GPUs"
    return {"usable": problem is None, **report, "problem": problem and problem[:_MAX_PROBLEM_LENGTH]}


async def _run_check(result: Path) -> str | None:
    """Run the GPU check in a child process that writes `result`; return why it failed, or None."""
    command = (sys.executable, "-m", "fedward_imaging.gpu_check", str(result))
    process = await asyncio.create_subprocess_exec(
        *command, stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT
    )
    try:
        output, _ = await asyncio.wait_for(process.communicate(), TIMEOUT_S)
    except TimeoutError:
        return f"a convolution did not end within {TIMEOUT_S:.0f} s"
    finally:
        if process.returncode is None:
            process.kill()
    if process.returncode == 0:
        return None
    last_line = output.decode(errors="replace").strip().rpartition("\n")[2]
    return f"the check ended with exit code {process.returncode}: {last_line or 'no output'}"


def _allocated() -> int:
    return read_variable(VARIABLE) or 0


def _driver_version() -> str | None:
    try:
        found = re.search(r"\s(\d{3,}\.[\d.]+)\s", _DRIVER.read_text(encoding="utf-8"))
    except OSError:
        return None
    return found[1] if found else None
