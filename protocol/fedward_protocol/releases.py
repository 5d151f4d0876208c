"""Releases of Fedward, and which of them work together."""

from __future__ import annotations

import re
from importlib import metadata
from typing import NamedTuple

VERSION = metadata.version("fedward")
"""The version of this installation."""
SOFTWARE = f"fedward {VERSION}"
"""How a trainer or a gateway names its version when it connects."""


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


def _this_release() -> Release:
    release = release_of(VERSION)
    assert release is not None
    return release


RELEASE = _this_release()


def work_together(one: Release, other: Release) -> bool:
    """Return whether two releases are at most one release apart.

    A hub is upgraded before its sites. The rule is still symmetric, because a hospital may have to install a fix
    before its hub does, and because a job's own image follows the hub while its gateway follows the site.
    """
    return one.major == other.major and abs(one.minor - other.minor) <= 1


class Skew(NamedTuple):
    """Why another party's version does not work with this installation.

    Attributes:
        is_peer_older: True if the other party has to upgrade, and False if this installation has to.
        needed: The oldest release with which that upgrade is enough.
        message: A sentence with both releases and the remedy.
    """

    is_peer_older: bool
    needed: Release
    message: str


def find_skew(version: str, peer: str, own: str) -> Skew | None:
    """Return why `peer`, which reports `version`, does not work with this installation; None if it does.

    A version that cannot be read counts as too old. `own` names this installation in the message, as in "the hub".
    """
    theirs = release_of(version)
    if theirs is not None and work_together(theirs, RELEASE):
        return None
    if theirs is not None and theirs > RELEASE:
        needed = _release_before(theirs)
        return Skew(False, needed, f"{peer} runs {theirs}, and {own} only {RELEASE}; upgrade {own} to {needed}")
    needed = _release_before(RELEASE)
    runs = theirs or "an unknown version"
    return Skew(True, needed, f"{peer} runs {runs}, and {own} needs {needed} or {RELEASE}; upgrade {peer}")


def _release_before(release: Release) -> Release:
    return Release(release.major, max(release.minor - 1, 0))
