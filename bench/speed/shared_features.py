"""What further linear heads cost in a comparison, whose runs share the features of their images.

`python -m bench shared_features DIR` takes the folder `breast-ultrasound`, and trains at `poland` and `spain`. It
compares one head, and then five. The further four differ only in a deadline, so their models must equal the first.
"""

from __future__ import annotations

import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from bench import Row
from bench.commands import FEDWARD, cpu_seconds

_SITES = ("poland", "spain")
_HEADS = 5


def rows(source: str = "") -> Iterator[Row]:
    if not source:
        sys.exit("name the data: python -m bench shared_features breast-ultrasound")
    sites = [f"--site={site}={Path(source, site)}" for site in _SITES]
    command = [*FEDWARD, "compare", *sites, "--target=diagnosis", "--effort=quick"]
    variants = [f"--variant=head{number}:activeDeadlineSeconds={86_400 + number}" for number in range(1, _HEADS)]
    with tempfile.TemporaryDirectory(prefix="fedward-bench-") as name:
        folder = Path(name)
        one = cpu_seconds(*command, "--only=federated", f"--out={folder / 'one'}", CUDA_VISIBLE_DEVICES="-1")
        yield Row("CPU time of one head", one, "s")
        many = cpu_seconds(
            *command, *variants, "--only=federated,head*", f"--out={folder / 'many'}", CUDA_VISIBLE_DEVICES="-1"
        )
        yield Row(f"{_HEADS} heads against one", many / one, "x", target=2)
        models = [path.read_bytes() for path in folder.glob("*/runs/*/model.safetensors")]
        yield Row(f"different models among {len(models)}", len(set(models)), target=1)
