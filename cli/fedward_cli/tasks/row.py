"""What the commands need of a built-in task."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from fedward_autoconfig.footprint import Footprint, ScanSize
from fedward_cli.records.result import TaskRecord
from fedward_protocol.plan import Plan

if TYPE_CHECKING:
    from fedward_cli.folders.run import Folder

Thresholds = Mapping[str, float]
"""By the key of a class."""


@dataclass(frozen=True, slots=True)
class TaskCommands:
    """One task's row. Every command imports it, so its functions import slow modules only when they are called.

    Attributes:
        settings: returns the main settings that were configured automatically.
        labels: returns what a hospital's labels are used for, given a function that lists names.
        describe: returns the task's part of the result, given the hub's thresholds.
        write_bundle: writes the delivered model in the form in which it is passed on.
        prediction: what `fedward predict` writes for each scan.
        prediction_folder: the name that is suggested for its `--out`.
        purpose: returns the words after "a model that", given a function that lists names.
        cautions: returns what its updates reveal without noise, if more is known of that than for any update.
        unused_fields: returns the paths of fields that apply to the task, but have no effect on this plan.
        footprint: estimates what preparing a scan takes, given the share that is not zero; None without an estimate.
        note_data: stores in a run's folder what prediction needs to know of the sites' data sets, the largest first.
        has_examples: whether the report shows example cases, which `write_examples` of its program draws.
        has_private_baselines: whether `--baselines` works with differential privacy.
    """

    settings: Callable[[Plan], str]
    labels: Callable[[Plan, Callable[[list[str]], str]], str]
    describe: Callable[[Plan, Thresholds], TaskRecord]
    write_bundle: Callable[[Folder, Plan, Thresholds], None]
    prediction: str
    prediction_folder: str = "results"
    purpose: Callable[[Plan, Callable[[list[str]], str]], str] = lambda *_: "predicts your labels from scans"
    cautions: Callable[[Plan], list[str]] = lambda _: []
    unused_fields: Callable[[Plan], set[str]] = lambda _: set()
    footprint: Callable[[ScanSize, Plan, float], Footprint] | None = None
    note_data: Callable[[Path, Plan, Iterable[Path]], None] = lambda *_: None
    has_examples: bool = False
    has_private_baselines: bool = True
