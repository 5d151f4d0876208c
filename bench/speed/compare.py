"""Measure NVIDIA FLARE and Flower beside Fedward: `python -m bench compare [SITESxMEGABYTES]... [FRAMEWORK]...`.

`python -m bench compare link [SITESxMEGABYTES]...` gives the hub's port 100 Mbit/s for each site in each direction, and
compares a masked round in `int8` with FLARE's default round.

Each gets an environment from PyPI in FEDWARD_BENCH_ENVIRONMENTS, and runs in Linux namespaces that have no network but
loopback and leave no process behind.
"""

from __future__ import annotations

import json
import math
import os
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from bench import Row
from bench.speed.pairs import paired

FRAMEWORKS = {
    "fedward": ("Fedward", None),
    "flare": ("NVIDIA FLARE 2.9.0", "nvflare==2.9.0"),
    "flower": ("Flower 1.42.0", "flwr==1.42.0"),
    "flower_legacy": ("Flower start_server", "flwr==1.42.0"),
}
"""Title and requirement, by the function in `bench.speed.frameworks.drivers`."""
ENVIRONMENTS = Path(os.environ.get("FEDWARD_BENCH_ENVIRONMENTS", "out/bench-environments")).absolute()
PAIRS = 3
LINK_MBPS = 100
ISOLATED = ("unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc")


def rows(*arguments: str) -> Iterator[Row]:
    if arguments[:1] == ("link",):
        for size in arguments[1:] or ["3x100"]:
            yield from _rows_over_link(size)
        return
    names = [each for each in arguments if each in FRAMEWORKS] or list(FRAMEWORKS)
    sizes = [each for each in arguments if each not in FRAMEWORKS] or ["2x1", "8x100"]
    for size in sizes:
        yield from _rows_of_size(names, size)


def _rows_of_size(names: list[str], size: str) -> Iterator[Row]:
    """Measure Fedward and FLARE in pairs if both are named, and the others once; yield the medians."""
    sites, megabytes = size.split("x")
    programs = {name: _install(FRAMEWORKS[name][1]) for name in names}
    runs: dict[str, list[list[float]]] = {name: [] for name in names}

    def round_seconds(name: str) -> float:
        runs[name].append(_measure(name, programs[name], sites, megabytes))
        seconds, memory, cpu = runs[name][-1]
        print(f"{name}: {seconds:.3g} s, {memory / 1e9:.3g} GB, {cpu:.3g} CPU s", file=sys.stderr, flush=True)
        return seconds

    if {"fedward", "flare"} <= runs.keys():
        title = f"round, {sites} sites x {megabytes} MB, to NVIDIA FLARE"
        yield from paired(title, partial(round_seconds, "fedward"), partial(round_seconds, "flare"), None, PAIRS)
    for name in names:
        if not runs[name]:
            round_seconds(name)
        seconds, memory, cpu = map(statistics.median, zip(*runs[name], strict=True))
        yield Row(f"{FRAMEWORKS[name][0]}, {sites} sites x {megabytes} MB: round", seconds, "s")
        yield Row("    server memory", memory / 1e9, "GB")
        if not math.isnan(cpu):
            yield Row("    server's CPU time for a round", cpu, "s")


def _rows_over_link(size: str) -> Iterator[Row]:
    sites, megabytes = size.split("x")

    def round_seconds(name: str, requirement: str | None) -> float:
        seconds, _, _ = _measure(name, _install(requirement), sites, megabytes, LINK_MBPS)
        print(f"{name}: {seconds:.3g} s", file=sys.stderr, flush=True)
        return seconds

    masked = partial(round_seconds, "fedward_masked", None)
    flare = partial(round_seconds, "flare", FRAMEWORKS["flare"][1])
    yield from paired(f"secure int8 round, {sites} x {megabytes} MB, to NVIDIA FLARE", masked, flare, 0.4, PAIRS)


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


def _measure(name: str, programs: Path, sites: str, megabytes: str, link_mbps: int = 0) -> list[float]:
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
            "BENCH_LINK_MBPS": str(link_mbps),
        }
        command = [*ISOLATED, sys.executable, "-m", "bench.speed.frameworks.drivers", name]
        return json.loads(subprocess.check_output(command, env=environment, timeout=1800))
