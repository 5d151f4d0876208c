"""Compare the identifiers of patients, which exports and spreadsheets spell in several ways."""

from __future__ import annotations

import re
import unicodedata
from functools import lru_cache


def caseless(identifier: str) -> str:
    """Return an identifier without letter case, full-width forms and surplus spaces. Equal results are one patient."""
    return " ".join(unicodedata.normalize("NFKC", identifier).casefold().split())


@lru_cache(maxsize=256)
def loose(identifier: str) -> str:
    """Return an identifier also without accents, separators and leading zeros: "ZQ-007" gives "zq 7".

    Equal results are probably one patient. P1-11 and P11-1 stay different.
    """
    letters = unicodedata.normalize("NFKD", caseless(identifier))
    bare = "".join(letter for letter in letters if not unicodedata.combining(letter))
    parts = re.findall(r"\d+|[^\W\d_]+", bare)
    return " ".join(part.lstrip("0") or "0" for part in parts) or caseless(identifier)
