"""A job's spec while it is being completed: rules fill in only what the user left out."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Literal, TypeVar

Effort = Literal["quick", "full"]
T = TypeVar("T")


class ConfigurationError(ValueError):
    """A job cannot be configured; the message gives cause and remedy."""


@dataclass(frozen=True, slots=True)
class Choice:
    """A derived setting.

    Attributes:
        field: its path below `spec`, such as "training.patch".
        value: as in JSON.
        reason: why it has this value.
    """

    field: str
    value: Any
    reason: str


class Draft:
    """A copy of the user's spec, and the choices that were added to it."""

    def __init__(self, given: Mapping[str, Any], effort: Effort) -> None:
        self.spec: dict[str, Any] = _as_json(given)
        self.effort = effort
        self.choices: list[Choice] = []

    @property
    def is_quick(self) -> bool:
        return self.effort == "quick"

    @property
    def is_private(self) -> bool:
        return self.get("training.differentialPrivacy") is not None

    def get(self, field: str) -> Any:
        """Return the value of a field, or None if it has none yet."""
        value: Any = self.spec
        for key in field.split("."):
            value = (value or {}).get(key)
        return value

    def choose(self, field: str, value: T, reason: str) -> T:
        """Set a field unless it has a value, and return the value that applies."""
        given: T | None = self.get(field)
        if given is not None:
            return given
        *parents, key = field.split(".")
        section = self.spec
        for parent in parents:
            section[parent] = section.get(parent) or {}
            section = section[parent]
        section[key] = _as_json(value)
        self.choices.append(Choice(field, _as_json(value), reason))
        return value


def show_size(lengths: Iterable[float]) -> str:
    """Format a size: 32 × 48 × 32."""
    return " × ".join(f"{length:g}" for length in lengths)


def show_names(names: Iterable[str], most: int = 8) -> str:
    """List the first names, and count the others."""
    listed = list(names)
    text = ", ".join(listed[:most]) or "none"
    return f"{text} and {len(listed) - most} more" if len(listed) > most else text


def _as_json(value: Any) -> Any:
    return json.loads(json.dumps(value, default=dict))
