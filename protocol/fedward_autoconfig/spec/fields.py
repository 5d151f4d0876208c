"""The fields of a job that rules can name by a dotted path below `spec`, such as "training.optimizer.lr".

These are the fields that decide the plan. The job's model belongs to the operator, which this package cannot import, so
the paths derive from the sections that job and plan share. A test compares them with the job's model.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from difflib import get_close_matches
from functools import cache
from typing import Annotated, Any, get_args, get_origin

from pydantic import BaseModel
from pydantic.alias_generators import to_camel

from fedward_protocol.plan import Model, Plan, Rounds

NETWORK_ARGUMENTS = frozenset(
    {
        "deep_supervision",
        "deep_supr_num",
        "filters",
        "guided",
        "img_size",
        "in_channels",
        "kernel_size",
        "linear",
        "logit_scale",
        "mirror_axis",
        "multi_level",
        "norm_name",
        "out_channels",
        "slice_axis",
        "spatial_dims",
        "strides",
        "trained_blocks",
        "upsample_kernel_size",
    }
)
"""The keys of `model.network.args` that the configuration rules may read or set. A user's job may have any key."""

_SHARED_SECTIONS = ("aggregation", "data", "evaluation", "privacy", "seed", "study", "training", "transport")
_ONLY_IN_JOBS = (
    "model.auto",
    "model.auto.patients",
    "model.auto.scanSize",
    "model.auto.scanSpacing",
    "model.convertsNumbers",
    "rounds.deadline",
    "rounds.grace",
    "rounds.minSites",
)
_ONLY_IN_PLANS = ("model.bundle.files", "model.script.files", "rounds.deadlineS", "rounds.graceS")


class UnknownFieldError(LookupError):
    """A rule of automatic configuration names a field that jobs do not have. This is a bug, and not a user's error."""


def field_paths(annotation: Any, path: str) -> Iterator[str]:
    """Yield the path of a field, and those of all fields within it. `[]` stands for any entry of a list."""
    yield path
    origin, arguments = get_origin(annotation), get_args(annotation)
    if origin is Annotated:
        yield from field_paths(arguments[0], path)
    elif origin in (tuple, list):
        yield from field_paths(arguments[0], f"{path}[]")
    elif origin is None and isinstance(annotation, type) and issubclass(annotation, BaseModel):
        for name, info in annotation.model_fields.items():
            yield from field_paths(info.annotation, f"{path}.{info.alias or to_camel(name)}")
    elif origin is not dict:  # the user chooses the keys of a mapping
        for alternative in arguments:
            yield from field_paths(alternative, path)


@cache
def known_fields() -> frozenset[str]:
    """Return the dotted paths of all job fields that the configuration rules may read or set."""
    sections = {name: Plan.model_fields[name].annotation for name in _SHARED_SECTIONS}
    sections |= {"model": Model, "rounds": Rounds}
    of_plans = {path for name, section in sections.items() for path in field_paths(section, name)}
    arguments = (f"model.network.args.{name}" for name in NETWORK_ARGUMENTS)
    return frozenset(of_plans.difference(_ONLY_IN_PLANS).union(_ONLY_IN_JOBS, arguments))


def check_field(field: str) -> str:
    """Return `field` unchanged if it is the path of a job's field, such as "data.targets[0].threshold".

    Raises:
        UnknownFieldError: the path is not among `known_fields`.
    """
    if re.sub(r"\[\d+\]", "[]", field) not in known_fields():
        close = get_close_matches(field, known_fields(), n=1)
        suggestion = f"; did you mean {close[0]}?" if close else ""
        raise UnknownFieldError(f"{field} is not among the fields of a job in {__name__}{suggestion}")
    return field


def keys_of(field: str) -> list[str]:
    """Return the keys that lead from a spec to a field.

    Raises:
        UnknownFieldError: rules cannot name the field, or it lies within a list.
    """
    if "[" in check_field(field):
        raise UnknownFieldError(f"{field} lies within a list; name the whole list")
    return field.split(".")


def read_field(spec: Mapping[str, Any], field: str) -> Any:
    """Return the value of a field in a spec as camelCase JSON, or None if it has none.

    Raises:
        UnknownFieldError: rules cannot name the field, or it lies within a list.
    """
    value: Any = spec
    for key in keys_of(field):
        value = (value or {}).get(key)
    return value
