"""The CPU time of each command and its Python call at a usual size, and its ratio at ten times that size.

`python -m bench growth [PART...]` has the parts volumes, pictures, import, segmentation, classifier, calls,
comparison and reports. The scans are tiny and a training has one step, so this measures Fedward's own code, and its
start. Each figure is one measurement. A ratio above 10 shows a growth beyond linear, but the start can hide one.
"""

from __future__ import annotations

import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import chdir
from dataclasses import replace
from functools import partial
from itertools import chain
from pathlib import Path

import numpy as np
from hack.dicom_files import write_rtstruct, write_series

from bench import Row
from bench.commands import FEDWARD, cpu_seconds_with_workers
from bench.speed.made_up_results import Size, write_audit_log, write_results
from bench.speed.made_up_studies import write_pictures, write_volumes

Seconds = dict[str, float]
_TASKS = ("segmentation", "classification")
_ONE_STEP = ("--effort=quick", "--rounds=1", "--set=training.localSteps=1", "--test-fraction=0.2")
_CLASSIFIER = ("--target=lesion", "--set=model.network.name=MobileNetV3", "--set=training.patch=[32, 32]")
_SPLIT_IMPORTS = "from pathlib import Path; from fedward_cli.data.split import split_dataset"
_JOB = "'sites', effort='quick', rounds=1, settings={'training.localSteps': 1}, test_fraction=0.2"


def rows(*parts: str) -> Iterator[Row]:
    two_sites = Size(20, sites=2)
    of_data = ("cases", "sites", "classes")
    known = {
        "volumes": _growth(partial(_data, "segmentation"), Size(60, sites=2), of_data),
        "pictures": _growth(partial(_data, "classification"), Size(300), of_data),
        "import": _growth(_import, Size(10), ("cases", "classes")),
        "segmentation": _growth(partial(_job, "segmentation"), two_sites, ("cases", "classes")),
        "classifier": _growth(partial(_job, "classification"), Size(180, sites=2), ("cases", "classes")),
        "calls": _growth(_calls, two_sites, ("cases",)),
        "comparison": _growth(_comparison, two_sites, ("cases",)),
        "reports": chain.from_iterable(
            _growth(partial(_reports, task), Size(300), (*of_data, "subgroups"), task) for task in _TASKS
        ),
    }
    if not known.keys() >= set(parts):
        sys.exit(__doc__)
    for part in parts or known:
        yield from known[part]


def _growth(measure: Callable[[Size], Seconds], usual: Size, axes: Sequence[str], title: str = "") -> Iterator[Row]:
    """Measure at the usual size, and then with ten times as much of each axis, each in an empty working folder."""

    def at(size: Size) -> Seconds:
        with tempfile.TemporaryDirectory(prefix="fedward-bench-") as folder, chdir(folder):
            return measure(size)

    base = at(usual)
    for command, seconds in base.items():
        yield Row(f"{command} {title}", seconds, "s")
    for axis in axes:
        count = 10 * getattr(usual, axis)
        for command, seconds in at(replace(usual, **{axis: count})).items():
            yield Row(f"  {command}, {count:,} {axis}", seconds / base[command], "x", 10)


def _fedward(*arguments: object) -> float:
    return cpu_seconds_with_workers(*FEDWARD, *arguments)


def _api(call: str) -> float:
    return cpu_seconds_with_workers("-c", f"from fedward_cli import api; print(api.{call})")


