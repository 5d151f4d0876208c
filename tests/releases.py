"""`hack.releases` for tests, which are skipped if the checkout lacks a release."""

import os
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
    variables = releases.environment(release)
    for folder in ("tests/absent_packages", "tests/startup"):
        variables["PYTHONPATH"] += f"{os.pathsep}{ROOT / folder}"
    variables["PYTHONDONTWRITEBYTECODE"] = ""  # otherwise each interpreter compiles the release again
    return variables
