"""Refusals with a short message for the hub, and a fuller one that stays at the site."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from fedward_protocol.datasets.opt_outs import UnreadableOptOutsError
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.text import listed


class ExplainedError(RefusedError):
    """A refusal whose explanation names files, folders or columns, and so stays at the site.

    Attributes:
        site_cause: the cause with these names.
        site_remedy: the remedy with these names.
    """

    def __init__(self, reason: Reason, detail: str, explanation: str, remedy: str = "", site_remedy: str = "") -> None:
        super().__init__(reason, detail, remedy)
        self.site_cause = explanation
        self.site_remedy = site_remedy or remedy

    @property
    def explanation(self) -> str:
        """The cause and the remedy with these names, as one text."""
        return f"{self.site_cause}; {self.site_remedy}" if self.site_remedy else self.site_cause


class OnlyClassesError(ExplainedError):
    """A folder is opened for a segmentation, but has classes instead of masks."""


class UnnamedLabelError(RefusedError):
    """A mask has values, colours or segments that are no label of its dataset. `unnamed` must stay at the site."""

    def __init__(self, cause: str, remedy: str, unnamed: Iterable[object]) -> None:
        super().__init__(Reason.LABEL_CONVENTION, cause, remedy)
        self.unnamed = frozenset(map(str, unnamed))


@dataclass(frozen=True, slots=True)
class OfferedDescription:
    """One way to read a folder, with the fields of dataset.json that describe it.

    Attributes:
        cases: the number of cases that the description gives; 0 if it has not been tried.
        unlabelled: the number of further scans that have no mask.
    """

    meaning: str
    fields: Mapping[str, Any]
    cases: int = 0
    unlabelled: int = 0

    def __str__(self) -> str:
        further = f", and {self.unlabelled} scans without a mask" if self.unlabelled else ""
        count = f" ({self.cases} cases{further})" if self.cases > 1 else ""
        return f"{self.meaning}{count}:\n  {json.dumps(self.fields, ensure_ascii=False)}"


class UndescribedError(ExplainedError):
    """A folder can be read in several ways or in none, so dataset.json must give the paths of its files.

    Attributes:
        has_masks: the folder evidently contains masks.
        further: offers that follow the suggested ones in `choices`.
    """

    def __init__(
        self,
        cause: str,
        suggest: Callable[[], Iterable[OfferedDescription]],
        advice: str = "",
        *,
        has_masks: bool = True,
    ) -> None:
        remedy = "run `fedward data check` at the site for a description to paste into dataset.json"
        site_remedy = "choose one of the lines in braces below, and put it into a file dataset.json in the folder:"
        super().__init__(Reason.DATASET_FORMAT_UNKNOWN, cause, cause, advice + remedy, advice + site_remedy)
        self.has_masks = has_masks
        self.further: list[OfferedDescription] = []
        self._suggest = suggest

    @cached_property
    def choices(self) -> list[OfferedDescription]:
        """The suggested contents of dataset.json, one for each way to read the folder.

        They are worked out only when this is read, because that takes time.
        """
        return [*self._suggest(), *self.further]


def at_site(refused: RefusedError) -> RefusedError:
    """Return a copy of an error with its full text, which may name files and patients.

    Only show the result at the site. Never raise it, because the text of a raised error can reach the hub.
    """
    if isinstance(refused, ExplainedError):
        return RefusedError(refused.reason, refused.site_cause, refused.site_remedy)
    if isinstance(refused, UnreadableOptOutsError):
        return RefusedError(refused.reason, refused.site_cause, refused.remedy)
    return refused


def explain(refused: RefusedError) -> str:
    """Return the full text of an error. It may name files and patients, so show it only at the site."""
    return at_site(refused).detail


def descriptions_for(refused: RefusedError) -> str:
    """Return the lines with the dataset.json fields that an error suggests, if any. They must stay at the site."""
    return "\n".join(map(str, refused.choices)) if isinstance(refused, UndescribedError) else ""


def with_example(refused: RefusedError, example: str) -> ExplainedError:
    """Add the names of files to the cause of a refusal, for the site only."""
    return ExplainedError(refused.reason, refused.cause, f"{refused.cause} ({example})", refused.remedy)


def setting(key: str, value: object) -> str:
    """Format a key and its value as a line of dataset.json."""
    return json.dumps({key: value}, ensure_ascii=False)[1:-1]


def competing(cause: str, settings: Iterable[str]) -> ExplainedError:
    """Return the error for a folder that can be read in several ways.

    `settings` has the line of dataset.json that chooses each way.
    """
    remedy = "run `fedward data check` at the site for the line of dataset.json that decides"
    lines = listed(settings, separator=", or ")
    return ExplainedError(Reason.DATASET_FORMAT_UNKNOWN, cause, cause, remedy, f"choose in dataset.json with {lines}")


class StrayMaskError(ExplainedError):
    """A mask is named after no scan, although scans without a mask count as healthy."""
