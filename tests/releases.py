"""`hack.releases` for tests, which are skipped if the checkout lacks a release."""

from pathlib import Path

import pytest
from hack import releases
from hack.releases import FEDWARD, RELEASES, ROOT, VERSIONS

__all__ = ["FEDWARD", "RELEASES", "ROOT", "VERSIONS", "environment", "unpacked"]


def unpacked(release: str) -> Path:
    try:
        return releases.unpacked(release)
    except releases.MissingReleaseError as error:
        pytest.skip(str(error))


def environment(release: str) -> dict[str, str]:
    unpacked(release)
    return releases.environment(release)
