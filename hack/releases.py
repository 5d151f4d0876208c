"""Earlier releases, unpacked from git history, for benchmarks, tests of upgrades, and samples of stored data.

subprocess.run([sys.executable, "-c", ...], env=releases.environment(releases.RELEASES[-1]))
subprocess.run([*releases.FEDWARD, "run", ...], env=releases.environment(releases.RELEASES[-1]))
"""

import io
import os
import re
import subprocess
import sys
import tarfile
import tempfile
import tomllib
from importlib import metadata
from pathlib import Path

VERSIONS = {
    "early 0.1.0": "91788e6",
    "0.1.0": "6f818f8",
    "0.2.0": "e22cf7d8",
    "0.3.0": "467c1fa3",
    "0.4.0": "0a8502be",
    "0.5.0": "94b1868a",
    "0.6.0": "84bfaa1d",
    "0.7.0": "6db2e44b",
    "0.8.0": "b9e14b93",
    "0.9.0": "dc61f5e2",
    "0.10.0": "7d59fea8",
    "0.11.0": "b59c76b6",
    "0.12.0": "1350db6f",
    "0.13.0": "f226287a",
}
"""The commit of each release, the oldest first."""
RELEASES = tuple(VERSIONS.values())
FEDWARD = (sys.executable, "-c", "from fedward_cli.main import main; main()")
ROOT = Path(__file__).resolve().parents[1]


class MissingReleaseError(RuntimeError):
    """The checkout lacks a release's commit."""


def cache_folder() -> Path:
    """Return the folder, outside the checkout, into which releases are unpacked."""
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "fedward" / "releases"


def unpacked(release: str) -> Path:
    """Return the source tree of a release. Raise MissingReleaseError if the checkout lacks that commit."""
    cache = cache_folder()
    tree = cache / release
    if tree.is_dir():
        return tree
    try:
        archive = subprocess.run(["git", "-C", ROOT, "archive", release], capture_output=True, check=True)
    except (OSError, subprocess.CalledProcessError) as error:
        detail = f"needs release {release} from git history: use a full clone, or run `git fetch --unshallow`"
        raise MissingReleaseError(detail) from error
    cache.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=cache) as scratch, tarfile.open(fileobj=io.BytesIO(archive.stdout)) as tar:
        tar.extraction_filter = getattr(tarfile, "data_filter", None)  # absent before Python 3.11.4
        tar.extractall(Path(scratch) / release)
        try:
            (Path(scratch) / release).rename(tree)
        except OSError:
            if not tree.is_dir():  # otherwise a parallel test was first
                raise
    return tree


def environment(release: str) -> dict[str, str]:
    """Return the environment in which this Python imports a release's packages instead of the checkout's.

    They report their own version.
    """
    tree = unpacked(release)
    roots = {module.parents[1] for module in tree.glob("*/fedward*/__init__.py")}
    version = tomllib.loads((tree / "pyproject.toml").read_text("utf-8"))["project"]["version"]
    return os.environ | {"PYTHONPATH": os.pathsep.join(map(str, (*sorted(roots), metadata_folder(version))))}


def metadata_folder(version: str) -> Path:
    """Return a folder with the installed package's metadata, but another version, to come first on the path."""
    folder = cache_folder() / f"metadata-{version}"
    installed = metadata.distribution("fedward").read_text("METADATA") or ""
    text = re.sub(r"(?m)^Version: .*", f"Version: {version}", installed, count=1)
    target = folder / f"fedward-{version}.dist-info"
    target.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=cache_folder()) as scratch:  # a parallel test may be reading the file
        Path(scratch, "METADATA").write_text(text, "utf-8")
        Path(scratch, "METADATA").replace(target / "METADATA")
    return folder
