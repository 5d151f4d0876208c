"""Spell names with base letters, for places that allow only ASCII."""

from __future__ import annotations

import unicodedata

_WITHOUT_DECOMPOSITION = str.maketrans({"ß": "ss", "æ": "ae", "œ": "oe", "ø": "o", "ł": "l", "đ": "d", "ı": "i"})


def base_letters(text: str) -> str:
    """Remove accents, and spell out lower-case letters such as ß and ø: "zürich" gives "zurich"."""
    letters = unicodedata.normalize("NFKD", text.translate(_WITHOUT_DECOMPOSITION))
    return "".join(letter for letter in letters if not unicodedata.combining(letter))
