"""Wait for a condition, with a deadline; the error contains the last observed value."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")

PATIENCE_S = 300
"""What tests wait at most. A limit only ends a hang, so it is far longer than anything takes on a busy machine."""
_POLL_S = 0.1
_MAX_POLL_S = 1.0
_PAUSE_PER_LOOK = 4
"""A slow look, such as one by kubectl, is followed by a longer pause, or it would take a core from what is awaited."""


def wait_until(what: str, look: Callable[[], T], seconds: float = PATIENCE_S, is_it: Callable[[T], object] = bool) -> T:
    """Look until it is so, and return what was seen.

    Raises:
        AssertionError: it was not so in time; names the last thing seen.
    """
    ends_at = time.monotonic() + seconds
    while True:
        began = time.monotonic()
        seen = look()
        if is_it(seen):
            return seen
        if time.monotonic() > ends_at:
            raise AssertionError(f"not within {seconds:g} s: {what}; last seen: {seen}")
        pause = _PAUSE_PER_LOOK * (time.monotonic() - began)
        time.sleep(min(max(pause, _POLL_S), _MAX_POLL_S))
