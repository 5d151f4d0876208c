"""`hack.releases` for tests, which are skipped if the checkout lacks a release."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from hack import releases
from hack.releases import FEDWARD, RELEASES, ROOT, VERSIONS

__all__ = ["FEDWARD", "NEWEST", "RELEASES", "ROOT", "VERSIONS", "environment", "run_python", "since", "unpacked"]

NEWEST = tuple(VERSIONS)[-2:]
"""The versions with which CI runs mixed federations. Those with older ones are marked `thorough`."""


def since(version: str) -> list[str]:
    """Return a version and all later ones."""
    versions = list(VERSIONS)
    return versions[versions.index(version) :]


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


def run_python(version: str, code: str, *arguments: str | Path) -> None:
    """Run code with a release's packages, and with the helpers of its own tests."""
    release = VERSIONS[version]
    command = [sys.executable, "-c", code, *arguments]
    subprocess.run(command, env=environment(release), cwd=unpacked(release), check=True)
