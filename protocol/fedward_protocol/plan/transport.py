"""The plan's `transport`."""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import (
    Field,
    field_validator,
)

from fedward_protocol.plan.base import Frozen

Encoding = Literal["fp32", "fp16"]


class Transport(Frozen):
    """How updates are encoded and sent."""

    encoding: Annotated[Encoding, Field(description="How numbers are written in an update")] = "fp32"
    compression: Annotated[Literal["none", "zstd"], Field(description="How chunks are compressed")] = "none"

    @field_validator("encoding", mode="before")
    @classmethod
    def _is_available(cls, encoding: object) -> object:
        if encoding in ("bf16", "int8", "sparse"):
            raise ValueError(
                f"{encoding} is not available in this release; use fp16 or fp32 in a new job, and finish a job that "
                "has begun with the release that began it"
            )
        return encoding
