"""Turn what earlier releases stored of a job into today's form. The journal's rows are never rewritten.

A journal of version 1 marked each new rule with a flag of its own. Version 2 numbers the rules instead. Version 3 has
another protocol of secure aggregation, so an earlier round that is still open is summed again. A job that has continued
after an upgrade has rows of several versions, so each row is judged by itself.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from fedward_server.events import SelectionRules

_MASKED_FIELDS = {"masked_samples", "masked_weight", "masking"}
_SELECTION_FLAGS = {
    "compares_sites": SelectionRules.SITES,  # since 0.11
    "bounds_age": SelectionRules.BOUNDED_AGE,  # since 0.12
}


def current_event(text: str) -> str | None:
    """Return the JSON of a stored event in today's form; None if it no longer has any effect.

    Raises:
        json.JSONDecodeError: the row is damaged.
    """
    event = json.loads(text)
    match event:
        case {"kind": "MaskingPosted" | "MaskingStepClosed"}:
            return None
        case {"kind": "MaskingRepeated", "at": at, "round": round_number}:
            event = {"kind": "SumVoided", "at": at, "round": round_number}
        case {"kind": "UpdateArrived"} if _MASKED_FIELDS & event.keys():
            event = {name: value for name, value in event.items() if name not in _MASKED_FIELDS}
        case {"rules": _}:
            return text
        case {"kind": "ModelMade"}:
            event["rules"] = _pop_rules(event, _SELECTION_FLAGS, SelectionRules.OVERALL_SCORE)
        case _:
            return text
    return json.dumps(event)


def _pop_rules(event: dict[str, Any], flags: Mapping[str, int], oldest: int) -> int:
    """Remove an event's flags, and return the newest rules that they mark."""
    marked = [rules for flag, rules in flags.items() if event.pop(flag, False)]
    return max([oldest, *marked])


def rename_moments(models: Path) -> None:
    """Give today's name to FedAvgM's only moment, as early 0.1 stored it in the folder of a job's models."""
    for path in models.glob("*.momentum.safetensors"):
        path.replace(path.with_name(path.name.replace(".momentum.", ".moment1.")))
