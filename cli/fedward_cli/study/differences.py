"""Compare a job with the most similar one that a hospital has approved."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

from pydantic import ValidationError

from fedward_cli.study.subject import Subject
from fedward_operator.api.job import Resources
from fedward_protocol.plan import Plan

_CODE = ("model.script.files", "model.bundle.files")
_FIRST = (
    "model.script",
    "model.bundle",
    "image",
    "namespace",
    "privacy",
    "training.differential",
    "aggregation",
    "study",
)
"""What matters most for the data's protection, in this order."""
_LONGEST_VALUE = 40


def compare(subject: Subject) -> tuple[str, list[str]] | None:
    """Return the name of the closest approved job, and what differs from it; None if no job was approved."""
    now = _settings(subject.plan, subject.image, subject.resources)
    found = []
    for other in subject.approved_before:
        with suppress(ValidationError):
            before = _settings(Plan.parse(other.plan.encode()), other.image, other.resources)
            found.append((f"{other.job.namespace}/{other.job.name}", list(_differences(before, now))))
    return min(found, key=lambda each: len(each[1]), default=None)


def _settings(plan: Plan, image: str | None, resources: Resources) -> dict[str, Any]:
    document = plan.model_dump(mode="json", by_alias=True, exclude={"job"})
    document |= {"namespace": plan.job.namespace, "image": image, "resources": resources.model_dump(mode="json")}
    return dict(_flattened(document))


def _flattened(document: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    for name, value in document.items():
        if isinstance(value, dict):
            yield from _flattened(value, f"{prefix}{name}.")
        elif value is not None:
            yield f"{prefix}{name}", value


def _differences(before: Mapping[str, Any], now: Mapping[str, Any]) -> Iterator[str]:
    changed = [name for name in before.keys() | now.keys() if before.get(name) != now.get(name)]
    for name in sorted(changed, key=lambda name: ([not name.startswith(each) for each in _FIRST], name)):
        if name.startswith(_CODE):
            how = "is new" if name not in before else "was removed" if name not in now else "has changed"
            yield f"the code file {name.split('.', 3)[3]} {how}"
        else:
            yield f"{name}: was {_shown(before.get(name))}, is {_shown(now.get(name))}"


def _shown(value: Any) -> str:
    text = "not set" if value is None else json.dumps(value, ensure_ascii=False)
    return text if len(text) <= _LONGEST_VALUE else f"{text[: _LONGEST_VALUE // 2]}…{text[-_LONGEST_VALUE // 2 :]}"