def _write_sites(task: str, size: Size) -> None:
    for number, site in enumerate(size.site_names):
        _write_site(Path("sites", site), task, replace(size, cases=size.cases // size.sites), number)


def _write_site(folder: Path, task: str, size: Size, seed: int) -> None:
    if task == "segmentation":
        write_volumes(folder, size.cases, np.random.default_rng(seed), labels=size.classes)
    else:
        write_pictures(folder, size.cases, np.random.default_rng(seed), size.classes)


def _data(task: str, size: Size) -> Seconds:
    _write_sites(task, size)
    _write_site(Path("all"), task, size, 0)
    targets = [] if task == "segmentation" else ["lesion"]
    options = [f"--target={target}" for target in targets]
    split = f"split_dataset(Path('all'), Path('called'), sites={size.sites}, targets={targets})"
    return {
        "data check": _fedward("data", "check", *sorted(Path("sites").iterdir()), *options),
        "data check --cases": _fedward("data", "check", "all", "--cases=cases.csv", *options),
        "data split": _fedward("data", "split", "all", "split", f"--sites={size.sites}", *options),
        "split_dataset": cpu_seconds_with_workers("-c", f"{_SPLIT_IMPORTS}; {split}"),
        "plan": _fedward("plan", "sites", *options),
    }


def _import(size: Size) -> Seconds:
    """Import CTs of 32 × 32 × 30 voxels, each with an RTSTRUCT that has a structure for each class."""
    random = np.random.default_rng(0)
    masks = {name: np.zeros((32, 32, 30), bool) for name in size.class_names}
    for number, mask in enumerate(masks.values()):
        mask[number : number + 1, 8:24, 10:20] = True
    for number in range(size.cases):
        folder = Path("export", str(number))
        voxels = random.normal(40, 15, (32, 32, 30)).astype(np.int16)
        series = write_series(folder, voxels, np.diag([-0.8, -0.8, 3, 1]), PatientID=str(number))
        write_rtstruct(folder / "structures.dcm", series, masks)
    command = ("data", "import", "export", "imported", "--state=state")
    return {"data import": _fedward(*command), "data import again": _fedward(*command)}


def _job(task: str, size: Size) -> Seconds:
    _write_sites(task, size)
    _write_site(Path("new"), task, replace(size, cases=size.cases // 2), size.sites)
    if task == "classification":
        return {
            "run": _fedward("run", "sites", *_ONE_STEP, *_CLASSIFIER, "--out=run"),
            "evaluate": _fedward("evaluate", "run", "new", "--out=evaluated"),
            "predict": _fedward("predict", "run", "new", "--out=predicted"),
        }
    trained = _fedward("run", "sites", *_ONE_STEP, "--out=run")
    write_audit_log(Path("log"), Path("run/audit/site-00"), jobs=20 * size.cases)
    return {
        "run": trained,
        "evaluate": _fedward("evaluate", "run", "new", "--out=evaluated"),
        "predict": _fedward("predict", "run", "new/imagesTr", "--out=predicted"),
        "evaluate masks": _fedward("evaluate", "predicted", "new", "--out=masks"),
        "report": _fedward("report", "run"),
        "report of two": _fedward("report", "evaluated", "masks", "--out=paired"),
        "audit patient": _fedward("audit", "patient", "p0001", "--from=run", "--only=site-00"),
        "audit verify": _fedward("audit", "verify", "log"),
        "audit export": _fedward("audit", "export", "--from=log", "--out=exported"),
    }


def _calls(size: Size) -> Seconds:
    _write_sites("segmentation", size)
    _write_site(Path("new"), "segmentation", replace(size, cases=size.cases // 2), size.sites)
    return {
        "api.run": _api(f"run({_JOB}, out='run')"),
        "api.evaluate": _api("evaluate('run', 'new', out='evaluated')"),
        "api.predict": _api("predict('run', 'new/imagesTr', out='predicted')"),
        "api.evaluate masks": _api("evaluate('predicted', 'new', out='masks')"),
    }


def _comparison(size: Size) -> Seconds:
    _write_sites("segmentation", size)
    return {
        "compare": _fedward("compare", "sites", *_ONE_STEP, "--only=federated,pooled", "--out=compared"),
        "api.compare": _api(f"compare({_JOB}, only=['federated', 'pooled'], out='called')"),
    }


def _reports(task: str, size: Size) -> Seconds:
    write_results(Path("first").resolve(), task, size, 1)
    start = time.process_time()
    write_results(Path("second").resolve(), task, size, 2)
    return {
        "summing a job's scores": time.process_time() - start,
        "report": _fedward("report", "first"),
        "report of two": _fedward("report", "first", "second", "--out=paired"),
        "api.open_run": _api("open_run('first')"),
    }
