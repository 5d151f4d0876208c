"""Measure a round of a large model whose links are cut three times: `python -m bench cuts [MEGABYTES]`.

It takes four times the model's size in the temporary folder (TMPDIR).
"""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator

from hack.link import Link

from bench import Row
from bench.speed.federation import MB, federate


def rows(megabytes: str = "4000") -> Iterator[Row]:
    nbytes = int(megabytes) * MB
    if shutil.disk_usage(tempfile.gettempdir()).free < 4.2 * nbytes:
        raise SystemExit(f"{tempfile.gettempdir()} needs {4.2 * nbytes / MB:.0f} MB; free some, or set TMPDIR")
    with Link("") as first, Link("") as second:
        links = (first, second)
        for link in links:
            link.cut_at = [int(models * nbytes) for models in (0.5, 1.4, 1.8)]  # once down, twice up
        measured = federate(2, nbytes, rounds=1, gateways=True, links=links)
    assert not any(link.cut_at for link in links)
    excess = sum(link.nbytes for link in links) / (4 * nbytes) - 1
    yield Row(f"2 sites x {megabytes} MB, cut three times: aggregator memory", measured.memory / MB, "MB", 256)
    yield Row("gateway memory", measured.gateway_memory / MB, "MB", 256)
    yield Row("bytes sent twice, with TLS and framing", 100 * excess, "%", 5)
