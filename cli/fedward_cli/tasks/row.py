"""The interface through which the CLI's commands handle a built-in task, such as segmentation or classification."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from fedward_cli.records.result import TaskRecord
from fedward_protocol.plan import Plan

if TYPE_CHECKING:
    from fedward_cli.folders.run import Folder

Thresholds = Mapping[str, float]
"""A classifier's decision thresholds by class key, or a segmentation's smallest sizes by region."""


@dataclass(frozen=True, slots=True)
class TaskCommands:
    """The functions and settings by which the commands differ between built-in tasks.

    Every command imports them, so the functions import slow modules only when they are called.

    Attributes:
        settings: Returns the main settings that were configured automatically.
        labels: Returns what a hospital's labels are used for.
        describe: Returns the task's section of `result.json`, given the decision thresholds that the hub chose.
        write_bundle: Writes the final model in the form in which it is passed on.
        prediction: What `fedward predict` writes for each scan.
        prediction_folder: The folder name that is suggested for `fedward predict --out`.
        purpose: Returns the words after "a model that".
        cautions: Returns the task's own warnings about what its updates reveal without noise.
        if_untrained: Returns the task's own remedy for a final model that still has its initial weights; may be empty.
        unused_fields: Returns the paths of fields that apply to the task, but have no effect on this plan.
        note_data: Stores in a run's folder what prediction needs to know of the sites' datasets, given their folders
            with the largest dataset first.
        has_examples: Whether the report shows example cases, which `write_examples` of its program draws.
    """

    settings: Callable[[Plan], str]
    labels: Callable[[Plan], str]
    describe: Callable[[Plan, Thresholds], TaskRecord]
    write_bundle: Callable[[Folder, Plan, Thresholds], None]
    prediction: str
    prediction_folder: str = "results"
    purpose: Callable[[Plan], str] = lambda _: "predicts your labels from scans"
    cautions: Callable[[Plan], list[str]] = lambda _: []
    unused_fields: Callable[[Plan], set[str]] = lambda _: set()
    note_data: Callable[[Path, Plan, Iterable[Path]], None] = lambda *_: None
    has_examples: bool = False
    if_untrained: Callable[[Plan], str] = lambda _: ""
