"""Find out whether an extra is installed, and name the command that adds it. Needs the standard library only."""

from __future__ import annotations

import json
import shlex
import sys
from collections.abc import Container
from importlib.util import find_spec
from pathlib import Path
from urllib.parse import unquote, urlsplit

from fedward_cli.errors import InputError

_IMAGING = ("numpy", "nibabel", "scipy", "PIL", "nrrd", "SimpleITK", "tifffile")
_MODULES = {
    "cli": ("typer", "rich", "ruamel", "yaml", "jinja2", "tensorboard", "prometheus_client", "zstandard", *_IMAGING),
    "dicom": ("pydicom", "jpeg_ls", "dicomweb_client"),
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
            raise InputError(f"{purpose} needs {module}; install it with: {install_command(extra)}")


def explain_missing(error: ModuleNotFoundError) -> str | None:
    """Return the remedy for a failed import; None if no extra provides the module."""
    module = (error.name or "").partition(".")[0]
    for extra, modules in _MODULES.items():
        if module in modules:
            return f"this command needs {module}; install it with: {install_command(extra)}"
    return None


def install_command(extra: str) -> str:
    """Return the shell command that adds an extra to this environment."""
    if find_spec("pip"):
        return shlex.join([sys.executable, "-m", "pip", "install", *_requirement(extra)])
    return shlex.join(["uv", "pip", "install", "--python", sys.executable, *_requirement(extra)])


def _requirement(extra: str) -> list[str]:
    """Name the source that Fedward was installed from (PEP 610), because it is not on PyPI."""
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
