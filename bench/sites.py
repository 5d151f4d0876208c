"""Measure a round of many sites against a tenth of them: `python -m bench sites [SITES [MEGABYTES]]`."""

from __future__ import annotations

from collections.abc import Iterator

from bench import Row
from bench.federation import MB, federate


def rows(sites: str = "100", megabytes: str = "1") -> Iterator[Row]:
    count = int(sites)
    nbytes = int(megabytes) * MB
    few = federate(count // 10, nbytes, rounds=30, one_process=True)
    many = federate(count, nbytes, rounds=8, one_process=True)
    yield Row(f"round, {count} sites x {megabytes} MB", many.seconds, "s")
    yield Row(f"the same, to {count // 10} sites", many.seconds / few.seconds, "x", 11)
    yield Row("aggregator memory", many.memory / MB, "MB", 256)
