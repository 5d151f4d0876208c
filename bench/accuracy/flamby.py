"""Fed-Heart-Disease with five methods, beside the results of FLamby (Ogier du Terrail et al., NeurIPS 2022).

`python -m bench flamby DIR [OUT [SEEDS]]` takes the folder with UCI's four files `processed.*.data`, and runs
examples/heart_disease/train.py with FLamby's settings. Run it again to resume. OUT is out/flamby by default.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from statistics import fmean, stdev

from bench import Row
from bench.commands import FEDWARD, cpu_seconds
from fedward_cli.records import Result, read_result

EXAMPLE = Path(__file__).parents[2] / "examples/heart_disease/train.py"
SITES = ("cleveland", "hungarian", "switzerland", "va")
_ADAPTIVE = "serverLearningRate: 0.01, beta2: 0.999, tau: 1.0e-8"
_TOLERANCE = 0.02
"""By how much an accuracy may be below the paper's. Seeds differ by about as much."""


@dataclass(frozen=True, slots=True)
class Method:
    """A method's options of `fedward run`, and FLamby's accuracy on all sites' test patients, over five seeds."""

    options: tuple[str, ...]
    published: float


METHODS = {
    "FedAvg": Method((), 0.706),
    "FedProx": Method(("--set=training.proximal=0.01",), 0.706),
    "SCAFFOLD": Method(("--set=model.local=[own_control]", "--", "--scaffold"), 0.704),
    "FedAdam": Method((f"--set=aggregation={{algorithm: FedAdam, {_ADAPTIVE}}}", "--", "--lr=0.01"), 0.734),
    "FedYogi": Method((f"--set=aggregation={{algorithm: FedYogi, {_ADAPTIVE}}}", "--", "--lr=0.003162"), 0.741),
}
"""The figures are from `flamby/results` of github.com/owkin/FLamby, at commit edacf54d."""


def rows(source: str = "", out: str = "out/flamby", seeds: str = "5") -> Iterator[Row]:
    if not source:
        sys.exit("name the folder with UCI's four tables: python -m bench flamby data/heart")
    for name, method in METHODS.items():
        found = [accuracy(Path(source), Path(out) / f"{name}-{seed}", method, seed) for seed in range(int(seeds))]
        yield Row(f"{name}: accuracy", fmean(found), "", method.published - _TOLERANCE, at_least=True)
        yield Row("  in FLamby", method.published)
        if len(found) > 1:
            yield Row("  standard deviation between our seeds", stdev(found))


def accuracy(source: Path, out: Path, method: Method, seed: int) -> float:
    """Train a method, and return its accuracy on FLamby's 254 test patients."""
    sites = [f"--site={site}={source}" for site in SITES]
    settings = ["--rounds=15", "--set=training.localSteps=100", f"--set=seed={seed}"]
    cpu_seconds(*FEDWARD, "run", EXAMPLE, *sites, *settings, "--out", out, *method.options)
    return accuracy_of_patients(read_result(out))


def accuracy_of_patients(result: Result) -> float:
    """Return the accuracy over all sites' patients. `result.metrics` would count each site the same instead."""
    by_site = [site.metrics["accuracy"] for site in result.sites]
    return sum(mean.sum for mean in by_site) / sum(mean.count for mean in by_site)
