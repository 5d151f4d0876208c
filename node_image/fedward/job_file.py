"""The job file, which gives a training program its plan, its site and its folders."""

from __future__ import annotations

import functools
import json
import os
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from fedward import standalone_settings
from fedward.job_state import VARIABLE
from fedward_protocol.initial_names import number_by_outputs
from fedward_protocol.plan import Data
from fedward_protocol.reasons import Reason, RefusedError


@dataclass(frozen=True, slots=True)
class Job:
    """One site's part in a federated job.

    Attributes:
        plan: the job's plan (`fedward_protocol.plan.Plan`) as JSON, with names such as `localEpochs`.
        site: the site's name; empty at the hub.
        folders: the datasets' folders, mounted read-only; none at the hub.
        state: a folder that survives a restart of the program; everything in it may be lost.
        socket: where the trainer agent listens; None at the hub, and for a program that runs alone.
        initial: the file for the first model; None at a site.
        weights: existing weights that the first model starts from.
        min_cases: the `minCases` of the hospital's policy; 0 if it has none.
        label_findings: the file for a built-in task's check of labels; None where no check is wanted.
    """

    plan: dict[str, Any]
    site: str
    folders: tuple[Path, ...]
    state: Path
    socket: str | None = None
    initial: Path | None = None
    weights: Path | None = None
    min_cases: int = 0
    label_findings: Path | None = None

    @property
    def data(self) -> Path | None:
        """The dataset's folder; None at the hub, where the program runs without data."""
        return self.folders[0] if self.folders else None

    @property
    def channels(self) -> tuple[str, ...]:
        """The names of a scan's channels in their order, from `data.modalities`."""
        self._check_channels()
        return tuple(self._data()["modalities"])

    @property
    def labels(self) -> dict[str, int]:
        """The regions to segment in alphabetical order, numbered from 1 unless the job has `data.labelValues`.

        With `training.initialOutputs`, they have the order and the numbers of those outputs. A job with targets, or
        without labels, has none.
        """
        data = Data.model_validate(self._data())
        if self.classes or data.is_unlabelled:
            return {}
        self._check_channels()
        if data.label_values:
            values = {label.region: label.value for label in data.label_values}
            names = number_by_outputs(data.region_names, self.plan.get("training", {}).get("initialOutputs") or ())
            return {name: values.get(name, 0) for name in names}
        return {name: number for number, name in enumerate(data.region_names, start=1)}

    @property
    def classes(self) -> dict[str, tuple[str, ...]]:
        """The classes of each target in `data.targets`. A job that segments has none."""
        return dict(Data.model_validate(self._data()).wanted_classes or ())

    def _check_channels(self) -> None:
        """Raise a `RefusedError` if neither the job nor its data name the channels and labels."""
        if refusal := standalone_settings.complete_data(self.plan, self.folders):
            raise refusal
        if self.plan.get("lacksChannels"):
            detail = "the program asks for cases, channels or labels, but the job has data.format files and names none"
            remedy = "give the sites data that `fedward data check` accepts, or set data.modalities and data.regions"
            raise RefusedError(Reason.MODALITY_MISSING, detail, remedy)

    def _data(self) -> dict[str, Any]:
        standalone_settings.complete_data(self.plan, self.folders)
        data: dict[str, Any] = self.plan["data"]
        return data

    def write(self, path: Path) -> None:
        """Write the job file."""
        fields = {name: getattr(self, name) for name in self.__slots__}
        fields["state"] = self.state.absolute()  # `state_folder` may read it after a change of the working folder
        path.write_text(json.dumps(fields, default=str))

    @classmethod
    def read(cls, path: Path) -> Job:
        """Read the job file. Its paths become absolute, because a program may change its working folder."""
        fields = json.loads(path.read_text())
        for name in ("state", "initial", "weights", "label_findings"):
            fields[name] = Path(fields[name]).absolute() if fields.get(name) else None
        fields["folders"] = tuple(Path(folder).absolute() for folder in fields["folders"])
        return cls(**fields)


@functools.cache
def job() -> Job:
    """Return the job that this program was started for.

    Raises:
        RuntimeError: the program was not started by Fedward, nor alone with FEDWARD_DATA.
    """
    path = os.environ.get(VARIABLE)
    if path is not None:
        return Job.read(Path(path))
    if os.environ.get(standalone_settings.DATA):
        return Job(**standalone_settings.job_fields())
    raise RuntimeError(
        "no federation to connect to; start the program with: fedward run PROGRAM --site NAME=DIR, "
        "or alone with: FEDWARD_DATA=DIR python PROGRAM"
    )
