"""Simulate the share of a `full` job's time that a GPU spends in training steps: `python -m bench busy [COMMIT]`.

The plan is the automatic one for three sites with 100 CTs of 13 organs each. One site runs its first round at full
length, with two CTs, a real gateway and aggregator, and a slow link. `bench.speed.gpu_stand_in` replaces the GPU. Each
phase is then multiplied by its count in the whole job. With a commit, that release makes the plan and runs it.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import nibabel
import numpy as np
from hack import releases
from hack.link import Link
from hack.processes import Processes, write_job

from bench import Row
from bench.speed.gpu_stand_in import FOLDER, HELPERS, MARKS, MEASURED_CASES, PREDICTION, STEP_S, TRAINING_CASES
from fedward_autoconfig import configure
from fedward_protocol.datasets.statistics import ChannelStatistics, LabelStatistics, Statistics
from fedward_protocol.plan import Plan

SITES = 3
CASES = 100
MBPS = 20
SHAPE = (512, 512, 300)
SPACING = (0.7, 0.7, 1.25)
RADII_MM = (70, 45, 38, 33, 33, 28, 28, 26, 25, 19, 15, 10, 10)
"""Balls with about the volumes of abdominal organs, from the liver to the adrenal glands."""
LABELS = {f"organ{value:02}": value for value in range(1, len(RADII_MM) + 1)}
EARLY_LABEL_CHECK = 12
"""The cases of the first of two checks."""

Marks = dict[str, dict[str, float]]


@dataclass(frozen=True, slots=True)
class Phase:
    """The seconds that a phase took.

    Attributes:
        clock: from its start to its end.
        gpu: in the waits that replace the GPU.
        main: CPU time of the program's main thread.
        helpers: CPU time of its other threads, and of its loader.
        services: CPU time of agent and gateway, and that of the aggregator once for each site.
        link: its bytes in both directions, divided by the bandwidth.
    """

    clock: float
    gpu: float
    main: float
    helpers: float
    services: float
    link: float

    @classmethod
    def between(cls, marks: Marks, first: str, last: str) -> Phase:
        return cls(**{name: marks[last][name] - marks[first][name] for name in marks[first]})

    @classmethod
    def named(cls, marks: Marks, name: str) -> Phase:
        return cls.between(marks, f"before {name}", f"after {name}")

    @property
    def in_sequence(self) -> float:
        """Its length on free cores, if no part overlaps another."""
        return self.gpu + self.main + self.helpers + self.services + self.link

    @property
    def overlapping(self) -> float:
        """Its length on free cores, with the helpers working beside the main thread."""
        return max(self.gpu + self.main, self.helpers / HELPERS)

    def for_cases(self, cases: int, passes: int = 1) -> tuple[float, float]:
        """Return the length for so many cases, on free cores and by the clock. A pass waits for its last case."""
        computed = cases * self.overlapping + passes * self.helpers
        return computed / MEASURED_CASES, cases * self.clock / MEASURED_CASES


def rows(release: str = "") -> Iterator[Row]:
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as name:
        environment = releases.environment(release) if release else None
        subprocess.run([sys.executable, "-m", __name__, name], env=environment, cwd=releases.ROOT, check=True)
        plan = Plan.parse(Path(name, "measured-plan.json").read_bytes())
        marks = json.loads(Path(name, "measured.json").read_text())
    steps_s = plan.rounds.count * plan.training.local_steps * STEP_S
    yield Row(f"rounds of {plan.training.local_steps} steps, in {plan.transport.encoding}", plan.rounds.count)
    yield Row("rounds between evaluations", plan.evaluation.every)
    yield Row("training steps", steps_s / 60, "min")
    costs = other_costs(plan, marks)
    for title, (computed, by_clock) in costs.items():
        yield Row(f"{title}, on free cores", computed / 60, "min")
        yield Row("  by the clock", by_clock / 60, "min")
    computed, by_clock = 100 * steps_s / (steps_s + np.sum(list(costs.values()), axis=0))
    yield Row("share of training steps, on free cores", computed, "%", None if release else 80, at_least=True)
    yield Row("  by the clock", by_clock, "%")


def other_costs(plan: Plan, marks: Marks) -> dict[str, tuple[float, float]]:
    """Return the seconds of the whole job outside its training steps, on free cores and by the clock."""
    from fedward_protocol.label_check.schedule import complete_round, sample_round  # release 0.4 lacks it

    rounds = plan.rounds.count
    evaluations = len(range(0, rounds, plan.evaluation.every)) + 1
    start = Phase.between(marks, "after preparation", "before scoring")
    training = Phase.named(marks, "training")
    exchange = Phase.between(marks, "after training", "second round")
    costs = {
        "preparing the scans": Phase.named(marks, "preparation").for_cases(CASES),
        "first model": (start.in_sequence, start.clock),
        "loader and checkpoints": (
            rounds * (training.overlapping - training.gpu),
            rounds * (training.clock - training.gpu),
        ),
        "upload, aggregation, download": (rounds * exchange.in_sequence, rounds * exchange.clock),
        "evaluation": Phase.named(marks, "scoring").for_cases(evaluations * (CASES - TRAINING_CASES), evaluations),
    }
    if "after labels" in marks:
        checks = [CASES, EARLY_LABEL_CHECK] if sample_round(plan) < complete_round(plan) else [CASES]
        costs["check of labels"] = Phase.named(marks, "labels").for_cases(sum(checks), len(checks))
    return costs


def automatic_spec() -> dict[str, Any]:
    site = Statistics(
        format="nnunet",
        cases=CASES,
        patients=CASES,
        spacing=SPACING,
        fine_spacing=SPACING,
        coarse_spacing=SPACING,
        extent=np.multiply(SHAPE, SPACING).tolist(),
        nonzero_fraction=1.0,
        channels=[ChannelStatistics(name="ct", hounsfield=True, mean=80, std=40, lower=-100, upper=250)],
        labels=[LabelStatistics(name=name, value=value) for name, value in LABELS.items()],
        overlapping=False,
    )
    sites = {f"site-{number}": site for number in range(SITES)}
    return configure(sites, {"model": {"auto": {}}, "data": {"dataset": "bench"}}, effort="full").spec


def write_data(data: Path, prediction: Path) -> None:
    """Write CTs of a noisy phantom, and a prediction that misses its organs by two voxels."""
    random = np.random.default_rng(0)
    extent = np.multiply(SHAPE, SPACING)
    centres = extent * random.uniform(0.25, 0.75, (len(RADII_MM), 3))
    x, y, heights = (step * np.arange(length, dtype=np.float32) for length, step in zip(SHAPE, SPACING, strict=True))
    body = np.where(np.hypot((x[:, None] / extent[0] - 0.5) / 0.45, (y / extent[1] - 0.5) / 0.33) < 1, 30, -1000)
    image = np.empty(SHAPE, np.int16, order="F")
    labels = np.zeros(SHAPE, np.uint8, order="F")
    for index, z in enumerate(heights):
        for value, (centre, radius) in enumerate(zip(centres, RADII_MM, strict=True), 1):
            if (squared := radius**2 - (z - centre[2]) ** 2) > 0:
                labels[(x[:, None] - centre[0]) ** 2 + (y - centre[1]) ** 2 < squared, index] = value
        image[..., index] = body + 8 * labels[..., index] + random.integers(-25, 25, body.shape)
    np.save(prediction, np.ascontiguousarray(np.roll(labels, 2, axis=0)[None]))
    for name in ("imagesTr", "labelsTr"):
        (data / name).mkdir(parents=True)
    affine = np.diag([*SPACING, 1])
    for number in range(MEASURED_CASES):
        image += 1  # so that no scan is a copy
        nibabel.save(nibabel.Nifti1Image(image, affine), data / f"imagesTr/case{number}_0000.nii.gz")
        nibabel.save(nibabel.Nifti1Image(labels, affine), data / f"labelsTr/case{number}.nii.gz")
    description = {"channel_names": {"0": "CT"}, "labels": {"background": 0, **LABELS}}
    (data / "dataset.json").write_text(json.dumps(description))


def measure(folder: Path) -> None:
    """Run one site until its second round begins, and write its plan and its marks."""
    spec = automatic_spec()
    rounds = spec.pop("rounds")["count"]
    write_data(folder / "data", folder / PREDICTION)
    (folder / MARKS).touch()
    with Processes(write_job(folder, 1, rounds, **spec)) as run, Link(run.addresses.aggregator, MBPS, 0.03) as link:
        (site,) = run.plan.sites
        run.start(run.commands.initialise()).wait()
        run.check_alive()
        aggregator = run.start(run.commands.aggregator())
        gateway = run.start(run.commands.gateway(site), **link.environment)
        trainer = run.commands.trainer(site, folder / "data")
        argv = (sys.executable, "-m", "bench.speed.gpu_stand_in", *trainer.argv[trainer.argv.index("run") :])
        variables = {FOLDER: str(folder), "OMP_NUM_THREADS": "1", "CUDA_VISIBLE_DEVICES": ""}
        agent = run.start(replace(trainer, argv=argv), **variables)
        marks: Marks = {}
        while "end" not in marks:
            time.sleep(0.05)
            run.check_alive()
            for line in (folder / MARKS).read_text().splitlines()[len(marks) :]:
                mark = json.loads(line)
                name = mark.pop("name")
                if name in marks:
                    raise RuntimeError(f"the program has started again:\n{run.folder.tail(trainer.name)}")
                services = SITES * cpu_s(aggregator.pid) + cpu_s(gateway.pid) + cpu_s(agent.pid)
                marks[name] = mark | {"services": services, "link": 8 * link.nbytes / (MBPS * 1e6)}
        (folder / "measured-plan.json").write_bytes(run.plan.canonical())
        (folder / "measured.json").write_text(json.dumps(marks))


def cpu_s(pid: int) -> float:
    user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


if __name__ == "__main__":
    measure(Path(sys.argv[1]))
