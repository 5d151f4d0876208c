"""Refusals that the site can explain more fully than the hub may be told."""

from __future__ import annotations

import json
from collections.abc import Iterable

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


def explain(refused: RefusedError) -> str:
    """Return the detail of a refusal for the site's own terminal."""
    return refused.explanation if isinstance(refused, ExplainedError) else refused.detail


def setting(key: str, value: object) -> str:
    """Return a line of dataset.json."""
    return json.dumps({key: value}, ensure_ascii=False)[1:-1]


def competing(cause: str, settings: Iterable[str]) -> ExplainedError:
    """Return the error for a folder that has several readings, each with the line of dataset.json that chooses it."""
    detail = f"{cause}; run `fedward data check` at the site for the line of dataset.json that decides"
    lines = listed(settings, separator=", or ")
    return ExplainedError(Reason.DATASET_FORMAT_UNKNOWN, detail, f"{cause}; choose in dataset.json with {lines}")
