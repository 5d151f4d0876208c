"""Choose the channels and labels of a training program that runs alone, by the rules of `fedward run`."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from fedward_autoconfig.programs import configure_program
from fedward_autoconfig.spec.draft import ConfigurationError, show_names
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.opening import has_no_labels
from fedward_imaging.survey import survey
from fedward_protocol.plan import Data
from fedward_protocol.plan.data import UNLABELLED
from fedward_protocol.reasons import Reason, RefusedError


def data_of_folder(root: Path) -> dict[str, Any]:
    """Return `modalities`, and `regions` or `targets`, for a plan's `data`. Every case is read once.

    A dataset without masks is classified by its only target. One without any labels gets the `format` unlabelled.

    Raises:
        RefusedError: the folder has no usable case, or does not show what to learn.
    """
    given: dict[str, Any] = {"format": UNLABELLED} if has_no_labels(root) else {}
    selection = Selection(Data(dataset="checked", **given))
    statistics = survey(root, selection, any_task=True).statistics
    if statistics is None:
        raise RefusedError(Reason.TRAINING_FAILED, "no case is usable; `fedward data check` names the causes")
    if not (given or statistics.labels):
        names = [target.name for target in statistics.targets]
        if len(names) != 1:
            raise RefusedError(Reason.TRAINING_FAILED, f"it has no masks, and the targets {show_names(names)}")
        given["targets"] = [{"name": names[0]}]
    try:
        return dict(configure_program({"site": statistics}, {"data": given}).spec["data"])
    except ConfigurationError as error:
        raise RefusedError(Reason.TRAINING_FAILED, str(error)) from error
