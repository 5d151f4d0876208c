"""Measure a round over a long, slow link: `python -m bench link [MEGABYTES [MBIT/S [ROUND TRIP IN MS]]]`."""

from __future__ import annotations

from collections.abc import Iterator

from hack.link import Link

from bench import Row
from bench.speed.federation import MB, federate


def rows(megabytes: str = "100", mbps: str = "100", round_trip_ms: str = "100") -> Iterator[Row]:
    shape = {"mbps": float(mbps), "round_trip_s": float(round_trip_ms) / 1000}
    with Link("", **shape) as first, Link("", **shape) as second:
        measured = federate(2, int(megabytes) * MB, rounds=3, gateways=True, links=(first, second))
    ideal_s = 2 * int(megabytes) * 8 / float(mbps)
    yield Row(f"round, 2 sites x {megabytes} MB, {mbps} Mbit/s, {round_trip_ms} ms", measured.seconds, "s")
    yield Row("the same, to bytes divided by bandwidth", measured.seconds / ideal_s, "x", 1.15)
