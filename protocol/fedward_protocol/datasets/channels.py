"""The spelling by which channels of different data sets are matched."""

from __future__ import annotations

_CHANNELS = {"t1ce": "t1c", "t1gd": "t1c", "t1": "t1n", "t1w": "t1n", "t2": "t2w", "flair": "t2f"}


def channel_name(name: str) -> str:
    """Return one spelling for a channel's name: T1ce, t1gd and t1c are the same."""
    name = name.strip().lower()
    return _CHANNELS.get(name, name)
