"""Measure NVIDIA FLARE and Flower beside Fedward: `python -m bench compare [SITESxMEGABYTES]... [FRAMEWORK]...`.

Each gets an environment from PyPI in FEDWARD_BENCH_ENVIRONMENTS, and runs in Linux namespaces that have no network but
loopback and leave no process behind.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from bench import Row

FRAMEWORKS = {
    "fedward": ("Fedward", None),
    "flare": ("NVIDIA FLARE 2.9.0", "nvflare==2.9.0"),
    "flower": ("Flower 1.42.0", "flwr==1.42.0"),
    "flower_legacy": ("Flower start_server", "flwr==1.42.0"),
}
"""Title and requirement, by the function in `bench.frameworks.drivers`."""
ENVIRONMENTS = Path(os.environ.get("FEDWARD_BENCH_ENVIRONMENTS", "out/bench-environments")).absolute()
ISOLATED = ("unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc")


def rows(*arguments: str) -> Iterator[Row]:
    names = [each for each in arguments if each in FRAMEWORKS] or list(FRAMEWORKS)
    sizes = [each for each in arguments if each not in FRAMEWORKS] or ["2x1", "8x100"]
    for size in sizes:
        sites, megabytes = size.split("x")
        for name in names:
            title, requirement = FRAMEWORKS[name]
            seconds, memory = _measure(name, _install(requirement), sites, megabytes)
            yield Row(f"{title}, {sites} sites x {megabytes} MB: round", seconds, "s")
            yield Row("    server memory", memory / 1e9, "GB")


def _install(requirement: str | None) -> Path:
    """Return the `bin` folder of an environment with this package, or of ours."""
    ours = Path(sys.executable).parent
    if requirement is None:
        return ours
    folder = ENVIRONMENTS / requirement.partition("==")[0]
    if not folder.exists():
        subprocess.run([ours / "uv", "venv", "--quiet", "--python", sys.executable, folder], check=True)
    subprocess.run([ours / "uv", "pip", "install", "--quiet", "--python", folder, requirement], check=True)
    return folder / "bin"


def _measure(name: str, programs: Path, sites: str, megabytes: str) -> list[float]:
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as folder:
        environment = {
            "PATH": f"{programs}{os.pathsep}{os.environ['PATH']}",
            "PYTHONPATH": os.environ.get("PYTHONPATH", ""),
            "HOME": folder,
            "TMPDIR": folder,
            "OMP_NUM_THREADS": "1",
            "FLWR_TELEMETRY_ENABLED": "0",
            "FLWR_DISABLE_UPDATE_CHECK": "1",
            "NVFLARE_POC_WORKSPACE": f"{folder}/poc",
            "BENCH_FOLDER": folder,
            "BENCH_SITES": sites,
            "BENCH_MEGABYTES": megabytes,
        }
        command = [*ISOLATED, sys.executable, "-m", "bench.frameworks.drivers", name]
        return json.loads(subprocess.check_output(command, env=environment, timeout=1800))
