"""The limits of one large site, with made-up features: `python -m bench large_sites [PART...]`.

The parts are head, trainer, inspection and evaluate. The images are tiny and nothing encodes them, so this measures
only what grows with the number of cases. The cases that fit a limit are extrapolated from 8,000 images.
"""

from __future__ import annotations

import json
import os
import resource
import subprocess
import sys
import tempfile
import time
from bisect import bisect_left
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import numpy as np
import yaml

from bench import Row
from bench.speed.made_up_studies import write_pictures
from bench.speed.start import FEDWARD
from fedward_autoconfig.job import configure
from fedward_imaging.datasets.checking import find_near_copies, signature_of
from fedward_imaging.datasets.checking.near_duplicates import cases as near_duplicates
from fedward_imaging.survey import survey
from fedward_protocol.datasets.cohort import MOST_NBYTES, Cohort
from fedward_protocol.datasets.enrolment import VARIABLE, CohortFolder
from fedward_protocol.datasets.inspection import NO_RECORD, RECORD_VARIABLE
from fedward_protocol.plan import Plan

FEW = 1000
MANY = 8000
"""Enough cases for a trainer to hold their features in half precision."""
EVALUATED = 100
_CHART = Path(__file__).parents[2] / "charts/fedward-site/values.yaml"
_MEBIBYTE = 2**20


def rows(*parts: str) -> Iterator[Row]:
    measures = {"head": _head, "trainer": _trainer, "inspection": _inspection, "evaluate": _evaluate}
    with tempfile.TemporaryDirectory() as folder:
        for part in parts or measures:
            yield from measures[part](Path(folder))


def _site(scratch: Path, count: int) -> Path:
    site = scratch / str(count)
    if not site.exists():
        write_pictures(site, count, np.random.default_rng(0))
    return site


def _head(scratch: Path) -> Iterator[Row]:
    with mock.patch.dict(os.environ, {RECORD_VARIABLE: NO_RECORD}):
        statistics = survey(_site(scratch, 60), any_task=True).statistics
    assert statistics is not None

    def reads_last_block(cases: int) -> bool:
        sites = {"north": statistics.model_copy(update={"cases": cases, "patients": cases})}
        data = {"dataset": "site", "targets": [{"name": "lesion"}], "validationFraction": 0.2}
        spec = configure(sites, {"data": data}, effort="quick", task="classification").spec
        return not spec["model"]["network"]["args"]["multi_level"]

    sizes = range(FEW, 2_000_000, FEW)
    largest = sizes[bisect_left(sizes, True, key=reads_last_block) - 1]
    yield Row("training cases that get the four-block head", 0.8 * largest / 1000, "thousand", 400, at_least=True)


def _trainer(scratch: Path) -> Iterator[Row]:
    site = _site(scratch, MANY)
    cohort = CohortFolder.of_trainer(scratch / "state")
    cohort.path.mkdir(parents=True)
    cohort.data.write_bytes(os.fsencode(site.resolve()))
    cohort.key.write_bytes(bytes(32))
    environment = os.environ | {VARIABLE: str(cohort.path), RECORD_VARIABLE: NO_RECORD}
    command = [sys.executable, "-m", __name__, str(site), str(scratch / "state")]
    measured = json.loads(subprocess.check_output(command, env=environment))
    stored = (scratch / "state/features.db").stat().st_size
    yield Row("trainer: scans searched for near-duplicates", measured["searched"], target=0)
    yield Row("trainer: memory before the first case", measured["base"] / _MEBIBYTE, "MiB")
    yield Row("trainer: memory for each case", (measured["peak"] - measured["base"]) / MANY / 1000, "kB")
    yield Row("trainer: stored features for each case", stored / MANY / 1000, "kB")
    yield Row("trainer: CPU time of a round, for each training case", measured["round"] * 1e6, "µs")
    yield Row("cohort: bytes for each case", cohort.found.stat().st_size / MANY)
    yield Row(
        "cohort: cases that a gateway takes", MOST_NBYTES / _shortest_cohort_bytes(cohort) * MANY / 1000, "thousand"
    )


def _shortest_cohort_bytes(cohort: CohortFolder) -> int:
    """Return the size of a cohort without the other names of its cases, which a trainer drops if it is too large."""
    return len(Cohort.parse(cohort.found.read_bytes()).without_other_names().to_json())


