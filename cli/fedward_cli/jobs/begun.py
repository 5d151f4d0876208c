"""Compare a job with the stored plan of a run. Only what the user has given counts, because defaults can change."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from pydantic import BaseModel

from fedward_cli.folders.run import Folder
from fedward_cli.records import Record, parse, read_configuration, write_record
from fedward_protocol.plan import Plan

_Fields = Mapping[str, Any]

_IDENTITY = {
    "job": {"name": None, "namespace": None},
    "sites": None,
    "model": {"task": None, "script": None, "bundle": None, "initial": None},
    "rounds": {"count": None},
}
"""The fields of a plan that are always compared, as a whole."""
_FIELDS_IN_SPEC = {
    "activeDeadlineS": ("activeDeadlineSeconds",),
    "deadlineS": ("deadline",),
    "graceS": ("grace",),
    "quorum": ("quorum", "minSites"),
}
"""The fields of a job from which a plan's field follows, if they have other names."""


class _Given(Record):
    """The content of `run/given.json`: the fields of the job that were set when the run was planned."""

    version: int = 1
    spec: dict[str, Any]

    def migrated(self) -> dict[str, Any]:
        """Return the fields without a script's `data.format: files`, which Fedward may have set in the user's place."""
        data = self.spec.get("data", {})
        if "script" not in self.spec.get("model", {}) or data.get("format") != "files":
            return self.spec
        return self.spec | {"data": {name: value for name, value in data.items() if name != "format"}}


@dataclass(frozen=True, slots=True)
class BegunRun:
    """The stored plan of a run, and the fields of the job that were set for it; None if those were not recorded."""

    plan: Plan
    given: _Fields | None = None

    @classmethod
    def read(cls, folder: Folder) -> BegunRun:
        """Read a run's folder.

        Raises:
            FileNotFoundError: it has no plan.
            InputError: it is damaged.
        """
        plan = folder.read_plan()
        if folder.given.exists():
            return cls(plan, parse(_Given, folder.given.read_bytes(), str(folder.given)).migrated())
        configuration = read_configuration(folder.out)
        return cls(plan, configuration.spec if configuration else None)

    def with_given(self, plan: Plan, given: _Fields) -> Plan:
        """Return the stored plan with the values of `plan` in all fields that are given now, or were given then.

        So an option that is changed, added or omitted makes a difference, but a changed default makes none.
        """
        merged: Plan = _with_given(self.plan, plan, [_IDENTITY, given, self.given or {}])
        if merged.keeps_last_model and not plan.keeps_last_model:
            # A metric that is given now can equal the stored default, but asks for a choice by score.
            return merged.model_copy(update={"keeps_last_model": False})
        return merged


def write_given(folder: Folder, given: _Fields) -> None:
    """Record the fields of the job that are set for a new run."""
    write_record(folder.given, _Given(spec=dict(given)))


def _with_given(stored: Any, planned: Any, given: Sequence[Any]) -> Any:
    """Return a stored value with those parts of a planned one that any of the `given` values has."""
    if _are_similar_lists(stored, planned, given):
        return tuple(_with_given(old, new, parts) for old, new, *parts in zip(stored, planned, *given, strict=True))
    if not _are_similar_sections(stored, planned, given):
        return planned
    changes = {}
    for name, field in type(stored).model_fields.items():
        key = field.alias or name
        keys = (key, *_FIELDS_IN_SPEC.get(key, ()))
        if parts := [section[each] for section in given for each in keys if each in section]:
            changes[name] = _with_given(getattr(stored, name), getattr(planned, name), parts)
    return stored.model_copy(update=changes)


def _are_similar_lists(stored: object, planned: object, given: Sequence[Any]) -> bool:
    if not isinstance(stored, tuple):
        return False
    return all(isinstance(each, list | tuple) and len(each) == len(stored) for each in (planned, *given))


def _are_similar_sections(stored: object, planned: object, given: Sequence[Any]) -> bool:
    if not (isinstance(stored, BaseModel) and isinstance(planned, BaseModel)):
        return False
    if not all(isinstance(each, Mapping) for each in given):
        return False
    if type(stored) is type(planned):
        return True
    # An algorithm has its own type. It may be a default, unless a given field selects it.
    shared = type(stored).model_fields.keys() & type(planned).model_fields.keys() - {"algorithm", "name"}
    keys = {type(stored).model_fields[name].alias for name in shared}
    return all(section.keys() <= keys for section in given)
