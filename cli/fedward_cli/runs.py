"""A run's records, which are read once and then passed on."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.folders.trained_model import data_folders_of
from fedward_cli.records import (
    Baselines,
    ClosedRound,
    Configuration,
    Result,
    RoundRecord,
    Warnings,
    read_baselines,
    read_closed,
    read_configuration,
    read_data_check,
    read_result,
    read_rounds,
)
from fedward_protocol.classifier import has_exact_head
from fedward_protocol.plan import Plan


@dataclass(frozen=True)
class Run:
    """A local run or a fetched job of any release, in today's form.

    Only the result is required. Each other record is read when it is first used, and raises `InputError` if it is
    damaged. The value does not follow later changes of the folder.
    """

    folder: Path
    result: Result = field(repr=False)

    @staticmethod
    def open(folder: Path) -> Run:
        """Open the run in a folder.

        Raises:
            FileNotFoundError: there is no `result.json`.
            InputError: it is damaged, or from a newer release.
        """
        return Run(folder, read_result(folder))

    @cached_property
    def files(self) -> Folder:
        """The paths of the run's model, and of its processes' state."""
        return Folder(self.folder)

    @cached_property
    def plan(self) -> Plan | None:
        """The plan; None if it cannot be read, because only a run's owner may, and results are passed on without it."""
        try:
            return self.files.read_plan()
        except (OSError, InputError):
            return None

    def required_plan(self) -> Plan:
        """Return the plan, or raise the `OSError` or `InputError` that says why it cannot be read."""
        return self.plan or self.files.read_plan()

    @cached_property
    def rounds(self) -> tuple[RoundRecord, ...]:
        """Each site's part in each round."""
        return read_rounds(self.folder)

    @cached_property
    def closed_rounds(self) -> tuple[ClosedRound, ...]:
        return read_closed(self.folder)

    @cached_property
    def checked(self) -> Warnings:
        """What the check of the sites' data found before training."""
        return read_data_check(self.folder)

    @cached_property
    def baselines(self) -> Baselines | None:
        return read_baselines(self.folder)

    @cached_property
    def configuration(self) -> Configuration | None:
        """What was chosen automatically; None if the job is not automatic."""
        return read_configuration(self.folder)

    @cached_property
    def data_folders(self) -> dict[str, Path]:
        """Each site's data folder; none for a job on a cluster."""
        return data_folders_of(self.files)

    @property
    def is_linear_head(self) -> bool:
        """Whether the run is known to have fitted a linear head without noise."""
        return self.plan is not None and has_exact_head(self.plan)

    @property
    def has_local_tensors(self) -> bool:
        """Whether the job kept some of the model's tensors at each site instead of sharing them (`model.local`)."""
        if self.plan:  # not every stored result records it
            return bool(self.plan.model.local)
        return self.result.network is not None and self.result.network.has_local_tensors