def _train(site: Path, state: Path) -> dict[str, float]:
    """Load a site as the built-in classifier does, with random features, and take two rounds of its head."""
    from fedward_imaging.classification import exact_fit
    from fedward_imaging.classification.cases import classes_in, load_features
    from fedward_imaging.classification.feature_rows import FeatureRows
    from fedward_imaging.classification.feature_store import FeatureStore
    from fedward_protocol.classifier import head_inputs

    plan = _plan()
    features = head_inputs(plan)
    random = np.random.default_rng(0)
    job: Any = SimpleNamespace(folders=[site], state=state, site="north", min_cases=0)
    store = FeatureStore(state / "features.db", b"")
    base = _peak_bytes()
    with (
        # The site stands for one that is too large for the search.
        mock.patch("fedward_imaging.datasets.opened.dataset.MAX_SEARCHED_CASES", FEW),
        mock.patch.object(near_duplicates, "find_near_copies", wraps=find_near_copies) as search,
    ):
        split = load_features(job, plan, 1, lambda _: random.standard_normal(features, np.float32), store)
    fit = exact_fit.ExactFit(FeatureRows([placed.kept for placed in split.training]), classes_in(split.training), [1])
    tensors = exact_fit.first_tensors(features, 1)
    fit.take_round(tensors, 1, 1.0)
    start = time.process_time()
    fit.take_round(tensors, 2, 1.0)
    return {
        "round": (time.process_time() - start) / len(split.training),
        "searched": sum(len(call.args[0]) for call in search.call_args_list),
        "base": base,
        "peak": _peak_bytes(),
    }


def _plan() -> Plan:
    return Plan.model_validate(
        {
            "federation": "bench",
            "job": {"name": "bench", "namespace": "bench", "uid": "0123456789"},
            "sites": ["north"],
            "model": {"task": "classification", "network": {"name": "DINOv2", "args": {"multi_level": True}}},
            "data": {
                "dataset": "site",
                "modalities": ["image"],
                "targets": [{"name": "lesion", "classes": ["0", "1"]}],
            },
            "training": {"patch": [28, 28], "penalties": [1]},
            "rounds": {"count": 2, "quorum": 1, "deadlineS": 1, "graceS": 0},
        }
    )


def _peak_bytes() -> int:
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024


def _inspection(scratch: Path) -> Iterator[Row]:
    peaks = {}
    for count in (FEW, MANY):
        command = [*FEDWARD, "data", "check", str(_site(scratch, count)), "--target", "lesion"]
        environment = os.environ | {RECORD_VARIABLE: str(scratch / "record")}
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, env=environment) as check:
            _, status, usage = os.wait4(check.pid, 0)
        if status:
            raise subprocess.CalledProcessError(status, command)
        peaks[count] = usage.ru_maxrss * 1024
    of_case = (peaks[MANY] - peaks[FEW]) / (MANY - FEW)
    limit = yaml.safe_load(_CHART.read_text())["inspection"]["resources"]["limits"]["memory"]
    fitting = FEW + (int(limit.removesuffix("Gi")) * 2**30 - peaks[FEW]) / of_case
    yield Row("inspection: memory for each image", of_case / 1000, "kB")
    yield Row("inspection: images within the chart's limit", fitting / 1000, "thousand", 500, at_least=True)


def _evaluate(_: Path) -> Iterator[Row]:
    """Time the search with which `fedward evaluate` looks for its scans among those that have trained the model."""
    random = np.random.default_rng(0)
    seconds = {}
    for trained in (FEW, 10 * FEW):
        count = EVALUATED + trained
        signatures = [signature_of(random.random((1, 40, 40, 1), np.float32)) for _ in range(count)]
        start = time.process_time()
        find_near_copies(signatures, list(map(str, range(count))), wanted=range(EVALUATED))
        seconds[trained] = time.process_time() - start
        yield Row(f"evaluate: search among {trained:,} training scans", seconds[trained], "s")
    yield Row("evaluate: ten times the training scans", seconds[10 * FEW] / seconds[FEW], "×", 10)


if __name__ == "__main__":
    print(json.dumps(_train(Path(sys.argv[1]), Path(sys.argv[2]))))
