"""Runs a training program: python -m fedward PROGRAM [ARGUMENTS], where PROGRAM is a file or a module.

The trainer agent and the hub start programs this way, also through torchrun. If the program fails, the reason is
written beside the job file, without anything that could come from patient data.
"""

from __future__ import annotations

import faulthandler
import json
import multiprocessing
import os
import re
import runpy
import signal
import sys
import traceback
from bdb import BdbQuit
from dataclasses import asdict
from pathlib import Path
from types import ModuleType

from fedward import working_folder
from fedward.crash_place import find_place, write_place
from fedward.exchange import DivergedError
from fedward.gpu_memory import find_shortage
from fedward.job_file import job
from fedward.job_state import VARIABLE
from fedward.seeding import seed_generators
from fedward.sockets import shorten_multiprocessing_sockets
from fedward_protocol.bundle import BUNDLE_FOLDER
from fedward_protocol.files import is_full
from fedward_protocol.reasons import Reason, RefusedError

FAILURE = "failure.json"
"""Written beside the job file: the reason, a sentence for people, whether a restart is useless, and any `Shortage`."""


def main(arguments: list[str]) -> None:
    """Run the program in this process, as if Python had been started with it."""
    program, sys.argv = arguments[0], arguments
    if VARIABLE in os.environ:
        _prepare_for_job()
    if sys.version_info >= (3, 14) and sys.platform == "linux":
        # The new default, forkserver, cannot pass the lambdas in which many programs and bundles define data.
        # macOS keeps its default, spawn, because its system libraries can crash in a fork.
        multiprocessing.set_start_method("fork")
    try:
        if program.endswith(".py"):
            sys.path.insert(0, str(Path(program).absolute().parent))
            if VARIABLE in os.environ:
                program = sys.argv[0] = str(Path(program).absolute())
                working_folder.enter(Path(program), job())
            _run_script(program)
        else:
            runpy.run_module(program, run_name="__main__", alter_sys=True)
    except SystemExit as ended:
        if ended.code and VARIABLE in os.environ:
            _store_place(ended, program)
        raise
    except Exception as error:
        if VARIABLE not in os.environ:  # no training program, so no agent reads the reason
            raise
        _store_place(error, program)
        _store_failure(error)
        raise


def _run_script(path: str) -> None:
    """Run a file as the module `__main__`, which stays in place until Python exits.

    `runpy.run_path` drops that module at the script's end. The garbage collector then closes a file that the script has
    left open before it writes the file's buffer.
    """
    script = ModuleType("__main__")
    script.__file__ = path
    sys.modules["__main__"] = script
    code = compile(Path(path).read_bytes(), path, "exec", dont_inherit=True)
    exec(code, vars(script))  # noqa: S102 - running the program is this module's job


def _prepare_for_job() -> None:
    faulthandler.register(signal.SIGUSR2, file=2)  # the agent sends it before it restarts a hanging program
    shorten_multiprocessing_sockets()
    if job().initial is not None:
        seed_generators(job().plan["seed"])


def _store_failure(error: Exception) -> None:
    shortage = find_shortage(error)  # first, because other programs may free the GPU at any moment
    refused = explain(error)
    failure = {
        "reason": refused.reason,
        "detail": refused.detail,
        "final": _is_final(error),
        "refused": isinstance(error, RefusedError),
        "shortage": asdict(shortage) if shortage else None,
    }
    file = Path(os.environ[VARIABLE]).with_name(FAILURE)
    if not file.exists():  # of several processes, the first one has the cause
        file.write_text(json.dumps(failure))


def _is_final(error: Exception) -> bool:
    """Return whether starting the program again would only repeat an error."""
    if isinstance(error, DivergedError):
        return False  # the only refusal after which another attempt may succeed
    return isinstance(error, RefusedError | ImportError | SyntaxError | BdbQuit)


def _store_place(error: BaseException, program: str) -> None:
    code = Path(program).parent if program.endswith(".py") else job().state / BUNDLE_FOLDER
    write_place(Path(os.environ[VARIABLE]).parent, find_place(error, code))


def explain(error: Exception) -> RefusedError:
    """Explain why a program failed, by the error's type and place only: its text may name a patient."""
    if isinstance(error, RefusedError):
        return error
    if is_full(error):
        return RefusedError(Reason.STORAGE_FULL, "the training program cannot write; the site's log has the details")
    if isinstance(error, ModuleNotFoundError):
        detail = f"the program needs the Python package {error.name}, which is not installed in the trainer image"
        return RefusedError(Reason.TRAINING_FAILED, detail)
    detail = f"{_describe_place(error)}; the site's log has the details"
    if isinstance(error, BdbQuit):
        detail += "; a breakpoint needs the program to run alone: FEDWARD_DATA=DIR python PROGRAM"
    if isinstance(error, FileNotFoundError) and sys.argv[0].endswith(".py"):
        detail += "; if the file belongs to the program, add it with --include"
    if VARIABLE in os.environ and job().initial is not None and re.search("CUDA|NVIDIA|NCCL|GPU|_cuda", str(error)):
        detail += "; the first model is created without a GPU, so use the GPU only after fedward.connect()"
    return RefusedError(Reason.TRAINING_FAILED, detail)


def _describe_place(error: Exception) -> str:
    """Name an error's type and its place in the program, or else the last place outside installed packages."""
    is_file = sys.argv[0].endswith(".py")
    if is_file and (place := find_place(error, Path(sys.argv[0]).parent)):
        # The hospital gets the exact type, of which the hub gets only a base class.
        is_base = place.exception in (kind.__name__ for kind in type(error).__mro__)
        return f"{type(error).__name__ if is_base else place.exception} in {Path(place.file).name}, line {place.line}"
    frames = traceback.extract_tb(error.__traceback__)
    own = [frame for frame in frames if not re.search("site-packages|dist-packages", frame.filename)]
    last = (own or frames)[-1]
    return f"{type(error).__name__} in {Path(last.filename).name}, line {last.lineno}"


if __name__ == "__main__":
    main(sys.argv[1:])
