"""Compare the identifiers of patients, which exports and spreadsheets spell in several ways."""

from __future__ import annotations

import re
import unicodedata
from functools import lru_cache

_LONG_NUMBER = 6
"""The fewest digits of a number whose separators are ignored.

A shorter one is often a centre and a running number, which only the separator tells apart.
"""


def caseless(identifier: str) -> str:
    """Return an identifier without letter case, full-width forms and surplus spaces. Equal results are one patient."""
    return " ".join(unicodedata.normalize("NFKC", identifier).casefold().split())


@lru_cache(maxsize=256)
def loose(identifier: str) -> str:
    """Normalise an identifier's letter case, accents, separators and leading zeros: "ZQ-007" gives "zq 7".

    Two identifiers with equal results are probably one patient. P1-11 and P11-1 stay different.
    """
    letters = unicodedata.normalize("NFKD", caseless(identifier))
    bare = "".join(letter for letter in letters if not unicodedata.combining(letter))
    parts = re.findall(r"\d+|[^\W\d_]+", bare)
    return " ".join(part.lstrip("0") or "0" for part in parts) or caseless(identifier)


def unseparated(identifier: str) -> str:
    """Normalise an identifier's spelling, and join the digits of a long number: "123-45-678" gives "12345678".

    Two identifiers with equal results may be one patient, which deserves a warning.
    """
    joined = re.sub(r"(?<=\d)[\W_]+(?=\d)", "", identifier)
    return loose(joined if re.search(rf"[1-9]\d{{{_LONG_NUMBER - 1}}}", joined) else identifier)


def without_special_letters(identifier: str) -> str:
    """Return what is left of a name in a wrong encoding: "Dvořák" and its misreading "Dvoøák" both give "dvo k".

    Return "" for a name without such letters, or with nothing else.
    """
    if identifier.isascii():
        return ""
    plain = re.sub(r"[^\0-\x7f]+", " ", unicodedata.normalize("NFC", identifier))
    return loose(plain) if any(map(str.isalpha, plain)) else ""
