"""Find the automatic choices which say that a setting or a protection has cost a job a part of its recipe."""

from __future__ import annotations

from collections.abc import Iterable

from fedward_autoconfig.spec.draft import loss_in
from fedward_cli.records import Choice


def lost_parts(choices: Iterable[Choice]) -> list[str]:
    """Return a line for each part of its recipe that a job has lost, with the cause."""
    losses = dict.fromkeys(loss_in(each.reason) for each in choices)
    return [f"this job runs {loss}" for loss in losses if loss]
