"""Measure a round of many sites against a tenth of them: `python -m bench sites [SITES [MEGABYTES]]`."""

from __future__ import annotations

import statistics
from collections.abc import Iterator

from bench import Row
from bench.speed.federation import MB, Measured, federate
from bench.speed.pairs import paired


def rows(sites: str = "100", megabytes: str = "1") -> Iterator[Row]:
    count = int(sites)
    nbytes = int(megabytes) * MB
    runs: list[Measured] = []

    def many() -> float:
        runs.append(federate(count, nbytes, rounds=6, one_process=True))
        return runs[-1].seconds

    def few() -> float:
        return federate(count // 10, nbytes, rounds=30, one_process=True).seconds

    yield from paired(f"round, {count} sites x {megabytes} MB, to {count // 10} sites", many, few, target=11)
    yield Row(f"round of {count} sites", statistics.median(run.seconds for run in runs), "s")
    yield Row("aggregator memory", max(run.memory for run in runs) / MB, "MB", 256)
