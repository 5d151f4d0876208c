"""The long phases in which this process is, such as reading a dataset, and how far they have come.

The code that works only counts its steps. A command that shows progress looks at the counts from another thread, so it
also notices a phase that stands still.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

_FIRST_LINE_S = 10
_NEXT_LINE_S = 30


@dataclass(eq=False, slots=True)
class _Phase:
    title: str
    total: int
    done: int = 0


@dataclass(frozen=True, slots=True)
class Position:
    """The titles of the running phases, and the steps of the innermost one. Its `total` is 0 if that is unknown."""

    title: str
    done: int
    total: int

    def __str__(self) -> str:
        if self.total:
            return f"{self.title}: {self.done:,} of {self.total:,}"
        return f"{self.title}: {self.done:,}" if self.done else self.title


Watcher = Callable[[Position | None], None]
"""Receives the position at regular intervals, or None between phases."""

_lock = threading.Lock()
_phases: list[_Phase] = []
_watchers: list[Watcher] = []


@contextmanager
def phase(title: str, total: int = 0) -> Iterator[Callable[[], None]]:
    """Yield a function that counts one of a phase's steps, from any thread. The title must not name a patient."""
    begun = _Phase(title, total)

    def advance() -> None:
        with _lock:
            begun.done += 1

    _phases.append(begun)
    try:
        yield advance
    finally:
        _phases.remove(begun)


@contextmanager
def steps_as_phases() -> Iterator[Callable[[str, int], None]]:
    """Yield a function that takes a phase's title and total, and counts one step. A new title ends the last phase."""
    begun: dict[str, _Phase] = {}
    with ExitStack() as last:

        def count(title: str, total: int) -> None:
            with _lock:
                current = begun.setdefault(title, _Phase(title, total))
                current.done += 1
                if current not in _phases:
                    last.close()
                    _phases.append(current)
                    last.callback(_phases.remove, current)

        yield count


def position() -> Position | None:
    """Return how far the running phases have come; None if there is none."""
    running = list(_phases)
    if not running:
        return None
    return Position(": ".join(each.title for each in running), running[-1].done, running[-1].total)


@contextmanager
def watched(watcher: Watcher, interval_s: float = 1.0) -> Iterator[None]:
    """Call a watcher from another thread during the block. The watchers of enclosing blocks pause meanwhile."""
    has_ended = threading.Event()

    def watch() -> None:
        while not has_ended.wait(interval_s):
            if _watchers[-1] is watcher:
                watcher(position())

    thread = threading.Thread(target=watch, name="progress", daemon=True)
    _watchers.append(watcher)
    thread.start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join()
        _watchers.remove(watcher)


class ProgressLines:
    """A watcher, to be called once a second, that writes a line after ten seconds of work and then twice a minute."""

    def __init__(self, write: Callable[[str], object]) -> None:
        self._write = write
        self._busy_s = 0

    def __call__(self, now: Position | None) -> None:
        self._busy_s = self._busy_s + 1 if now else 0
        if self._busy_s % _NEXT_LINE_S == _FIRST_LINE_S:
            self._write(str(now))
