"""Train on real scans without settings, and compare with a plain loop on the pooled data.

`python -m bench accuracy DIR [OUT]` takes a Decathlon data set. OUT keeps the sites, the run and its predictions.
"""

from __future__ import annotations

import json
import os
import resource
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from statistics import fmean

from bench import Row
from bench.accuracy.scorer import dice_by_patient
from fedward_imaging.datasets.discovery.layouts import Case, find_cases
from fedward_imaging.datasets.job_cases import cases_of_job
from fedward_imaging.datasets.opening import open_dataset, scan_reader
from fedward_imaging.datasets.selection import Selection
from fedward_protocol.plan import Plan

SHARES = {"north": 124, "south": 51, "east": 29, "west": 15}
TEST_SHARE = 0.18
FEDWARD = ("-m", "fedward_cli.main")


def rows(source: str = "", out: str = "") -> Iterator[Row]:
    if not Path(source, "dataset.json").is_file():
        sys.exit("name the folder of a Decathlon data set: python -m bench accuracy Task04_Hippocampus")
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as temporary:
        folder = Path(out or temporary).resolve()
        sites = make_sites(Path(source), folder)
        tests = [files_of(case) for case in find_cases(sites / "test").cases]

        began = time.perf_counter()
        options = [f"--site={name}={sites / name}" for name in SHARES]
        federated_s = cpu_seconds(*FEDWARD, "run", *options, "--out", folder / "run")
        yield Row("fedward run, four unequal sites, no settings", (time.perf_counter() - began) / 60, "min", 20)
        yield Row("its CPU time", federated_s / 60, "min")
        cpu_seconds(*FEDWARD, "predict", folder / "run", *(each["image"] for each in tests), "--out", folder / "found")
        federated = mean_dice(sites / "test", folder / "found")
        yield Row(f"Dice on {len(tests)} test cases", federated, "", 0.87, at_least=True)

        write_pooled_task(folder, sites, tests)
        pooled_s = cpu_seconds("-m", "bench.plain_loop", "train", folder, OMP_NUM_THREADS="1")
        cpu_seconds("-m", "bench.plain_loop", "predict", folder)
        pooled = mean_dice(sites / "test", folder / "pooled")
        yield Row("Dice of a plain loop on the pooled data", pooled)
        yield Row("federated to pooled Dice, same number of samples", federated / pooled, "x", 0.99, at_least=True)
        yield Row("CPU time of the whole run, to that loop", federated_s / pooled_s, "x", 1.25)


def make_sites(source: Path, folder: Path) -> Path:
    """Divide a data set by patient into the sites and a test set; return their folder."""
    options = ("--shares", ",".join(map(str, SHARES.values())), "--test", TEST_SHARE)
    cpu_seconds(*FEDWARD, "data", "split", with_patients(source, folder), folder / "sites", *options)
    return folder / "sites"


def with_patients(source: Path, folder: Path) -> Path:
    """Return the data set, or a copy in `folder` that declares its patients."""
    if not (source / "dataset.json").exists():
        return source
    document = json.loads((source / "dataset.json").read_bytes())
    if document.get("name") == "Hippocampus":
        # Its cases 2k - 1 and 2k appear to be the two sides of one person, which the data set does not declare.
        names = [case.name for case in find_cases(source).cases]
        document["patients"] = {name: f"person-{(int(name[-3:]) + 1) // 2}" for name in names}
        source = shutil.copytree(source, folder / "source", copy_function=shutil.copyfile)
        (source / "dataset.json").write_text(json.dumps(document))
    return source


def files_of(case: Case) -> dict[str, str]:
    assert case.label is not None
    return {"name": case.name, "image": str(next(iter(case.images.values())).path), "label": str(case.label.path)}


def write_pooled_task(folder: Path, sites: Path, tests: list[dict[str, str]]) -> None:
    """Give the plain loop the run's plan, and the cases that the sites trained and validated on."""
    plan = Plan.parse((folder / "run/run/plan.json").read_bytes())
    datasets = [open_dataset(sites / name, Selection.for_job(plan)) for name in SHARES]
    splits = [cases_of_job(each.check(scan_reader(each.channels, lambda case, _: files_of(case)))) for each in datasets]
    task = {
        "plan": json.loads(plan.canonical()),
        "training": [case for split in splits for case in split.training],
        "validation": [case for split in splits for case in split.validation],
        "test": tests,
    }
    (folder / "pooled.json").write_text(json.dumps(task))


def cpu_seconds(*arguments: object, **variables: str) -> float:
    """Run Python; return the CPU time of the process and its descendants."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    command = [sys.executable, *map(str, arguments)]
    subprocess.run(command, check=True, stdout=sys.stderr, env=os.environ | variables)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def mean_dice(test: Path, predictions: Path) -> float:
    return fmean(dice_by_patient(test, predictions).values())
