"""The record of a warning about the sites' data, which the data check, the hub and a run's report share."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from fedward_protocol.records import Record

_Count = Annotated[int, Field(ge=0, lt=2**64)]


class DataWarning(Record):
    """A problem of a site's data, or a difference between sites. It names no case, because reports are passed on."""

    code: str
    sites: tuple[str, ...]
    """Of a difference, the sites that lack something, or all compared sites if none is at fault."""
    message: str
    remedy: str = ""
    statement: str = ""
    """The message without its number of cases, which is in `skipped` or `affected`; empty in older files."""
    skipped: _Count = 0
    affected: _Count = 0
    alternatives: tuple[str, ...] = Field(default=(), exclude_if=lambda value: not value)
    """The statements that `statement` joins, if each affected case has only some of them."""
    needs_action: bool = Field(default=True, exclude_if=bool)
    """False for a mere fact about the data, such as that one site lacks a class."""

    @property
    def cause(self) -> tuple[str, str, bool]:
        """What warnings have in common if they are shown as one: they are of one kind, and ask for the same."""
        return self.code, self.remedy, self.needs_action

    @property
    def fact(self) -> tuple[str, str]:
        """The code and text that identify this warning. Sites for which both are equal share one sentence."""
        return self.code, "" if self.alternatives else self.statement or self.message
