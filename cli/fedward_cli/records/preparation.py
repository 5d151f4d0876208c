"""What was found and chosen before training: `warnings.json` and `configuration.json`."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from pydantic import Field

from fedward_cli.records.files import CONFIGURATION, WARNINGS, Record, parse
from fedward_protocol.datasets.comparison import any_of
from fedward_protocol.datasets.data_warnings import DataWarning as DataWarning


def common_statement(warnings: Sequence[DataWarning]) -> str:
    """Return one sentence that stands for several sites' warnings about the same problem."""
    first = warnings[0]
    return any_of(part for each in warnings for part in each.alternatives) or first.statement or first.message


class Warnings(Record):
    """`warnings.json`: the warnings of the data check that runs before training."""

    warnings: tuple[DataWarning, ...] = ()


class Choice(Record):
    """A field of the job's spec that was set automatically."""

    field: str
    value: Any
    reason: str


class Configuration(Record):
    """`configuration.json`: the spec of an automatic job as the user gave it, and as it was completed."""

    given: dict[str, Any]
    spec: dict[str, Any]
    choices: tuple[Choice, ...]
    lacks_weights: bool = Field(default=False, exclude_if=lambda value: not value)
    """Whether the network is a weaker one, because the pretrained weights were not available."""


def read_warnings(out: Path) -> tuple[DataWarning, ...]:
    """Read `warnings.json`, if it exists."""
    path = out / WARNINGS
    return parse(Warnings, path.read_bytes(), str(path)).warnings if path.exists() else ()


def read_configuration(out: Path) -> Configuration | None:
    """Read `configuration.json`; only automatic runs have one."""
    path = out / CONFIGURATION
    return parse(Configuration, path.read_bytes(), str(path)) if path.exists() else None
