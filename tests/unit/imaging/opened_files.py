"""Observe which pictures the code under test opens."""

import sys
from contextlib import contextmanager
from functools import cache
from pathlib import Path

_observers = []


@cache
def _listen():
    def note(event, given):
        if _observers and event == "open" and str(given[0]).endswith((".png", ".bmp")):
            _observers[-1].add(Path(given[0]).stem)

    sys.addaudithook(note)


@contextmanager
def opened_pictures():
    """Yield a set that receives the name of each opened picture, without its ending."""
    _listen()
    _observers.append(set())
    try:
        yield _observers[-1]
    finally:
        _observers.pop()
