"""Keep a script's learning-rate schedulers in step with the job."""

from __future__ import annotations

import copy
import warnings
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any

from fedward.frameworks.notes import note
from fedward.length import JobLength, job_length
from fedward_protocol.reasons import Reason, RefusedError

_LENGTH_TOLERANCE = 0.1
"""The share by which a schedule may miss the job's length, as when a script subtracts its warm-up."""
_REMEDY = "take the length of the Trainer and of its schedulers from fedward.job_length()"


class Snapshot:
    """The state of schedulers, and the learning rates and momenta that they have set in their optimisers.

    A checkpoint's scheduler has the position and the length that the job had then. A snapshot from before the first
    step has the job's present length, and can be replayed to any position.
    """

    def __init__(self, schedulers: Iterable[Any]) -> None:
        self.schedulers = list(schedulers)
        self._states = [copy.deepcopy(scheduler.state_dict()) for scheduler in self.schedulers]
        self._groups = [_settings_of(scheduler.optimizer) for scheduler in self.schedulers]

    def restore(self) -> None:
        """Put the schedulers and their optimisers' settings back."""
        for scheduler, state, groups in zip(self.schedulers, self._states, self._groups, strict=True):
            scheduler.load_state_dict(copy.deepcopy(state))
            # A script can add groups during the training.
            for group, settings in zip(scheduler.optimizer.param_groups, groups, strict=False):
                group.update(copy.deepcopy(settings))

    @contextmanager
    def replay(self) -> Iterator[None]:
        """Restore the schedulers, which the block then steps without their optimisers."""
        self.restore()
        with warnings.catch_warnings(action="ignore"):  # of a scheduler that steps before its optimiser
            yield


def _settings_of(optimizer: Any) -> list[dict[str, Any]]:
    groups = [{key: value for key, value in group.items() if key != "params"} for group in optimizer.param_groups]
    return copy.deepcopy(groups)


def follows_metric(scheduler: Any) -> bool:
    """Return whether a scheduler reacts to a metric, so that it has neither a length nor a position."""
    return hasattr(scheduler, "patience")


def check_length(stated: JobLength, schedulers: Iterable[tuple[Any, float | None]]) -> None:
    """Warn if the script's training or one of its schedules has another length than the job.

    Args:
        stated: the length that the script has given its Trainer; both numbers are 0 if it has given none.
        schedulers: the script's own schedulers, each with the number of its steps in the job, if that is known.

    Raises:
        RefusedError: the job overrides the script's length, but a scheduler may still have it.
    """
    length = job_length()
    is_overridden = any(stated) and stated != length
    for scheduler, steps in schedulers:
        own = _length_of(scheduler)
        is_known = own is not None and steps is not None
        fits = own is not None and steps is not None and abs(own - steps) <= max(1, _LENGTH_TOLERANCE * steps)
        name = type(scheduler).__name__
        if is_overridden and not fits:
            detail = f"the job has {_describe(length)}, but the script and its {name} have {_describe(stated)}"
            raise RefusedError(Reason.TRAINING_FAILED, f"{detail}; {_REMEDY}")
        if is_known and not fits:
            note("schedule", f"the script's {name} does not end when the job does", _REMEDY)
    if is_overridden:
        statement = f"the Trainer runs the job's {_describe(length)} instead of its own {_describe(stated)}"
        note("length", statement, f"change the job's rounds, or {_REMEDY}")


def _length_of(scheduler: Any) -> int | None:
    """Return after how many steps a schedule of PyTorch, MONAI or Transformers ends; None if it does not show that."""
    if milestones := getattr(scheduler, "_milestones", None):  # SequentialLR, whose last part starts from step 0
        last = _length_of(scheduler._schedulers[-1])
        return None if last is None else int(milestones[-1]) + last
    if type(scheduler).__name__ == "PolynomialLR":  # other schedulers mean a warm-up by `total_iters`
        return int(scheduler.total_iters)
    for name in ("T_max", "total_steps", "t_total"):
        if hasattr(scheduler, name):
            return int(getattr(scheduler, name))
    for function in getattr(scheduler, "lr_lambdas", ()):
        if steps := getattr(function, "keywords", {}).get("num_training_steps"):
            return int(steps)
    return None


def _describe(length: JobLength) -> str:
    number, unit = (length.steps, "step") if length.steps else (length.epochs, "epoch")
    return f"{number:.10g} {unit}{'' if number == 1 else 's'}"
