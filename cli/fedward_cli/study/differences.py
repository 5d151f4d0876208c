"""Compare a job with the most similar one that a hospital has approved.

A change is marked as possibly weakening privacy by the rule that a study's approval follows, and also if it makes the
site send its results more often.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from pydantic import ValidationError

from fedward_cli.study.subject import Subject
from fedward_operator.api.job import SiteJobSpec
from fedward_protocol.plan import Plan
from fedward_protocol.plan.effects import Disclosure, effect_of
from fedward_protocol.privacy.changes import reveals_more, unapproved_fields

_CODE = ("model.script.files.", "model.bundle.files.")
_FILTERS = "privacy.filters"
_ORDER = "the order of "


@dataclass(frozen=True, slots=True)
class JobChanges:
    """What differs from an approved job: the changes that may protect patients less, and the others."""

    job: str
    weakenings: list[str]
    others: list[str]


@dataclass(frozen=True, slots=True)
class _Change:
    """A setting or section that differs between an approved job and the job under review; None means not set."""

    name: str
    before: Any
    now: Any

    @property
    def size(self) -> int:
        """The approximate number of settings that this change covers."""
        return max(len(each) if isinstance(each, dict) else 1 for each in (self.before, self.now))

    def lies_in(self, field: str) -> bool:
        """Return whether this is a change of a field, or of a part of it."""
        return f"{self.name.removeprefix(_ORDER)}.".startswith(f"{field}.")


def compare(subject: Subject) -> JobChanges | None:
    """Return what differs from the closest approved job; None if no job was approved."""
    now = all_settings(subject.plan, subject)
    found = []
    for other in subject.approved_before:
        with suppress(ValidationError):
            plan = Plan.parse(other.plan.encode())
            changes = list(_changes(all_settings(plan, other), now))
            found.append((f"{other.job.namespace}/{other.job.name}", changes, plan))
    if not found:
        return None
    job, changes, approved = min(found, key=lambda each: sum(change.size for change in each[1]))
    revealing = _revealing_fields(subject, approved)
    weakenings = [_describe(change) for change in changes if _may_weaken(change, revealing)]
    others = [_describe(change) for change in changes if not _may_weaken(change, revealing)]
    return JobChanges(job, weakenings, others)


def all_settings(plan: Plan, job: Subject | SiteJobSpec) -> dict[str, Any]:
    """Return everything that an approval of the job covers, as a JSON document."""
    document = plan.model_dump(mode="json", by_alias=True, exclude={"job"})
    document["training"]["weightCap"] = plan.weight_cap
    filters: dict[str, Any] = {}
    for rule in document["privacy"]["filters"]:
        name = rule.pop("name")
        filters[name if name not in filters else f"{name}[{len(filters)}]"] = rule
    document["privacy"]["filters"] = filters
    return document | {
        "namespace": plan.job.namespace,
        "image": job.image,
        "resources": job.resources.model_dump(mode="json"),
        "podTemplate": job.pod_template.model_dump(mode="json", by_alias=True),
    }


def _changes(before: Mapping[str, Any], now: Mapping[str, Any], prefix: str = "") -> Iterator[_Change]:
    for key in sorted(before.keys() | now.keys()):
        name, old, new = f"{prefix}{key}", before.get(key), now.get(key)
        if isinstance(old, dict) and isinstance(new, dict):
            if name == _FILTERS and [each for each in old if each in new] != [each for each in new if each in old]:
                yield _Change(f"{_ORDER}{name}", list(old), list(new))
            yield from _changes(old, new, f"{name}.")
        elif old != new and _are_tables(old, new):
            yield from _changes(_by_position(old), _by_position(new), f"{name}.")
        elif old != new:
            yield _Change(name, old, new)


def _are_tables(*values: Any) -> bool:
    return all(isinstance(value, list) and all(isinstance(row, dict) for row in value) for value in values)


def _by_position(rows: Any) -> dict[str, Any]:
    return {str(position): row for position, row in enumerate(rows)}


def _revealing_fields(subject: Subject, approved: Plan) -> set[str]:
    """Return the fields whose change can reveal more than the approved plan, by their names in `all_settings`."""
    required_filters = subject.policy.privacy.required_filters if subject.policy else ()
    unapproved = unapproved_fields(subject.plan, approved, required_filters)
    fields = {field for field in unapproved if effect_of(field).disclosure is not Disclosure.SIGNED}
    if "job.namespace" in fields:
        fields.add("namespace")
    if "data.splitSeed" in fields and subject.plan.data.split_seed is None:
        fields.add("seed")
    if subject.image:
        fields.add("image")  # without one, the hospital's own image runs
    return fields


def _may_weaken(change: _Change, revealing: set[str]) -> bool:
    if any(change.lies_in(field) for field in revealing):
        return True
    return reveals_more(effect_of(change.name).repeats, change.before, change.now)


def _describe(change: _Change) -> str:
    name, before, now = change.name, change.before, change.now
    if name.startswith(_CODE) or isinstance(before, dict) or isinstance(now, dict):
        what = f"the code file {name.split('.', 3)[3]}" if name.startswith(_CODE) else name
        return f"{what} {'is new' if before is None else 'was removed' if now is None else 'has changed'}"
    return f"{name}: was {_text(before)}, is {_text(now)}"


def _text(value: Any) -> str:
    return "not set" if value is None else json.dumps(value, ensure_ascii=False)
