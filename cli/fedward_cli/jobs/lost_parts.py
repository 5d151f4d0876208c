"""Find the automatic choices which say that a setting or a protection has cost a job a part of its recipe."""

from __future__ import annotations

import re
from collections.abc import Iterable

from fedward_cli.records import Choice

# The stored choices of classifiers explain their normalisation with "without a unit", which is no loss.
_LOSS = re.compile(r"(?:^|; )(without (?!a unit\b).*)")


def loss_in(reason: str) -> str:
    """Return the part of a reason that begins with "without", or an empty text if the job has lost nothing."""
    found = _LOSS.search(reason)
    return found[1] if found else ""


def lost_parts(choices: Iterable[Choice]) -> list[str]:
    """Return a line for each part of its recipe that a job has lost, with the cause."""
    losses = dict.fromkeys(loss_in(each.reason) for each in choices)
    return [f"this job runs {loss}" for loss in losses if loss]
