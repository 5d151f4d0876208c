"""What the pages of `fedward predict` share: they keep only the results that most need a review."""

from __future__ import annotations

import bisect
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any

from fedward_cli.report.rendering import write_private_page

MOST_RESULTS = 48
"""The most pictures, and the most failures, that a page shows. This bounds its size."""


class RankedPage:
    """Collects cards while scans are predicted: first those of results with warnings, then the least confident.

    Args:
        template: the page's template.
        most: the number of cards that the page shows at most.

    Attributes:
        latest: the rank of the last result and its card, if it was drawn, as plain data for `restore`.
    """

    def __init__(self, template: str, most: int = MOST_RESULTS) -> None:
        self._template = template
        self._most = most
        self._cards: list[tuple[tuple[bool, bool, float], object]] = []
        self._failures: list[tuple[str, str]] = []
        self._written = 0
        self._noted = 0
        self._negatives = 0
        self.latest: dict[str, Any] = {}

    def _add(
        self, notes: Sequence[str], confidence: float, draw: Callable[[], Any] | None, *, is_negative: bool = False
    ) -> None:
        """Count a result, and call `draw` for its card if it is among those that most need a review so far.

        A negative result has nothing to show, so it comes after all others, even if it has notes.
        """
        rank = (not notes, float(confidence))
        is_shown = len(self._cards) < self._most or (is_negative, *rank) < self._cards[-1][0]
        card = asdict(draw()) if draw is not None and is_shown else None
        self.latest = {"rank": rank, "card": card, "is_negative": is_negative}
        self.restore(self.latest)

    def restore(self, entry: Mapping[str, Any]) -> None:
        """Count a result from what `latest` held for it, without reading its scan."""
        is_plain, confidence = entry["rank"]
        is_negative = entry["is_negative"]
        if entry["card"] is not None:
            bisect.insort(self._cards, ((is_negative, is_plain, confidence), entry["card"]), key=lambda each: each[0])
            del self._cards[self._most :]
        self._written += 1
        self._noted += not is_plain
        self._negatives += is_negative

    def add_failure(self, name: str, cause: str) -> None:
        """Count a scan that has no result."""
        self._failures.append((name, cause))

    def write(
        self, path: Path, facts: Mapping[str, str], warnings: Sequence[str], gaps: Sequence[str], *, is_synthetic: bool
    ) -> None:
        """Write the page.

        Args:
            facts: How model and inputs were read, by topic.
            warnings: The warnings that concern no single result.
            gaps: The checks that the model could not make.
        """
        write_private_page(
            path,
            self._template,
            cards=[card for _, card in self._cards],
            written=self._written,
            noted=self._noted,
            negatives=self._negatives,
            failed=len(self._failures),
            failures=self._failures[:MOST_RESULTS],
            facts=facts,
            warnings=warnings,
            gaps=gaps,
            is_synthetic=is_synthetic,
        )
