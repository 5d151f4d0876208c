"""Benchmarks that print one table; docs/reference/benchmarks.md explains it."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Row:
    """A measured value and its target, if any: an upper limit, or a lower limit if `at_least` is set."""

    measure: str
    value: float
    unit: str = ""
    target: float | None = None
    at_least: bool = False

    @property
    def is_met(self) -> bool:
        if self.target is None:
            return True
        return self.value >= self.target if self.at_least else self.value <= self.target

    def __str__(self) -> str:
        if self.target is None:
            return f"{self.measure:<55} {self.value:>8.3g} {self.unit}".rstrip()
        sign, verdict = ">=" if self.at_least else "<=", "" if self.is_met else "missed"
        return f"{self.measure:<55} {self.value:>8.3g} {sign} {self.target:g} {self.unit:<3} {verdict}"
