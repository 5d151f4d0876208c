"""Releases of Fedward, and which of them work together."""

from __future__ import annotations

import re
from importlib import metadata
from typing import NamedTuple

VERSION = metadata.version("fedward")
"""The version of this installation."""


class Release(NamedTuple):
    """The major and the minor number of a version. Patch and development versions belong to their release."""

    major: int
    minor: int

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}"


def release_of(version: str) -> Release | None:
    """Return the release of a version such as "0.13.1" or "0.13.0.dev2", or None if the text is no version."""
    found = re.match(r"([0-9]{1,4})\.([0-9]{1,4})(?![0-9])", version)
    return Release(int(found[1]), int(found[2])) if found else None
