"""CustomResourceDefinitions from the pydantic models."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Literal

from pydantic import BaseModel

from fedward_operator.api import migrations
from fedward_operator.api.common import API_VERSION
from fedward_operator.api.job import (
    AGGREGATOR_CLAIM,
    AUTO_IS_BUILT_IN,
    CLAIM_NEEDS_DIGEST,
    CREDENTIALS_REFUSED,
    GPUS_NEEDED,
    HAS_CREDENTIALS,
    IMAGE_NEEDED,
    MODEL_NEEDED,
    MUTABLE,
    MUTABLE_OF_SITE_JOB,
    NO_AGGREGATORS_CLAIM,
    NO_PRIVATE_BUNDLES,
    ROUNDS_NEEDED,
    UP_TO_TOO_LOW,
    FederatedJobSpec,
    FederatedJobStatus,
    SiteJobSpec,
    SiteJobStatus,
)
from fedward_operator.api.job.spec import MOMENTUM_FIELDS
from fedward_operator.api.policy import (
    MIG_RESOURCES,
    MOST_WITH_STATISTICS,
    TOO_MANY_STATISTICS,
    UNKNOWN_SAME_PATIENTS,
    SitePolicySpec,
)
from fedward_operator.api.policy_status import SitePolicyStatus
from fedward_operator.api.schemas import Schema, structural
from fedward_operator.api.site import FederatedSiteSpec, FederatedSiteStatus
from fedward_protocol.plan import FedAvg

_AGGREGATION = "spec.aggregation"
_ENCODING = "spec.transport.encoding"
_CONFIGURED = (
    "spec.model.network.name",
    "spec.data",
    "spec.training",
    "spec.rounds.deadline",
    "spec.evaluation",
    _AGGREGATION,
    _ENCODING,
)
"""The fields that `model.auto` may choose.

