"""The migration of stored custom resources: their deprecated fields, and what each means today.

These fields stay in the CustomResourceDefinitions, because the API server silently removes stored fields that a
definition lacks: a policy would lose its filters.
"""

from __future__ import annotations

import copy
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from pydantic import Field

from fedward_operator.api.common import ExtendedResource, Resource, Sha256

OPERATOR = "fedward.io/operator"
"""The value of `managedBy` that means this operator."""

FINALIZER = "fedward.io/site-jobs"
"""The finalizer that the first release put on FederatedJobs."""

IGNORED = ("spec.resources.gpu.resource",)
"""Fields without an effect, which may disappear from an immutable spec."""


class JobFields(Resource):
    """Deprecated fields of a FederatedJob's spec."""

    managed_by: str | None = Field(
        None,
        max_length=253,
        description=f"Deprecated. The hub ignores a job that names another controller than {OPERATOR}",
    )


class GpuFields(Resource):
    """Deprecated fields of `resources.gpu`."""

    # Not passed on: some sites do not have the field.
    resource: ExtendedResource | None = Field(
        None, exclude=True, description="Deprecated and without effect: the site's policy names the resource"
    )


class SiteJobStatusFields(Resource):
    """Deprecated fields of a SiteJob's status."""

    approved_digest: Sha256 | None = Field(None, description="Deprecated, see approval. Digest of what was approved")


@dataclass(frozen=True, slots=True)
class _Renamed:
    """A field of a SitePolicy's spec with a new name.

    Attributes:
        parents: the fields that contain it.
        values: the new value for each old one, where they differ.
    """

    parents: tuple[str, ...]
    old: str
    new: str
    values: Mapping[str, object] | None = None

    def path(self, name: str) -> str:
        return ".".join((*self.parents, name))


_RENAMED = (
    _Renamed(("privacy",), "floor", "requiredFilters"),
    _Renamed((), "images", "allowedImages"),
    _Renamed((), "withoutGpu", "cpuFallback", {"refuse": False, "train": True}),
    _Renamed((), "state", "stateVolume"),
    _Renamed(("schedule", "windows"), "begins", "start"),
    _Renamed(("schedule", "windows"), "ends", "end"),
)


def current_policy(spec: Any) -> Any:
    """Return a copy of a SitePolicy's spec with today's names.

    Raises:
        ValueError: a field has different values under its two names.
    """
    spec = _copied(spec)
    for field in _RENAMED:
        for parent in _objects_at(spec, field.parents):
            if field.old in parent:
                _rename(parent, field)
    return spec


def _rename(parent: dict[str, Any], field: _Renamed) -> None:
    value = parent.pop(field.old)
    if field.values is not None:
        if not isinstance(value, str) or value not in field.values:
            raise ValueError(f"{field.path(field.old)} must be {' or '.join(field.values)}")
        value = field.values[value]
    if _is_default(parent.get(field.new)):
        parent[field.new] = value
    elif not _is_default(value) and value != parent[field.new]:
        old = field.path(field.old)
        raise ValueError(f"{field.path(field.new)} differs from {old}, which is its deprecated name; remove {old}")


def _is_default(value: object) -> bool:
    """Return whether a field's value may be a default that the API server filled in, and not one that a user wrote."""
    return value is None or value is False or value in ((), [], "refuse")


def _copied(value: Any) -> Any:
    if isinstance(value, Mapping):
        return {name: _copied(each) for name, each in value.items()}
    # Tuples, because strict validation takes lists only directly from JSON.
    return tuple(map(_copied, value)) if isinstance(value, list | tuple) else value


def _objects_at(value: Any, path: tuple[str, ...]) -> Iterator[dict[str, Any]]:
    if isinstance(value, list | tuple):
        for each in value:
            yield from _objects_at(each, path)
    elif isinstance(value, dict) and path:
        yield from _objects_at(value.get(path[0]), path[1:])
    elif isinstance(value, dict):
        yield value


def add_to_policy_schema(spec: dict[str, Any]) -> None:
    """Add the deprecated names and values of renamed fields to the CRD schema of a SitePolicy's spec, in place."""
    for field in _RENAMED:
        parent = spec
        for name in field.parents:
            parent = parent["properties"][name]
            parent = parent.get("items", parent)
        alias = copy.deepcopy(parent["properties"][field.new])
        alias.pop("default", None)
        if field.values is not None:
            alias = {"type": "string", "enum": list(field.values)}
        parent["properties"][field.old] = alias | {"description": f"Deprecated: use {field.new}"}
        if field.new in parent.get("required", ()):
            parent["required"] = [name for name in parent["required"] if name != field.new]
            rule = {"rule": f"has(self.{field.new}) || has(self.{field.old})", "message": f"{field.new} is required"}
            parent.setdefault("x-kubernetes-validations", []).append(rule)
        if parent.get("required") == []:
            del parent["required"]


def warnings(document: Mapping[str, Any]) -> list[str]:
    """Return a line for each deprecated field that a valid custom resource sets."""
    spec = document.get("spec")
    found = [
        f"spec.{field.path(field.old)} is deprecated: use {field.new}"
        for field in _RENAMED
        if not all(_is_default(parent.get(field.old)) for parent in _objects_at(spec, field.parents))
    ]
    if any("resource" in gpu for gpu in _objects_at(spec, ("resources", "gpu"))):
        found.append("spec.resources.gpu.resource is deprecated: each site's policy names the resource")
    return found
