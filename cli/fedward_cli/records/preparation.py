"""What was found and chosen before training: `warnings.json` and `configuration.json`."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Any

from pydantic import BeforeValidator, Field

from fedward_cli.records.files import CONFIGURATION, WARNINGS, parse
from fedward_protocol.datasets.statistics import TargetStatistics
from fedward_protocol.findings import Finding, Mark, Severity
from fedward_protocol.records import Record
from fedward_protocol.text import any_of, listed

_MAX_STATEMENTS = 6


def common_statement(warnings: Sequence[Finding]) -> str:
    """Return one sentence that stands for several sites' warnings about the same problem."""
    groups: dict[str, list[Finding]] = {}
    for warning in warnings:
        # Sites with the same statement share a sentence, and so do all that have alternatives.
        groups.setdefault("" if warning.alternatives else warning.message, []).append(warning)
    everywhere = sites_of(warnings)
    parts = []
    for statement, group in groups.items():
        where = "" if len(sites_of(group)) in (0, len(everywhere)) else f"at {listed(sites_of(group))}, "
        parts.append(where + (statement or any_of(part for each in group for part in each.alternatives)))
    return listed(parts, _MAX_STATEMENTS, "; ")


def sites_of(warnings: Sequence[Finding]) -> tuple[str, ...]:
    """Return each site that one of the warnings concerns."""
    return tuple(dict.fromkeys(site for each in warnings for site in each.sites))


def severity_of(warning: Finding) -> Severity:
    """Return whether a run shows a warning about its data as a warning, or only as a note."""
    return "warning" if warning.needs_action and warning.code not in Mark.NOTE.codes else "note"


def _migrated(stored: Any) -> Any:
    """Convert a warning of a release before 0.13, whose message ends with its number of cases."""
    if not isinstance(stored, dict) or "severity" in stored:
        return stored
    return stored | {
        "severity": "warning" if stored.get("needsAction", True) else "note",
        "message": stored.get("statement") or stored.get("message"),
        "count": stored.get("skipped") or stored.get("affected", 0),
        "areSkipped": bool(stored.get("skipped")),
    }


class Warnings(Record):
    """`warnings.json`: the warnings of the data check that runs before training."""

    warnings: tuple[Annotated[Finding, BeforeValidator(_migrated)], ...] = ()
    classes: dict[str, tuple[TargetStatistics, ...]] = Field(default={}, exclude_if=lambda value: not value)
    """The training and validation cases of each class, by site; empty if the job protects such counts."""


class Choice(Record):
    """A field of the job's spec that was set automatically."""

    field: str
    value: Any
    reason: str
    warning: Finding | None = Field(default=None, exclude_if=lambda value: value is None)


class Configuration(Record):
    """`configuration.json`: the spec of an automatic job as the user gave it, and as it was completed."""

    schema_version: int = 3
    given: dict[str, Any]
    spec: dict[str, Any]
    choices: tuple[Choice, ...]
    lacks_weights: bool = Field(default=False, exclude_if=lambda value: not value)
    """Whether the network is a weaker one, because the pretrained weights were not available.

    Only stored runs have it, because such a job is refused.
    """

    def is_for(self, given: dict[str, Any]) -> bool:
        """Return whether these are the fields for which the choices were made."""
        if self.schema_version <= 2 and given.get("aggregation", {}).get("secure") is False:
            # Such a file omits this field, because it was the default then.
            rule = {name: value for name, value in given["aggregation"].items() if name != "secure"}
            given = given | {"aggregation": rule}
        if self.schema_version == 1 and "aggregation" in given:
            # Such a file states the algorithm also where it was only the default.
            given = given | {"aggregation": {"algorithm": "FedAvg"} | given["aggregation"]}
        return given == self.given


class _StoredConfiguration(Configuration):
    """A file without a number has version 2 if it has `isGivenExactly`, as those of 0.9 to 0.12 do."""

    schema_version: int = 1
    is_given_exactly: bool = False

    def migrated(self) -> Configuration:
        fields = {name: getattr(self, name) for name in Configuration.model_fields}
        return Configuration(**fields | ({"schema_version": 2} if self.is_given_exactly else {}))


def read_data_check(out: Path) -> Warnings:
    """Read all of `warnings.json`. The record is empty if there is no such file."""
    path = out / WARNINGS
    return parse(Warnings, path.read_bytes(), str(path)) if path.exists() else Warnings()


def read_configuration(out: Path) -> Configuration | None:
    """Read `configuration.json`; only automatic runs have one."""
    path = out / CONFIGURATION
    return parse(_StoredConfiguration, path.read_bytes(), str(path)).migrated() if path.exists() else None
