"""The arguments of `fedward predict`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True, slots=True)
class Options:
    """What to predict, and where to write it. `labels`, `labels_from` and `rtstruct` apply to segmentation only."""

    inputs: Sequence[Path]
    out: Path
    overwrite: bool = False
    rules: Path | None = None
    labels: Sequence[str] = ()
    labels_from: Path | None = None
    rtstruct: bool = False
