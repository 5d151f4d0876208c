"""Check that the locked requirements install without a compiler on every supported Python and platform."""

import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from packaging import tags
from packaging.markers import Marker
from packaging.specifiers import SpecifierSet
from packaging.utils import parse_wheel_filename

ROOT = Path(__file__).resolve().parents[1]
LOCKS = ("bootstrap.txt", "dev.txt")
"""What `make setup` installs. The locks of `make demo` and of the images are parts of these."""
PURE_PYTHON = {"acvl-utils"}
"""The packages that are published only as source, and have nothing to compile."""


def linux_platforms(machine: str) -> list[str]:
    """Return the wheel platforms that run with glibc 2.28, the oldest that torch supports."""
    older_names = ["manylinux1", "manylinux2010", "manylinux2014"]
    return [f"{name}_{machine}" for name in older_names + [f"manylinux_2_{minor}" for minor in range(5, 29)]]


PLATFORMS = {
    ("Linux", "x86_64"): linux_platforms("x86_64"),
    ("Linux", "aarch64"): linux_platforms("aarch64"),
    ("Darwin", "arm64"): list(tags.mac_platforms((14, 0), "arm64")),
}


def supported_pythons() -> list[tuple[int, int]]:
    """Return the versions that pyproject.toml allows."""
    allowed = SpecifierSet(tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["requires-python"])
    return [(3, minor) for minor in range(100) if f"3.{minor}" in allowed]


def published_files(lock: str) -> list[dict[str, Any]]:
    """Return the packages of a lock with the files that the index has for them, as entries of a pylock.toml."""
    command = [sys.executable, "-m", "uv", "pip", "compile", "--quiet", "--universal", "--no-deps"]
    command += ["--python-version=3.11", "--format=pylock.toml", str(ROOT / "scripts/requirements" / lock)]
    return list(tomllib.loads(subprocess.check_output(command, text=True))["packages"])  # noqa: S603


def missing_wheels(packages: list[dict[str, Any]], python: tuple[int, int], system: str, machine: str) -> Iterator[str]:
    """Yield the packages that this Python would have to compile on this platform."""
    platforms = PLATFORMS[system, machine]
    version = "{}.{}".format(*python)
    interpreter = "cp{}{}".format(*python)
    usable = {
        *tags.cpython_tags(python, [interpreter], platforms),
        *tags.compatible_tags(python, interpreter, platforms),
    }
    environment = {
        "python_version": version,
        "python_full_version": f"{version}.0",
        "sys_platform": system.lower(),
        "platform_system": system,
        "platform_machine": machine,
    }
    for package in packages:
        is_needed = "marker" not in package or Marker(package["marker"]).evaluate(environment)
        names = [unquote(wheel["url"].rsplit("/", 1)[-1]) for wheel in package.get("wheels", [])]
        has_wheel = any(parse_wheel_filename(name)[-1] & usable for name in names)
        if is_needed and not has_wheel and package["name"] not in PURE_PYTHON:
            yield f"{package['name']} {package['version']} has no wheel for Python {version} on {system} {machine}"


def main() -> None:
    packages = [package for lock in LOCKS for package in published_files(lock)]
    faults = [
        fault
        for python in supported_pythons()
        for system, machine in PLATFORMS
        for fault in missing_wheels(packages, python, system, machine)
    ]
    if faults:
        sys.exit(
            "\n".join([*sorted(faults), "Choose versions that have wheels in scripts/requirements/constraints.txt."])
        )


if __name__ == "__main__":
    main()
