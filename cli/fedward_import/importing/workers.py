"""Run tasks on all cores, in processes, so that a decoder that crashes costs only its own task."""

from __future__ import annotations

import multiprocessing
import os
import signal
import sys
import threading
import warnings
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from concurrent.futures.process import BrokenProcessPool
from contextlib import suppress
from multiprocessing import forkserver
from typing import TypeVar

from fedward.sockets import shorten_multiprocessing_sockets
from fedward_import.importing.report import CannotImportError

Task = TypeVar("Task")
Result = TypeVar("Result")

CRASHED = "the process that read it crashed or ran out of memory; try fewer --workers, or export it uncompressed"


def warm_up(*modules: str) -> None:
    """Load the workers' libraries and `modules` in the background, while the caller loads its own."""
    forkserver.set_forkserver_preload(["fedward_import.importing.conversion", *modules])
    with suppress(OSError):  # reported when a worker is needed
        shorten_multiprocessing_sockets()
        forkserver.ensure_running()


class Workers:
    """A pool of processes. Each has an executor of its own, because a crash fails all tasks of an executor."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._executors: list[ProcessPoolExecutor] = []

    def map(self, function: Callable[[Task], Result], tasks: Iterable[Task]) -> Iterator[tuple[Task, Result | None]]:
        """Yield each task with its result, or with None if its process died. Tasks are taken as they are needed."""
        running: dict[Future[Result], tuple[Task, ProcessPoolExecutor]] = {}
        idle = list(self._executors)

        def finish_one() -> tuple[Task, Result | None]:
            future = wait(running, return_when=FIRST_COMPLETED).done.pop()
            task, executor = running.pop(future)
            if isinstance(future.exception(), BrokenProcessPool | MemoryError):
                self._executors.remove(executor)
                executor.shutdown()
                return task, None
            idle.append(executor)
            return task, future.result()

        for task in tasks:
            finished = [finish_one()] if len(running) == self._count else []
            executor = idle.pop() if idle else self._start()
            try:
                future = executor.submit(function, task)
            except BrokenProcessPool:  # killed while it was idle
                self._executors.remove(executor)
                executor = self._start()
                future = executor.submit(function, task)
            running[future] = (task, executor)
            yield from finished
        while running:
            yield finish_one()

    def close(self) -> None:
        for executor in self._executors:
            executor.shutdown()

    def _start(self) -> ProcessPoolExecutor:
        try:
            warm_up()
            executor = ProcessPoolExecutor(1, multiprocessing.get_context("forkserver"), initializer=_prepare)
            executor.submit(os.getpid).result()  # the first task starts the process
        except (OSError, EOFError, BrokenProcessPool) as error:
            remedy = f"check that this user may run {sys.executable}, and the limit on processes"
            raise CannotImportError(f"no worker process can be started ({error}); {remedy}") from error
        self._executors.append(executor)
        return executor


def _prepare() -> None:
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    warnings.simplefilter("ignore")  # pydicom quotes values of headers
    threading.Thread(target=_exit_with_parent, daemon=True).start()


def _exit_with_parent() -> None:
    parent = multiprocessing.parent_process()
    assert parent is not None
    parent.join()
    os._exit(1)
