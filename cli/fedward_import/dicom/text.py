"""Repair text whose character set a file declares wrongly, and recognise text that cannot be repaired."""

from __future__ import annotations

import re

_LOST = re.compile(r"[\x00-\x08\x0e-\x1f\x80-\x9f\ufffd]|\?\?|[^\W\d_]\?[^\W\d_]")
"""Control characters, and what programs write in place of a character."""
_READ_AS_LATIN = re.compile(r"[\xa1-\xff]{3}|^[\xa1-\xff]{2}$|[^\W\d_][\xa1-\xb3\xb6\xb8-\xbf]+[^\W\d_]")
"""Matches text that was wrongly decoded as Latin-1: many accented letters in a row, or symbols inside a word."""


def repaired(text: str) -> str:
    """Undo reading UTF-8 as Latin-1, which gives "LÃ¤sion". Real Latin-1 text is practically never valid UTF-8."""
    for encoding in ("latin-1", "cp1252"):
        try:
            return text.encode(encoding).decode()
        except UnicodeError:
            continue
    return text


def is_garbled(text: str) -> bool:
    """Return whether a text shows that it was decoded with another character set than its own."""
    return bool(_LOST.search(text) or _READ_AS_LATIN.search(text))
