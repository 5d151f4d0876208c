"""Fedward's images for the test clusters, and the libraries that the tests' trainer gets from its node."""

import shutil
import subprocess
import sysconfig
from importlib.metadata import version
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def archives(*, complete: bool) -> dict[str, Path]:
    """Build the images that have changed, and return the OCI archive of each by name.

    Unless they are `complete`, the trainer needs the folder of `gather_gpu_libraries`.
    """
    options = [] if complete else ["--for-tests"]
    done = subprocess.run([ROOT / "scripts/images.sh", *options], stdout=subprocess.PIPE, text=True, check=True)
    paths = [Path(line.split("\t")[1]) for line in done.stdout.splitlines()]
    return {path.stem.removesuffix("-for-tests"): path for path in paths}


def gather_gpu_libraries(folder: Path) -> Path | None:
    """Put NVIDIA's libraries of this environment into one folder, and return it.

    Return None if the environment has another build of torch than the locked one, whose libraries would not fit.
    """
    lock = (ROOT / "scripts/requirements/node.txt").read_text()
    if f"torch=={version('torch')}" not in lock.split():
        return None
    packages = Path(sysconfig.get_path("platlib"))
    libraries = list(packages.glob("nvidia/*/lib/*.so*"))
    if not libraries:
        return None
    folder.mkdir(parents=True)
    for library in libraries:
        try:
            (folder / library.name).hardlink_to(library)
        except OSError:  # it is on another file system
            shutil.copy(library, folder)
    return folder
