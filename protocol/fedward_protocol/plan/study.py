"""The plan's `study`."""

from __future__ import annotations

from pydantic import Field

from fedward_protocol.plan.base import Frozen


class Study(Frozen):
    """The researcher's statement to the hospitals. They approve it with the plan; Fedward cannot check it."""

    title: str | None = Field(None, max_length=200, description="Title of the study")
    purpose: str | None = Field(None, max_length=1000, description="What the data are used for, in plain language")
    contact: str | None = Field(None, max_length=200, description="The responsible person, and how to reach them")
    ethics: str | None = Field(None, max_length=200, description="The ethics committee and its reference number")
