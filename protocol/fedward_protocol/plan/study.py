"""The `study` section of a plan, in which the researcher describes the study to the hospitals."""

from __future__ import annotations

from pydantic import Field

from fedward_protocol.plan.base import Frozen, is_unset


class Study(Frozen):
    """The researcher's statement to the hospitals. They approve it with the plan; Fedward cannot check it."""

    title: str | None = Field(None, max_length=200, description="Title of the study")
    purpose: str | None = Field(None, max_length=1000, description="What the data are used for, in plain language")
    contact: str | None = Field(None, max_length=200, description="The responsible person, and how to reach them")
    ethics: str | None = Field(None, max_length=200, description="The ethics committee and its reference number")
    # Left out unless set, so that stored plans keep their bytes.
    controller: str | None = Field(
        None, max_length=300, exclude_if=is_unset, description="The organisation that is responsible for the processing"
    )
    hub_operator: str | None = Field(
        None, max_length=300, exclude_if=is_unset, description="The organisation that runs the hub, and its country"
    )
    recipients: str | None = Field(
        None,
        max_length=1000,
        exclude_if=is_unset,
        description="Legal names and countries of all who get the model or scores, now or later",
    )
    legal_basis: str | None = Field(
        None, max_length=300, exclude_if=is_unset, description="The legal basis of the processing"
    )
    retention: str | None = Field(
        None,
        max_length=300,
        exclude_if=is_unset,
        description="How long hub, tracking server and recipients keep updates, scores and models",
    )
