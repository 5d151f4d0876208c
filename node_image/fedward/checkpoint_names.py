"""Give a training program its labels and channels in the order of the nnU-Net checkpoint in `model.initial`.

A local run writes that order into the job. A hub cannot read the file while it plans, so the process that creates the
first model checks the job against it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from fedward.job_file import Job
from fedward.weights import read_nnunet_description
from fedward_protocol.datasets.channels import channel_name
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.initial_names import BACKGROUND, match_names
from fedward_protocol.reasons import Reason, RefusedError


@dataclass(frozen=True, slots=True)
class CheckpointNames:
    """What a checkpoint's outputs after the background, and its input channels, stand for. Each may be unknown."""

    labels: tuple[str, ...]
    channels: tuple[str, ...]

    @classmethod
    def read(cls, path: Path) -> CheckpointNames:
        """Read the names from a weights file.

        Raises:
            RefusedError: MALFORMED if it is a damaged checkpoint.
        """
        description = read_nnunet_description(path)
        channels = _mapping(description.get("channel_names"))
        # nnU-Net sorts them as it numbers the files of a case.
        by_number = sorted(channels, key=lambda number: str(number).zfill(4))
        return cls(_outputs(_mapping(description.get("labels"))), tuple(str(channels[each]) for each in by_number))

    def outputs_for(self, regions: Sequence[str]) -> list[str] | None:
        """Return `training.initialOutputs` for a job's regions; None if the checkpoint has none of them.

        A region that it lacks takes the place of a label that the job lacks, as after a change of name.
        """
        positions = match_names(self.labels, regions, label_name)
        if all(position is None for position in positions):
            return None
        new = [region for position, region in enumerate(regions) if position not in positions]
        outputs = [BACKGROUND]
        for number, position in enumerate(positions, start=1):
            if position is not None:
                outputs.append(regions[position])
            else:
                outputs.append(new.pop(0) if new else f"unused_{number}")
        return outputs

    def order_of(self, channels: Sequence[str]) -> list[str]:
        """Return a job's channels in the checkpoint's order; unchanged unless it has just these."""
        positions = match_names(self.channels, channels, channel_name)
        ordered = [channels[position] for position in positions if position is not None]
        return ordered if len(ordered) == len(channels) == len(self.channels) else list(channels)


def check_order(job: Job, *, keeps_outputs: bool) -> None:
    """Refuse a program's job whose labels or channels are in another order than its checkpoint's.

    `keeps_outputs` says whether the model has got the checkpoint's output layers.
    """
    if not (job.weights and job.plan["model"].get("script") and job.plan["data"].get("regions")):
        return
    names = CheckpointNames.read(job.weights)
    training = job.plan["training"]
    numbers = job.labels
    outputs = names.outputs_for(list(numbers))
    if keeps_outputs and outputs and not training.get("initialOutputs"):
        expected = {name: number for number, name in enumerate(outputs) if name in numbers}
        if not expected.items() <= numbers.items():
            detail = f"model.initial has the outputs {', '.join(outputs)}, but the job numbers its labels otherwise"
            raise RefusedError(Reason.TRAINING_FAILED, detail, f"set training.initialOutputs to [{', '.join(outputs)}]")
    channels = names.order_of(job.channels)
    if channels != list(job.channels):
        detail = "model.initial reads its channels in another order than the job"
        raise RefusedError(Reason.TRAINING_FAILED, detail, f"set data.modalities to [{', '.join(channels)}]")


def _outputs(labels: Mapping[Any, Any]) -> tuple[str, ...]:
    """Return the names of nnU-Net's outputs after the background, given the `labels` of its dataset.json."""
    drawn = {str(name): value for name, value in labels.items() if name not in (BACKGROUND, "ignore")}
    has_regions = any(isinstance(value, list | tuple) and len(value) > 1 for value in drawn.values())
    if has_regions:  # each has a sigmoid, in the order in which they are listed
        return tuple(drawn)
    return tuple(sorted(drawn, key=lambda name: str(drawn[name]).strip("[](,)").zfill(5)))


def _mapping(value: object) -> Mapping[Any, Any]:
    return value if isinstance(value, Mapping) else {}
