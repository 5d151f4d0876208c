"""The process in which `api.predict` predicts for a caller that has not imported torch.

The command is fast because it changes its whole process. Above all, it imports MONAI without the optional packages,
which a caller may need later. The worker does the same, and stays for the next call.

multiprocessing is not used, because its children import the caller's script again.
"""

from __future__ import annotations

import atexit
import gc
import io
import os
import pickle
import signal
import subprocess
import sys
import threading
import traceback
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from queue import SimpleQueue
from typing import IO, Any

from fedward_cli.errors import InputError
from fedward_cli.prediction.log import Log
from fedward_cli.prediction.options import Options
from fedward_cli.prediction.results import Predictions
from fedward_cli.prediction.run import predict_with
from fedward_cli.process_settings import speed_up_process

_STREAMS = ("stdout", "stderr")


@dataclass(frozen=True, slots=True)
class _Worker:
    """A worker, with the environment and the terminals that it has taken over from its caller."""

    process: subprocess.Popen[bytes]
    surroundings: tuple[dict[str, str], list[str]]


_workers: dict[int, _Worker] = {}
"""By the ID of the process that started them, so that a fork does not use its parent's."""
_turn = threading.Lock()
_sending = threading.RLock()


def _renew_locks() -> None:
    """Replace the locks in a fork, where the threads that may hold them do not exist."""
    global _turn, _sending
    _turn = threading.Lock()
    _sending = threading.RLock()


os.register_at_fork(after_in_child=_renew_locks)


def predict_in_worker(model: Path, options: Callable[..., Options], *, quiet: bool) -> Predictions:
    """Call `predict_with` in the worker, and print what it prints.

    Args:
        options: takes the remaining fields of `Options`. It must be picklable.

    Raises:
        InputError: nothing can be predicted.
        ChildProcessError: the worker was killed.
    """
    with _turn:
        process = _running_worker()
        assert process.stdin is not None
        assert process.stdout is not None
        try:
            _send(process.stdin, (Path.cwd(), model, options, quiet))
            # Its messages pass through this process, whose streams may lead to a notebook.
            while isinstance(reply := _receive(process.stdout), tuple):
                stream, text = reply
                print(text, end="", file=getattr(sys, stream), flush=True)
        except BaseException:
            _stop_worker()
            raise
        if reply is None:
            _stop_worker()
            cause = f"the prediction's process ended with code {process.returncode}, perhaps for lack of memory"
            raise ChildProcessError(f"{cause}; repeat the call to resume")
    if isinstance(reply, Exception):
        raise reply
    assert isinstance(reply, Predictions)
    return reply


def _running_worker() -> subprocess.Popen[bytes]:
    terminals = [name for name in _STREAMS if getattr(getattr(sys, name), "isatty", bool)()]
    # A notebook may have added the folders of Fedward or torch to its search path.
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(map(str, sys.path))}
    surroundings = (environment, terminals)
    worker = _workers.get(os.getpid())
    if worker and worker.surroundings == surroundings and worker.process.poll() is None:
        return worker.process
    _stop_worker()
    process = subprocess.Popen(  # noqa: S603 - our own program
        [sys.executable, "-P", "-m", "fedward_cli.prediction.worker", *terminals],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env=environment,
        start_new_session=True,  # a second interrupt, from the terminal, would cut its cleaning up short
    )
    _workers[os.getpid()] = _Worker(process, surroundings)
    return process


def stop_idle_worker() -> None:
    """End this process's worker, unless it is predicting for another thread."""
    if _turn.acquire(blocking=False):
        try:
            _stop_worker()
        finally:
            _turn.release()


@atexit.register
def _stop_worker() -> None:
    """Interrupt this process's worker if it has one, and wait until that has removed its temporary files."""
    worker = _workers.pop(os.getpid(), None)
    if worker is None:
        return
    assert worker.process.stdin is not None
    # Closing the pipe is not enough, because a fork of the caller may hold it open.
    _send(worker.process.stdin, None)
    with suppress(BrokenPipeError):
        worker.process.communicate()


def _send(pipe: IO[bytes], message: object) -> None:
    content = pickle.dumps(message)
    with _sending, suppress(BrokenPipeError):  # the other side has gone, which the next read shows
        pipe.write(content)
        pipe.flush()


def _receive(pipe: IO[bytes]) -> Any:
    """Return the next message; None if the other side has gone."""
    try:
        return pickle.load(pipe)  # noqa: S301 - from our own parent or child
    except (EOFError, pickle.UnpicklingError):
        return None


class _Relay(io.TextIOBase):
    """A standard stream of the worker, whose text the caller prints."""

    encoding = "utf-8"
    errors = "strict"

    def __init__(self, stream: str, replies: IO[bytes]) -> None:
        self._stream = stream
        self._replies = replies

    def isatty(self) -> bool:
        return self._stream in sys.argv[1:]

    def write(self, text: object) -> int:
        if not isinstance(text, str):
            raise TypeError("a text stream takes no bytes")  # Typer tries this to tell the two kinds apart
        _send(self._replies, (self._stream, text))
        return len(text)


def _serve() -> None:
    """Answer each request, until the caller interrupts or ends."""
    speed_up_process()
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a caller in the background ignores it
    replies = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)  # libraries in C also print
    for stream in _STREAMS:
        setattr(sys, stream, _Relay(stream, replies))
    requests: SimpleQueue[tuple[Path, Path, Callable[..., Options], bool] | None] = SimpleQueue()
    main_thread = threading.get_ident()

    def listen() -> None:
        with os.fdopen(os.dup(0), "rb") as pipe:
            while request := _receive(pipe):
                requests.put(request)
        signal.pthread_kill(main_thread, signal.SIGINT)
        requests.put(None)  # a thread that is just beginning to wait misses the signal

    with suppress(KeyboardInterrupt):
        threading.Thread(target=listen, daemon=True).start()
        while request := requests.get():
            folder, model, options, quiet = request
            try:
                os.chdir(folder)
                _send(replies, predict_with(model, options(log=Log(quiet=quiet), owns_process=True)))
            except Exception as error:  # noqa: BLE001 - the caller raises it
                _send(replies, _for_caller(error))
            _release_gpu_memory()


def _release_gpu_memory() -> None:
    """Return the blocks that torch has cached, which the caller could neither use nor free."""
    torch = sys.modules.get("torch")
    if torch and torch.cuda.is_initialized():
        gc.collect()  # the network may be part of a cycle
        torch.cuda.empty_cache()


def _for_caller(error: Exception) -> Exception:
    """Return an error that survives pickling. Unless the input is its cause, it has its traceback as a note."""
    if not isinstance(error, InputError):
        error.add_note("".join(traceback.format_exception(error)))
    try:
        pickle.loads(pickle.dumps(error))  # noqa: S301
    except (AttributeError, TypeError, pickle.PicklingError):
        return RuntimeError("".join(traceback.format_exception(error)))
    return error


if __name__ == "__main__":
    _serve()