The operator applies their defaults, because a default stored by the API server would look like the user's choice.
"""


@dataclass(frozen=True, slots=True)
class CustomResource:
    """A custom resource.

    Attributes:
        rules: for each field path, the CEL rules by their error message; the path "" is the whole resource.
        columns: name and JSONPath of the columns of `kubectl get`.
        wide: more columns for `-o wide`.
        undefaulted: paths of fields in which the API server must not fill in defaults.
        after_age: columns that are mostly empty, and therefore come last.
    """

    name: str
    plural: str
    short: str
    scope: Literal["Namespaced", "Cluster"]
    description: str
    spec: type[BaseModel]
    status: type[BaseModel]
    rules: Mapping[str, Mapping[str, str]]
    columns: tuple[tuple[str, str], ...]
    wide: tuple[tuple[str, str], ...] = ()
    undefaulted: tuple[str, ...] = ()
    after_age: tuple[tuple[str, str], ...] = ()


def _condition(kind: str, field: str = "status") -> str:
    return f'.status.conditions[?(@.type=="{kind}")].{field}'


def _one_of(*fields: str) -> dict[str, str]:
    given = ", ".join(f"has(self.{field})" for field in fields)
    *others, last = (f'"{field}"' for field in fields)
    return {f"needs exactly one of {', '.join(others)} and {last}": f"[{given}].exists_one(each, each)"}


def _overlaps(path: str, others: tuple[str, ...]) -> bool:
    """Return whether the field `path` equals, lies within, or contains one of the paths in `others`."""
    return any(f"{path}.".startswith(f"{other}.") or other.startswith(f"{path}.") for other in others)


def _is_section(schema: Schema) -> bool:
    """Return whether a schema is an object whose fields can be set independently of each other.

    A discriminated union, which has CEL rules for its variants, counts as a single value instead.
    """
    return "properties" in schema and "x-kubernetes-validations" not in schema


def _remove_defaults(schema: Schema, path: str, undefaulted: tuple[str, ...]) -> None:
    """Remove the defaults of the `undefaulted` fields from a schema, and state them in the descriptions instead.

    The default of an object with independent fields becomes `{}`.
    """
    if not _overlaps(path, undefaulted):
        return
    if _is_section(schema):
        for name, field in schema["properties"].items():
            _remove_defaults(field, f"{path}.{name}", undefaulted)
    if "default" not in schema:
        return
    default = schema.pop("default")
    if _is_section(schema):
        schema["default"] = {}
    elif default != "":
        schema["description"] += f". Default: {json.dumps(default)}"


def _unchanged(spec: type[BaseModel], mutable: tuple[str, ...], undefaulted: tuple[str, ...] = ()) -> str:
    fields = structural(spec)["properties"]
    return " && ".join(_same(fields[name], f"spec.{name}", undefaulted) for name in fields if name not in mutable)


def _same(schema: Schema, path: str, undefaulted: tuple[str, ...]) -> str:
    """Return a CEL expression that is true if an update of the resource leaves the field at `path` unchanged.

    For most of the `undefaulted` fields, leaving the field out counts as equal to stating its default.
    """
    if path in migrations.IGNORED:
        return "true"
    new = f"self.{path}"
    old = f"oldSelf.{path}"
    equal = _same_aggregation(schema) if path == _AGGREGATION else f"{new} == {old}"
    if _overlaps(path, (*undefaulted, *migrations.IGNORED)) and _is_section(schema):
        equal = " && ".join(_same(each, f"{path}.{name}", undefaulted) for name, each in schema["properties"].items())
    elif _overlaps(path, undefaulted) and "default" in schema:
        # A stored job may contain the default, and the same manifest must still be able to replace it.
        is_default = f"(has({new}) ? {_is_default(schema, new)} : {_is_default(schema, old)})"
        if path != _ENCODING:  # automatic jobs and their dumps may contain that default too
            is_default = f"!has(self.spec.model.auto) && {is_default}"
        return f"(has({new}) == has({old}) ? !has({new}) || {equal} : {is_default})"
    return f"(has({new}) == has({old}) && (!has({new}) || {equal}))"


def _same_aggregation(schema: Schema) -> str:
    """Return a CEL expression that is true if the old and the new job, which both have an `aggregation`, agree in it.

    A stored job may contain the default algorithm, and so may lose it. An automatic job may not gain it,
    because its plan can have another one.
    """
    new = f"self.{_AGGREGATION}.algorithm"
    old = f"oldSelf.{_AGGREGATION}.algorithm"
    default = json.dumps(schema["default"]["algorithm"])
    is_default = f"(has({new}) ? !has(self.spec.model.auto) && {new} == {default} : {old} == {default})"
    algorithm = f"(has({new}) == has({old}) ? !has({new}) || {new} == {old} : {is_default})"
    fields = schema["properties"]
    others = (_same(fields[name], f"{_AGGREGATION}.{name}", ()) for name in fields if name != "algorithm")
    return " && ".join((algorithm, *others))


def _rules_without_algorithm() -> dict[str, str]:
    """Return the CEL rules of a job's spec, by message, for an `aggregation` that names no algorithm.

    It may have the fields of FedAvg, and in an automatic job also those of FedAvgM.
    """
    schema = structural(FederatedJobSpec)["properties"]["aggregation"]
    messages = [each["message"] for each in schema["x-kubernetes-validations"]]
    rules = {}
    for name in sorted(schema["properties"].keys() - structural(FedAvg)["properties"].keys()):
        message = next(each for each in messages if each.startswith(f"{name} "))
        rule = f"!has(self.aggregation) || has(self.aggregation.algorithm) || !has(self.aggregation.{name})"
        rules[f"aggregation.{message}"] = f"has(self.model.auto) || {rule}" if name in MOMENTUM_FIELDS else rule
    return rules


def _is_default(schema: Schema, field: str) -> str:
    default = schema["default"]
    if "properties" not in schema:
        return f"{field} == {json.dumps(default)}"
    return " && ".join(
        f"(!has({field}.{name}) || {field}.{name} == {json.dumps(default[name])})"
        if name in default
        else f"!has({field}.{name})"
        for name in schema["properties"]
    )


KINDS = (
    CustomResource(
        name="FederatedJob",
        plural="federatedjobs",
        short="fjob",
        scope="Namespaced",
        description="A model trained across sites without moving their data",
        spec=FederatedJobSpec,
        status=FederatedJobStatus,
        undefaulted=_CONFIGURED,
        rules={
            "": {
                "a job's name has at most 40 characters, starts with a letter and has no dot": (
                    "size(self.metadata.name) <= 40 && self.metadata.name.matches('^[a-z][-a-z0-9]*$')"
                ),
                f"spec is immutable once the job's plan is made, except {', '.join(MUTABLE)}; create another job "
                "instead": (
                    "!has(oldSelf.status) || !has(oldSelf.status.planDigest) || "
                    f"({_unchanged(FederatedJobSpec, MUTABLE, _CONFIGURED)})"
                ),
            },
            "spec": {
                ROUNDS_NEEDED: "has(self.model.auto) || has(self.rounds.count)",
                IMAGE_NEEDED: (
                    "!has(self.model.script) || has(self.model.script.configMap) || "
                    "(has(self.image) && self.image.contains('@sha256:'))"
                ),
                GPUS_NEEDED: (
                    "!has(self.model.script) || !has(self.resources) || !has(self.resources.gpu) || "
                    "(has(self.resources.gpu.upTo) ? self.resources.gpu.upTo >= self.model.script.processes : "
                    "self.resources.gpu.count == 0 || self.resources.gpu.count >= self.model.script.processes)"
                ),
                NO_PRIVATE_BUNDLES: (
                    "!has(self.model.bundle) || !has(self.training) || !has(self.training.differentialPrivacy)"
                ),
                **_rules_without_algorithm(),
            },
            "spec.training.differentialPrivacy": _one_of("noiseMultiplier", "targetEpsilon"),
            "spec.model": {
                MODEL_NEEDED: (
                    "has(self.auto) || [has(self.network), has(self.bundle), has(self.script)].exists_one(each, each)"
                ),
                AUTO_IS_BUILT_IN: "!has(self.auto) || !(has(self.bundle) || has(self.script))",
            },
            "spec.model.initial": {
                'needs exactly one of "job" and "persistentVolumeClaim"; "file" is for fedward run': (
                    "has(self.job) != has(self.persistentVolumeClaim)"
                ),
                CLAIM_NEEDS_DIGEST: "!has(self.persistentVolumeClaim) || has(self.sha256)",
            },
            "spec.model.initial.persistentVolumeClaim": {
                f"claimName {NO_AGGREGATORS_CLAIM}": f"!self.claimName.endsWith('{AGGREGATOR_CLAIM}')"
            },
            "spec.resources.gpu": {UP_TO_TOO_LOW: "!has(self.upTo) || self.upTo >= self.count"},
            "spec.sites": _one_of("names", "selector"),
            "spec.tracking.mlflow": {f"uri {CREDENTIALS_REFUSED}": f"!self.uri.matches('{HAS_CREDENTIALS}')"},
        },
        columns=(
            ("State", ".status.state"),
            ("Round", ".status.progress"),
            ("Sites", ".status.participation"),
            ("Score", ".status.score"),
        ),
        after_age=(("Problem", ".status.problem"),),
        wide=(
            ("Quorum", _condition("QuorumMet")),
            ("Attempt", ".status.attempt"),
            ("Message", _condition("Running", "message")),
        ),
    ),
    CustomResource(
        name="FederatedSite",
        plural="federatedsites",
        short="fsite",
        scope="Cluster",
        description="A hospital that was invited to the federation; its labels are what jobs select by",
        spec=FederatedSiteSpec,
        status=FederatedSiteStatus,
        rules={
            "": {
                "a site's name has at most 40 characters and no dot": (
                    "size(self.metadata.name) <= 40 && self.metadata.name.matches('^[a-z0-9][-a-z0-9]*$')"
                )
            }
        },
        columns=(
            ("Connected", _condition("Connected")),
            ("Reason", _condition("Connected", "reason")),
            ("GPUs", ".status.gpus"),
            ("Version", ".status.version"),
        ),
        wide=(
            ("Hospital", ".spec.displayName"),
            ("Datasets", ".status.datasets"),
            ("Cases", ".status.cases"),
        ),
    ),
    CustomResource(
        name="SiteJob",
        plural="sitejobs",
        short="sjob",
        scope="Namespaced",
        description="One site's part in a job: the hub writes the spec, the hospital the status",
        spec=SiteJobSpec,
        status=SiteJobStatus,
        rules={
            "": {
                f"spec is immutable except {', '.join(MUTABLE_OF_SITE_JOB)}": (
                    _unchanged(SiteJobSpec, MUTABLE_OF_SITE_JOB)
                ),
                "attempt must not decrease": "self.spec.attempt >= oldSelf.spec.attempt",
            }
        },
        columns=(("State", ".status.state"), ("From", ".spec.job.namespace"), ("Queue", ".status.queuePosition")),
        wide=(
            ("Job", ".spec.job.name"),
            ("Attempt", ".spec.attempt"),
            ("Approved By", ".status.approval.user"),
            ("Message", ".status.message"),
        ),
    ),
    CustomResource(
        name="SitePolicy",
        plural="sitepolicies",
        short="spol",
        scope="Namespaced",
        description="What a hospital allows",
        spec=SitePolicySpec,
        status=SitePolicyStatus,
        rules={
            "spec.datasets": {
                TOO_MANY_STATISTICS: f"size(self.filter(each, each.share == 'statistics')) <= {MOST_WITH_STATISTICS}",
                UNKNOWN_SAME_PATIENTS: (
                    "self.all(each, !has(each.samePatientsAs) || self.exists(other, other.name == each.samePatientsAs))"
                ),
            },
            "spec.datasets[].volume": _one_of("hostPath", "persistentVolumeClaim"),
            "spec.gpus": {
                f"migProfile goes with the resource {' or '.join(MIG_RESOURCES)} only": (
                    f"!has(self.migProfile) || self.resource in {list(MIG_RESOURCES)}"
                )
            },
        },
        columns=(
            ("Datasets", ".spec.datasets[*].name"),
            ("Approval", ".spec.approval"),
            ("Running", ".status.running"),
            ("Waiting", ".status.waiting"),
        ),
        wide=(
            ("GPUs", ".spec.gpus.count"),
            ("Ready", _condition("Ready", "reason")),
            ("Data", _condition("DatasetsValid", "reason")),
        ),
    ),
)


def definition(kind: CustomResource) -> Schema:
    group, _, version = API_VERSION.partition("/")
    schema: Schema = {
        "type": "object",
        "description": kind.description,
        "properties": {"spec": structural(kind.spec), "status": structural(kind.status)},
        "required": ["spec"],
    }
    _remove_defaults(schema["properties"]["spec"], "spec", kind.undefaulted)
    if kind.spec is SitePolicySpec:
        migrations.add_to_policy_schema(schema["properties"]["spec"])
    if "required" not in schema["properties"]["spec"]:
        schema["properties"]["spec"]["default"] = {}
    for path, rules in kind.rules.items():
        _at(schema, path)["x-kubernetes-validations"] = [{"rule": rules[text], "message": text} for text in rules]
    age = {"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}
    columns: list[Schema] = [{"name": name, "type": "string", "jsonPath": path} for name, path in kind.columns]
    last: list[Schema] = [{"name": name, "type": "string", "jsonPath": path} for name, path in kind.after_age]
    wide: list[Schema] = [{"name": name, "type": "string", "jsonPath": path, "priority": 1} for name, path in kind.wide]
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{kind.plural}.{group}"},
        "spec": {
            "group": group,
            "scope": kind.scope,
            "names": {
                "kind": kind.name,
                "listKind": f"{kind.name}List",
                "plural": kind.plural,
                "singular": kind.name.lower(),
                "shortNames": [kind.short],
                "categories": ["fedward"],
            },
            "versions": [
                {
                    "name": version,
                    "served": True,
                    "storage": True,
                    "subresources": {"status": {}},
                    "additionalPrinterColumns": [*columns, age, *last, *wide],
                    "schema": {"openAPIV3Schema": schema},
                }
            ],
        },
    }


def _at(schema: Schema, path: str) -> dict[str, Any]:
    for step in path.split(".") if path else ():
        schema = schema["properties"][step.removesuffix("[]")]
        if step.endswith("[]"):
            schema = schema["items"]
    return schema
