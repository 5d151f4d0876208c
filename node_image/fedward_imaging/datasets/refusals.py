"""Refusals that the site can explain more fully than the hub may be told."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from fedward_protocol.datasets.comparison import listed
from fedward_protocol.reasons import Reason, RefusedError


class ExplainedError(RefusedError):
    """A refusal whose explanation names files, folders or columns, and so stays at the site.

    Attributes:
        explanation: as `detail`, the cause and, after a semicolon, the remedy.
    """

    def __init__(self, reason: Reason, detail: str, explanation: str) -> None:
        super().__init__(reason, detail)
        self.explanation = explanation


@dataclass(frozen=True, slots=True)
class Choice:
    """One way to read a folder, with the fields of dataset.json that describe it.

    Attributes:
        cases: how many it gives; 0 if it has not been tried.
    """

    meaning: str
    fields: Mapping[str, Any]
    cases: int = 0

    def __str__(self) -> str:
        count = f" ({self.cases} cases)" if self.cases > 1 else ""
        return f"{self.meaning}{count}:\n  {json.dumps(self.fields, ensure_ascii=False)}"


class UndescribedError(ExplainedError):
    """A folder needs a description, because it has several readings or none.

    Attributes:
        has_masks: it evidently has some.
    """

    def __init__(
        self, cause: str, suggest: Callable[[], Iterable[Choice]], advice: str = "", *, has_masks: bool = True
    ) -> None:
        detail = f"{cause}; {advice}run `fedward data check` at the site for a description to paste into dataset.json"
        remedy = "choose one of the lines in braces below, and put it into a file dataset.json in the folder:"
        super().__init__(Reason.DATASET_FORMAT_UNKNOWN, detail, f"{cause}; {advice}{remedy}")
        self.has_masks = has_masks
        self._suggest = suggest

    @cached_property
    def choices(self) -> list[Choice]:
        """The descriptions to paste. Finding them takes time, which a folder that is classified instead can save."""
        return list(self._suggest())


def explain(refused: RefusedError) -> str:
    """Return the detail of a refusal for the site's own terminal."""
    return refused.explanation if isinstance(refused, ExplainedError) else refused.detail


def descriptions_for(refused: RefusedError) -> str:
    """Return the lines with the descriptions that a refusal offers, if any. They stay at the site."""
    return "\n".join(map(str, refused.choices)) if isinstance(refused, UndescribedError) else ""


def with_example(refused: RefusedError, example: str) -> ExplainedError:
    """Add the names of files to the cause of a refusal, for the site only."""
    cause, _, remedy = refused.detail.partition("; ")
    return ExplainedError(refused.reason, refused.detail, f"{cause} ({example}); {remedy}")


def setting(key: str, value: object) -> str:
    """Return a line of dataset.json."""
    return json.dumps({key: value}, ensure_ascii=False)[1:-1]


def competing(cause: str, settings: Iterable[str]) -> ExplainedError:
    """Return the error for a folder that has several readings, each with the line of dataset.json that chooses it."""
    detail = f"{cause}; run `fedward data check` at the site for the line of dataset.json that decides"
    lines = listed(settings, separator=", or ")
    return ExplainedError(Reason.DATASET_FORMAT_UNKNOWN, detail, f"{cause}; choose in dataset.json with {lines}")
