"""Measure a round over a long, slow link: `python -m bench link [MEGABYTES [MBIT/S [ROUND TRIP IN MS]]]`.

`python -m bench link unequal` measures what secure aggregation costs where the slowest link and the slowest training
are at different sites. Its uploads begin only after the last training.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack

from hack.link import Link

from bench import Row
from bench.speed.federation import MB, federate

_UNEQUAL_MB = 10
_UNEQUAL_MBPS = (20, 100, 100)
_UNEQUAL_TRAINING_S = (2.0, 10.0, 2.0)


def rows(megabytes: str = "100", mbps: str = "100", round_trip_ms: str = "100") -> Iterator[Row]:
    if megabytes == "unequal":
        yield from _unequal_rows()
        return
    shape = {"mbps": float(mbps), "round_trip_s": float(round_trip_ms) / 1000}
    with Link("", **shape) as first, Link("", **shape) as second:
        measured = federate(2, int(megabytes) * MB, rounds=3, gateways=True, links=(first, second))
    ideal_s = 2 * int(megabytes) * 8 / float(mbps)
    yield Row(f"round, 2 sites x {megabytes} MB, {mbps} Mbit/s, {round_trip_ms} ms", measured.seconds, "s")
    yield Row("the same, to bytes divided by bandwidth", measured.seconds / ideal_s, "x", 1.15)


def _unequal_rows() -> Iterator[Row]:
    transfers = [_UNEQUAL_MB * 8 / mbps for mbps in _UNEQUAL_MBPS]
    trained = [transfer + training for transfer, training in zip(transfers, _UNEQUAL_TRAINING_S, strict=True)]
    expected = {False: max(map(sum, zip(trained, transfers, strict=True))), True: max(trained) + max(transfers)}
    seconds = {}
    for is_masked, title in (False, "plain"), (True, "secure"):
        with ExitStack() as stack:
            links = [stack.enter_context(Link("", mbps=mbps)) for mbps in _UNEQUAL_MBPS]
            seconds[is_masked] = federate(
                3, _UNEQUAL_MB * MB, 4, gateways=True, secure=is_masked, links=links, training_s=_UNEQUAL_TRAINING_S
            ).seconds
        yield Row(f"{title} round at unequal sites", seconds[is_masked], "s")
        yield Row("  from links and trainings alone", expected[is_masked], "s")
    yield Row("secure aggregation, to plain", seconds[True] / seconds[False], "x")
