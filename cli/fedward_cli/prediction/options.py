"""The arguments of `fedward predict`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from fedward_cli.prediction.log import Log


@dataclass(frozen=True, slots=True)
class Options:
    """What to predict, and where to write it. `labels_from` and `rtstruct` apply to segmentation only.

    `log` receives the messages and the result for each scan. `masks` is the folder for a classifier of lesions.
    A classifier writes its `probabilities` in any case. `owns_process` allows a faster import of MONAI, which then
    lacks its optional parts for the rest of the process.
    """

    inputs: Sequence[Path]
    out: Path
    overwrite: bool = False
    rules: Path | None = None
    labels: Sequence[str] = ()
    labels_from: Path | None = None
    rtstruct: bool = False
    log: Log = field(default_factory=Log)
    masks: Path | None = None
    probabilities: bool = False
    owns_process: bool = False
