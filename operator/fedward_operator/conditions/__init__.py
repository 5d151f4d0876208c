"""Status conditions. The CLI imports this without the packages of the API client.

Their values and how they are written belong here. `hub` and `site` decide which condition holds.
"""

from fedward_operator.conditions.values import (
    ConditionState,
    find,
    find_outcome,
    holds,
    is_admitted,
    join,
    read_time,
    show_time,
)
from fedward_operator.conditions.writer import StatusWriter, needs_event

__all__ = [
    "ConditionState",
    "StatusWriter",
    "find",
    "find_outcome",
    "holds",
    "is_admitted",
    "join",
    "needs_event",
    "read_time",
    "show_time",
]
