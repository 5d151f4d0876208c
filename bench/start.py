"""Measure the CPU time of the smallest built-in job: what `fedward run` costs beside training."""

from __future__ import annotations

import resource
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from bench import Row
from bench.pairs import paired

FEDWARD = (sys.executable, "-m", "fedward_cli.main")
IMPORT = (sys.executable, "-c", "import torch, monai.networks")
PAIRS = 3


def rows() -> Iterator[Row]:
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


def cpu_seconds(*command: str) -> float:
    """Run a command, and return the CPU time of it and all its descendants."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
