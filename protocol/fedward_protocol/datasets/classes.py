"""The spelling by which the targets and classes of different datasets are matched."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Mapping, Sequence
from decimal import Decimal
from functools import lru_cache

MOST_TARGETS = 32
MOST_CLASSES = 64
LONGEST_NAME = 64
"""The longest name of a target or a class, in characters."""

ABSENT = "0"
PRESENT = "1"
"""The class of a case that has a finding, if a table's cell lists several findings. Other cases have the class "0"."""

Wanted = Mapping[str, Sequence[str]]
"""The classes of each target of a job. Without classes, a target has those that the dataset has."""

_NUMBER = re.compile(r"(-?)0*(\d+)(?:[.,](\d*?)0*)?")
_EXPONENT = re.compile(r"-?\d(\.\d+)?e[-+]\d\d", re.IGNORECASE)
_TRUTH_VALUES = {
    **dict.fromkeys(("wahr", "vrai", "verdadero", "verdadeiro", "vero", "waar", "prawda"), "true"),
    **dict.fromkeys(("falsch", "faux", "falso", "onwaar", "fałsz"), "false"),
}
"""The words for true and false that spreadsheets save in other languages."""
_SEPARATOR = re.compile(r"[_\s]+|(?<=[^\W_])-(?=[^\W_])")
"""Matches the separators between words. Any other hyphen is a sign, as in HER2- and -1."""


def written_class(text: str) -> str:
    """Return a class as it is shown: without surplus spaces, and a number without the zeros that a spreadsheet adds."""
    text = " ".join(unicodedata.normalize("NFC", text).split())
    if _EXPONENT.fullmatch(text):
        text = format(Decimal(text), "f")
    if number := _NUMBER.fullmatch(text):
        sign, whole, decimals = number.groups()
        return f"{sign}{whole}.{decimals}" if decimals else f"{sign}{whole}"
    return _TRUTH_VALUES.get(text.lower(), text)


@lru_cache(maxsize=4096)
def class_name(text: str) -> str:
    """Return the name of a class or a target as it is compared: "High_Grade" is "high grade", and "1.0" is "1"."""
    plain = unicodedata.normalize("NFKC", text).replace("\N{MINUS SIGN}", "-").replace("\N{EN DASH}", "-")
    return _SEPARATOR.sub(" ", written_class(plain).casefold()).strip() or plain
