"""Compare the identifiers of patients, which exports and spreadsheets spell in several ways."""

from __future__ import annotations

import re
import unicodedata
from contextlib import suppress
from functools import lru_cache

_LONG_NUMBER = 6
"""The fewest digits of a number whose separators are ignored.

A shorter one is often a centre and a running number, which only the separator tells apart.
"""
_OTHER_ENCODINGS = (
    *("cp1250", "cp1251", "cp1253", "cp1254", "cp1255", "cp1256", "cp1257", "cp874", "cp932", "gbk", "cp949", "cp950"),
    *("cp437", "cp850", "cp852", "cp866", "mac_roman", "mac_latin2", "iso8859_2", "iso8859_15", "koi8_r", "utf-8"),
)
"""The encodings of Windows in other regions, and those of DOS, macOS and Unix."""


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


def misreadings(identifier: str) -> set[str]:
    """Return the spellings that are the same name if one of two files was wrongly read as Windows-1252.

    Nothing in a file shows that its "Dvoøák" is a "Dvořák" in Windows-1250. Try these only for a name that fits nobody.
    """
    if identifier.isascii():
        return set()
    identifier = unicodedata.normalize("NFC", identifier)
    spellings = set()
    for other in _OTHER_ENCODINGS:
        for written, read in (("cp1252", other), (other, "cp1252")):
            with suppress(UnicodeError):  # that encoding lacks a character
                spellings.add(identifier.encode(written).decode(read))
    # Without its only letter, Ö12 would fit anybody with that number.
    return {spelling for spelling in spellings - {identifier} if any(map(str.isalpha, spelling))}
