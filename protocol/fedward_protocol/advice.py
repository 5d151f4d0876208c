"""A warning that keeps its statement and its remedy apart, so that nobody has to split its text."""

from __future__ import annotations

from typing import Self


class Advice(str):
    """A warning as the string "statement; remedy", whose two halves are also available as attributes.

    Logs and conditions use the string. The report of a run shows the halves separately.
    """

    statement: str
    remedy: str

    def __new__(cls, statement: str, remedy: str = "") -> Self:
        advice = super().__new__(cls, f"{statement}; {remedy}" if remedy else statement)
        advice.statement = statement
        advice.remedy = remedy
        return advice

    @classmethod
    def of(cls, text: str) -> Advice:
        """Return an advice unchanged, and any other text as a statement without a remedy."""
        return text if isinstance(text, Advice) else cls(text)
