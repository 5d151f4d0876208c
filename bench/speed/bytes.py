"""Count the bytes of updates and models that the aggregator of a local run receives and sends."""

from __future__ import annotations

import math
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from bench import Row
from bench.speed import bytes_program
from fedward_cli.local.request import Request
from fedward_cli.local.run import run_local
from fedward_cli.terminal.view import View

ROUNDS = 2
SITES = ("north", "south")


class Shares(NamedTuple):
    """A site's bytes in a round, without the first model, as multiples of the trainable tensors' in fp32."""

    up: float
    down: float


def rows() -> Iterator[Row]:
    frozen = measure(lora=True)
    yield Row("frozen backbone: upload, to the trainable bytes", frozen.up, "x", 1.1)
    yield Row("frozen backbone: download, to the trainable bytes", frozen.down, "x", 1.1)
    rounded = measure("transport.encoding=int8")
    yield Row("int8: upload, to fp32", rounded.up, "x", 0.3)
    yield Row("int8: download, to fp32", rounded.down, "x", 0.3)
    shared = measure("privacy.filters=[{name: percentile, keep: 0.1}]")
    yield Row("10 % shared: upload, to the whole", shared.up, "x", 0.15)
    yield Row("10 % shared by two sites: download, to the whole", shared.down, "x")


def measure(*settings: str, lora: bool = False) -> Shares:
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as scratch:
        for site in SITES:
            Path(scratch, site).mkdir()
        request = Request(
            source=Path(bytes_program.__file__),
            sites={site: Path(scratch, site) for site in SITES},
            rounds=ROUNDS,
            overrides=settings,
            arguments=["lora"] if lora else [],
        )
        result = run_local(request.job(), Path(scratch, "out"), view=View())
    if result.state != "Completed" or result.model is None:
        raise RuntimeError(f"the run failed: {result.failure}")
    shapes = bytes_program.shapes(lora=lora)
    trainable = sum(4 * math.prod(shape) for name, shape in shapes.items() if "lora" in name or not lora)
    whole = trainable * ROUNDS * len(SITES)
    first_models = result.model.nbytes * len(SITES)
    return Shares(result.nbytes_up / whole, (result.nbytes_down - first_models) / whole)
