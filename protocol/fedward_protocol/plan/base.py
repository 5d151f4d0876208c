"""The base class and the types that all sections of a plan use."""

from __future__ import annotations

from typing import Annotated

from pydantic import (
    BaseModel,
    ConfigDict,
    Field,
    StringConstraints,
)
from pydantic.alias_generators import to_camel

MOST_REGIONS = 512
MAX_SMALLEST_SIZE = 5_000_000


Name = Annotated[str, StringConstraints(pattern=r"^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$")]
"""A Kubernetes name: at most 63 lower-case letters, digits and hyphens."""

LONGEST_SIDE = 2048
Voxels = Annotated[int, Field(ge=1, le=LONGEST_SIDE)]
Millimetres = Annotated[float, Field(gt=0, le=100)]
SmallestSize = Annotated[float, Field(ge=0, le=MAX_SMALLEST_SIZE)]
"""The marked size from which a scan is positive, up to the end of `marked_sizes.GRID`."""

RegionName = Annotated[str, Field(pattern=r"^[A-Za-z][A-Za-z0-9_.-]{0,31}$")]
Axis = Annotated[int, Field(ge=0, le=2)]
"""A volume's axes: 0 left to right, 1 posterior to anterior, 2 inferior to superior. In 2D: 0 across, 1 down."""


class Frozen(BaseModel):
    """A value of the plan: immutable, camelCase in JSON, and closed to unknown fields."""

    model_config = ConfigDict(
        frozen=True,
        extra="forbid",
        alias_generator=to_camel,
        populate_by_name=True,
        allow_inf_nan=False,
        defer_build=True,  # each process would build a validator for each class at its start, but uses one or two
    )


def is_unset(value: object) -> bool:
    """Return whether a field's value is None.

    As a field's `exclude_if`, this keeps the field out of the stored plan, so that the last release can read it.
    """
    return value is None
