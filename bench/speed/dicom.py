"""`fedward data import` against dcm2niix, and with ten times the series."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import numpy as np
from hack.dicom_files import write_series

from bench import Row
from bench.commands import adopt_orphans

SERIES = 20
VOXELS = 512 * 512 * 50


@dataclass(frozen=True, slots=True)
class Usage:
    """What a command uses with all its processes; the memory is that of the largest."""

    seconds: float
    cpu_seconds: float
    megabytes: float
    written: int


def rows(side: str = "512") -> Iterator[Row]:
    """Measure with slices of `side` × `side` pixels; smaller ones make more files of the same total size."""
    shape = (int(side), int(side), VOXELS // int(side) ** 2)
    if not shutil.which("dcm2niix"):
        sys.exit("no dcm2niix: run make nodes")
    adopt_orphans()  # the process that starts the workers ends last
    with tempfile.TemporaryDirectory() as name:
        export = Path(name, "export")
        out = Path(name, "out")
        with ProcessPoolExecutor(1) as other:  # a command's peak memory starts at this process's
            other.submit(_write_export, export, shape).result()
        ours = [sys.executable, "-m", "fedward_cli.main", "data", "import", "--state", Path(name, "state")]
        theirs = ["dcm2niix", "-1", "-z", "i", "-b", "n", "-f", "%j", "-o", out]
        few = _measure([*ours, export / "0", out], out)
        their_few = _measure([*theirs, export / "0"], out)
        many = _measure([*ours, export, out], out)
        their_many = _measure([*theirs, export], out)
    yield Row(f"import of {SERIES} CT series", many.seconds, "s")
    yield Row("  its CPU time", many.cpu_seconds, "s")
    yield Row("  its largest process", many.megabytes, "MB")
    yield Row("  time, to dcm2niix", many.seconds / their_many.seconds, "x", 1.5)
    yield Row("  CPU time, to dcm2niix", many.cpu_seconds / their_many.cpu_seconds, "x")
    yield Row("  size of the files, to dcm2niix", many.written / their_many.written, "x")
    yield Row("  time, to a tenth of the series", many.seconds / few.seconds, "x", 11)
    yield Row("  CPU time, to a tenth of the series", many.cpu_seconds / few.cpu_seconds, "x")
    yield Row("  memory, to a tenth of the series", many.megabytes / few.megabytes, "x", 1.2)
    yield Row(f"import of {SERIES // 10} series: time, to dcm2niix", few.seconds / their_few.seconds, "x")
    yield Row("  CPU time, to dcm2niix", few.cpu_seconds / their_few.cpu_seconds, "x")


def _write_export(export: Path, shape: tuple[int, int, int]) -> None:
    """Write a noisy body in air, with padding around the field of view, into ten folders."""
    x, y = np.indices(shape[:2]) / shape[0] - 0.5
    tissue = np.where(np.hypot(x, 1.4 * y) < 0.4, 40, -1000)
    values = (tissue[..., None] + np.random.default_rng(0).normal(0, 15, shape)).astype(np.int16, order="F")
    values[np.hypot(x, y) > 0.5] = -1024
    for number in range(SERIES):
        folder = export / str(number % 10) / str(number)
        write_series(folder, values, np.diag([-0.8, -0.8, 3, 1]), PatientID=str(number), SeriesNumber=number + 1)
    os.sync()


def _measure(command: list[str | Path], out: Path) -> Usage:
    out.mkdir()
    started = time.monotonic()
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, process_group=0)
    usages = []
    with suppress(ChildProcessError):
        while True:
            _, status, usage = os.wait4(-process.pid, 0)
            assert status == 0, command
            usages.append(usage)
    seconds = time.monotonic() - started
    written = sum(path.stat().st_size for path in out.rglob("*.nii.gz"))
    shutil.rmtree(out)
    cpu_seconds = sum(each.ru_utime + each.ru_stime for each in usages)
    return Usage(seconds, cpu_seconds, max(each.ru_maxrss for each in usages) / 1e3, written)
