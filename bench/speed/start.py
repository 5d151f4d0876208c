"""Measure the CPU time of short commands against version 0.7.0, and of the smallest built-in job.

Usage: python -m bench start [commands|job]
"""

from __future__ import annotations

import compileall
import resource
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path

import numpy as np
from hack import releases
from PIL import Image

from bench import Row
from bench.speed.pairs import paired

FEDWARD = (sys.executable, "-m", "fedward_cli.main")
IMPORT = (sys.executable, "-c", "import torch, monai.networks")
PAIRS = 3
RELEASE = "0.7.0"


def rows(part: str = "all") -> Iterator[Row]:
    if part not in ("all", "commands", "job"):
        raise SystemExit(__doc__)
    if part != "job":
        yield from _commands()
    if part != "commands":
        yield from _smallest_job()


def _commands() -> Iterator[Row]:
    release = releases.VERSIONS[RELEASE]
    for tree in (releases.ROOT, releases.unpacked(release)):  # as an installation does
        for package in tree.glob("*/fedward*/__init__.py"):
            compileall.compile_dir(package.parent, quiet=1)
    released = partial(cpu_seconds, environment=releases.environment(release))
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as folder:
        _write_pictures(Path(folder, "north"))
        job = (f"--site=north={folder}/north", "--effort=quick", "--rounds=1", "--set=training.localSteps=1")
        released(*FEDWARD, "run", *job, f"--out={folder}/run")
        prediction = (f"{folder}/run", f"{folder}/north/images/0.png", f"--out={folder}/labels", "--overwrite")
        for name, arguments, target in (("--help", (), 0.35), ("predict", prediction, 0.6), ("plan", job, 0.4)):
            command = (*FEDWARD, name, *arguments)
            title = f"CPU time of fedward {name}, to {RELEASE}"
            yield from paired(title, partial(cpu_seconds, *command), partial(released, *command), target, PAIRS)


def _write_pictures(folder: Path) -> None:
    """Write eight noisy pictures of 32 × 32 pixels with a bright disc, and their masks."""
    random = np.random.default_rng(0)
    distances = np.hypot(*np.ogrid[-16:16, -16:16])
    for number in range(8):
        disc = distances < 5 + number
        for kind, pixels in (("images", random.normal(80 + 80 * disc, 10)), ("masks", 255 * disc)):
            (folder / kind).mkdir(parents=True, exist_ok=True)
            Image.fromarray(pixels.astype(np.uint8)).save(folder / kind / f"{number}.png")


def _smallest_job() -> Iterator[Row]:
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as folder:
        cpu_seconds(*FEDWARD, "phantom", folder, "--sites", "2")
        jobs, imports = [], []

        def job() -> float:
            out = Path(folder, "out")
            shutil.rmtree(out, ignore_errors=True)
            sites = [f"--site={site}={folder}/{site}" for site in ("north", "south")]
            jobs.append(
                cpu_seconds(*FEDWARD, "run", *sites, "--rounds=1", "--set=training.localSteps=1", f"--out={out}")
            )
            return jobs[-1]

        def one_import() -> float:
            imports.append(cpu_seconds(*IMPORT))
            return imports[-1]

        yield from paired("CPU time of the smallest job, to importing torch, MONAI", job, one_import, 2.5, PAIRS)
    yield Row("  the job, on average", sum(jobs) / PAIRS, "s")
    yield Row("  the import", sum(imports) / PAIRS, "s")


def cpu_seconds(*command: str, environment: Mapping[str, str] | None = None) -> float:
    """Run a command, and return the CPU time of it and all its descendants."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run(command, check=True, env=environment, stdout=subprocess.DEVNULL)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
