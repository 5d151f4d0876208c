"""`hack.releases` for tests, which are skipped if the checkout lacks a release."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from hack import releases
from hack.releases import FEDWARD, RELEASES, ROOT, VERSIONS

__all__ = [
    "FEDWARD",
    "RELEASES",
    "ROOT",
    "VERSIONS",
    "each_since",
    "environment",
    "newest_since",
    "run_command",
    "run_python",
    "since",
    "unpacked",
]


def since(version: str) -> list[str]:
    """Return a version and all later ones."""
    versions = list(VERSIONS)
    return versions[versions.index(version) :]


def each_since(version: str) -> list:
    """Return these versions as a test's parameters. CI takes the oldest and the newest; the others are `thorough`."""
    versions = since(version)
    return [pytest.param(each, marks=pytest.mark.thorough if each in versions[1:-1] else ()) for each in versions]


def newest_since(version: str) -> list:
    """Return these versions as the parameters of a test that trains. CI takes only the newest."""
    *earlier, newest = since(version)
    return [*(pytest.param(each, marks=pytest.mark.thorough) for each in earlier), newest]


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


def run_command(version: str, *arguments: str | Path) -> None:
    """Run a release's `fedward` command."""
    done = subprocess.run([*FEDWARD, *arguments], env=environment(VERSIONS[version]), capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
