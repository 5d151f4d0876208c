"""Measure what prediction and scoring cost: `python -m bench prediction RUN [CASES]`.

RUN is a finished run on volumes in a folder of `bench hospitals`, such as out/hospitals/heart/federated. Its model
segments the test patients, or CASES of each hospital, with this code and with that of an earlier release.
"""

from __future__ import annotations

import json
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

from hack import releases

from bench import Row
from bench.accuracy.hospitals import read_plan
from fedward_imaging.segmentation.ballot import Ballot
from fedward_imaging.segmentation.cases import load_cases
from fedward_imaging.segmentation.networks import load_network
from fedward_imaging.segmentation.validation import score_case
from fedward_imaging.training.allocation import reuse_freed_memory
from fedward_imaging.training.device import prepare_device

RELEASE = "0.4.0"
ONE_CORE = {"OMP_NUM_THREADS": "1", "CUDA_VISIBLE_DEVICES": ""}


def rows(folder: str = "", cases: str = "1000") -> Iterator[Row]:
    run = Path(folder).resolve()
    if not run.with_name(f"{run.name}.json").is_file():
        sys.exit("name a finished run of `bench hospitals`: python -m bench prediction out/hospitals/heart/federated")
    os.environ.update(ONE_CORE)
    # Both run at once, so that a drift of the machine's speed affects them alike.
    started = [_start(run, cases, each) for each in (os.environ, releases.environment(releases.VERSIONS[RELEASE]))]
    (seconds, dice), (earlier_seconds, earlier_dice) = map(_means, started)
    yield Row("CPU time of predicting a volume", seconds, "s")
    yield Row(f"  to {RELEASE}", seconds / earlier_seconds, "x", 0.5)
    yield Row("Dice", dice)
    yield Row(f"  minus that of {RELEASE}", dice - earlier_dice, "", -0.005, at_least=True)
    if read_plan(run).training.fit_windows:
        whole_run = json.loads(run.with_name(f"{run.name}.json").read_bytes())["seconds"]
        yield Row("evaluation's share of the run's CPU time", 100 * _evaluation_seconds(run) / whole_run, "%", 15)
    else:
        print("the run has no training.fitWindows, so the share of its evaluations is not measured", file=sys.stderr)


def _start(run: Path, cases: str, environment: Mapping[str, str]) -> subprocess.Popen[bytes]:
    command = [sys.executable, "-m", "bench.speed.prediction_program", str(run), cases]
    return subprocess.Popen(command, env=environment, stdout=subprocess.PIPE)


def _means(process: subprocess.Popen[bytes]) -> list[float]:
    output, _ = process.communicate()
    if process.returncode:
        raise subprocess.CalledProcessError(process.returncode, process.args)
    return [statistics.mean(column) for column in zip(*json.loads(output), strict=True)]


def _evaluation_seconds(run: Path) -> float:
    """Repeat the evaluations of the first and of the delivered model. The latter stands for all trained ones."""
    prepare_device()
    reuse_freed_memory()
    plan = read_plan(run)
    validation = load_cases(sorted(run.parent.glob("data/*/north")), plan, 1).validation
    trained_models = len(range(0, plan.rounds.count, plan.evaluation.every))
    seconds = 0.0
    for model, times in (("run/aggregator/initial.safetensors", 1), ("model.safetensors", trained_models)):
        network = load_network(plan, run / model)
        started = time.process_time()
        for case in validation:
            score_case(network, case(), plan, Ballot(plan, len(validation)))
        seconds += times * (time.process_time() - started)
    return seconds
