"""Count the bytes of updates and models that the aggregator of a local run receives and sends.

`python -m bench bytes masked` compares the masked uploads of three sites with plain ones, in the second round.
"""

from __future__ import annotations

import math
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from bench import Row
from bench.speed import bytes_program
from fedward_cli.local.request import Request
from fedward_cli.local.run import run_local
from fedward_cli.records import read_rounds
from fedward_cli.records.result import Result
from fedward_cli.terminal.view import View

ROUNDS = 2
SITES = ("north", "south")


class Shares(NamedTuple):
    """A site's bytes in a round, without the first model, as multiples of the trainable tensors' in fp32."""

    up: float
    down: float


def rows(part: str = "") -> Iterator[Row]:
    if part == "masked":
        yield from masked_rows()
        return
    frozen = measure(lora=True)
    yield Row("frozen backbone: upload, to the trainable bytes", frozen.up, "x", 1.1)
    yield Row("frozen backbone: download, to the trainable bytes", frozen.down, "x", 1.1)
    rounded = measure("transport.encoding=int8")
    yield Row("int8: upload, to fp32", rounded.up, "x", 0.3)
    yield Row("int8: download, to fp32", rounded.down, "x", 0.3)
    shared = measure("privacy.filters=[{name: percentile, keep: 0.1}]")
    yield Row("10 % shared: upload, to the whole", shared.up, "x", 0.15)
    yield Row("10 % shared by two sites: download, to the whole", shared.down, "x")


def masked_rows() -> Iterator[Row]:
    for title, argument, encoding, target in ("tied tensors", "tied", "int8", 2.1), ("frozen", "lora", "fp32", 1.1):
        plain, masked = (
            second_upload(argument, f"transport.encoding={encoding}", f"aggregation.secure={is_masked}")
            for is_masked in ("false", "true")
        )
        yield Row(f"{title}, {encoding}: plain upload", plain / 1e6, "MB")
        yield Row("  secure aggregation, to plain", masked / plain, "x", target)


def second_upload(argument: str, *settings: str) -> int:
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as scratch:
        run(Path(scratch), (*SITES, "west"), settings, [argument])
        return max(part.nbytes_up for part in read_rounds(Path(scratch, "out")) if part.round == 2)


def run(scratch: Path, sites: Sequence[str], settings: Sequence[str], arguments: Sequence[str]) -> Result:
    for site in sites:
        (scratch / site).mkdir()
    request = Request(
        source=Path(bytes_program.__file__),
        sites={site: scratch / site for site in sites},
        rounds=ROUNDS,
        overrides=settings,
        arguments=arguments,
    )
    result = run_local(request.job(), scratch / "out", view=View())
    if result.state != "Completed":
        raise RuntimeError(f"the run failed: {result.failure}")
    return result


def measure(*settings: str, lora: bool = False) -> Shares:
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as scratch:
        result = run(Path(scratch), SITES, settings, ["lora"] if lora else [])
    assert result.model is not None
    shapes = bytes_program.shapes(lora=lora)
    trainable = sum(4 * math.prod(shape) for name, shape in shapes.items() if "lora" in name or not lora)
    whole = trainable * ROUNDS * len(SITES)
    first_models = result.model.nbytes * len(SITES)
    return Shares(result.nbytes_up / whole, (result.nbytes_down - first_models) / whole)
