"""Find out whether an extra is installed, and name the command that adds it. Needs the standard library only."""

from __future__ import annotations

import json
import platform
import shlex
import sys
from collections.abc import Container
from importlib.util import find_spec
from pathlib import Path
from urllib.parse import unquote, urlsplit

from fedward_cli.errors import InputError

_IMAGING = ("numpy", "nibabel", "scipy", "PIL", "nrrd", "SimpleITK", "tifffile", "imagecodecs")
_OF_UNIX = ("fcntl", "resource", "pwd", "grp", "termios")
_MODULES = {
    "cli": ("typer", "rich", "ruamel", "yaml", "jinja2", "tensorboard", "prometheus_client", "zstandard", *_IMAGING),
    "dicom": ("pydicom", "requests"),
    "node": ("torch", "monai", "safetensors", "ignite"),
    "phantom": ("nilearn", "nibabel", "scipy"),
    "tracking": ("mlflow",),
}


def require(extra: str, purpose: str, only: Container[str] | None = None) -> None:
    """Check that an extra is installed, or `only` these of its modules, without importing anything.

    Raises:
        InputError: with the command that installs it.
    """
    for module in _MODULES[extra]:
        if (only is None or module in only) and find_spec(module) is None:
            raise InputError(f"{purpose} needs {module}; {_remedy(extra)}")


def explain_missing(error: ModuleNotFoundError) -> str | None:
    """Return the remedy for a failed import; None if no extra provides the module."""
    module = (error.name or "").partition(".")[0]
    if module in _OF_UNIX:
        return "this command needs Linux or macOS; on Windows, install Fedward in WSL"
    for extra, modules in _MODULES.items():
        if module in modules:
            return f"this command needs {module}; {_remedy(extra)}"
    return None


def _remedy(extra: str) -> str:
    if extra == "node" and _is_mac_without_torch():
        return "on a Mac, PyTorch needs Apple silicon, a Python for arm64, and macOS 14 or newer"
    return f"install it with: {install_command(extra)}"


def _is_mac_without_torch() -> bool:
    release, _, machine = platform.mac_ver()
    return bool(release) and (machine != "arm64" or int(release.partition(".")[0]) < 14)


def install_command(extra: str) -> str:
    """Return the shell command that adds an extra to this environment."""
    if find_spec("pip"):
        return shlex.join([sys.executable, "-m", "pip", "install", *_requirement(extra)])
    return shlex.join(["uv", "pip", "install", "--python", sys.executable, *_requirement(extra)])


def _requirement(extra: str) -> list[str]:
    """Return pip's arguments that install an extra from Fedward's original source (PEP 610), which is not PyPI."""
    from importlib.metadata import PackageNotFoundError, distribution

    try:
        installed = distribution("fedward")
    except PackageNotFoundError:  # run from a checkout
        return [f"{Path(__file__).parents[2]}[{extra}]"]
    origin = json.loads(installed.read_text("direct_url.json") or "{}")
    url = origin.get("url", "")
    path = unquote(urlsplit(url).path)
    if not url or (url.startswith("file:") and not Path(path).exists()):
        return [f"fedward[{extra}]=={installed.version}"]  # satisfied by the installed copy
    if repository := origin.get("vcs_info"):
        return [f"fedward[{extra}] @ {repository['vcs']}+{url}@{repository['commit_id']}"]
    if origin.get("dir_info", {}).get("editable"):
        return ["--editable", f"{path}[{extra}]"]
    return [f"fedward[{extra}] @ {url}"]
