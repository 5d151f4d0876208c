"""Match a user's pattern of patients with RE2, whose time is linear in a name's length.

A researcher's pattern runs at the hospital, and Python's own engine can take years for one name. The patterns keep
Python's meaning, in which `\\w` also matches a letter such as ü.
"""

from __future__ import annotations

import re
import warnings
from functools import lru_cache
from typing import Any

_PIECE = re.compile(r"\\.|\[\^?\]?|\{,\d*\}|.", re.DOTALL)
_UNICODE_CLASSES = {
    r"\d": r"\p{Nd}",
    r"\D": r"\P{Nd}",
    r"\s": r"\s\p{Z}",
    r"\S": r"\pL\pM\pN\pP\pS",
    r"\w": r"\pL\pN_",
    r"\W": r"\pC\pM\pS\pZ\p{Pd}\p{Ps}\p{Pe}\p{Pi}\p{Pf}\p{Po}",
}
"""The members of each class. In RE2, these classes know only ASCII."""
_SURROGATE = re.compile("[\ud800-\udfff]")
_UNSUPPORTED = "write it without lookahead, lookbehind, backreferences, or repeats above 1000"


class PatientPatternError(ValueError):
    """A pattern cannot be used. The message is the rest of a sentence that begins with the pattern's field."""


def check_pattern(pattern: str) -> None:
    """Raise a `PatientPatternError` unless `pattern` is a regular expression for both Python and RE2."""
    _compiled(pattern, is_for_ascii=True)


@lru_cache(maxsize=1 << 18)  # opening a dataset asks several times for each case
def find_patient(pattern: str, name: str) -> str | None:
    """Return the first group of `pattern` that takes part in a match within `name`, or else the whole match.

    Raises:
        PatientPatternError: as `check_pattern`, or the pattern's word boundary cannot be found in this name.
    """
    expression = _compiled(pattern, is_for_ascii=name.isascii())
    # A file's name may have bytes that are no UTF-8.
    match = expression.search(_SURROGATE.sub("\N{REPLACEMENT CHARACTER}", name))
    if match is None:
        return None
    spans = [match.span(group) for group in (*range(1, expression.groups + 1), 0)]
    start, end = next(span for span in spans if span[0] >= 0)
    return name[start:end] or None


@lru_cache(maxsize=16)
def _compiled(pattern: str, *, is_for_ascii: bool) -> Any:
    import re2  # most datasets have no pattern

    try:
        with warnings.catch_warnings(action="ignore"):  # about a bracket within brackets
            re.compile(pattern)
    except (re.error, OverflowError, RecursionError) as error:
        raise PatientPatternError(f"is not a valid regular expression: {error}") from None
    options = re2.Options()
    options.log_errors = False
    try:
        return re2.compile(_in_re2_syntax(pattern, is_for_ascii=is_for_ascii), options)
    except (re2.error, UnicodeError):
        raise PatientPatternError(f"uses a feature that RE2 lacks; {_UNSUPPORTED}") from None


def _in_re2_syntax(pattern: str, *, is_for_ascii: bool) -> str:
    """Rewrite what RE2 would read differently. Unicode's classes are large, so a name in ASCII does without them."""
    parts = []
    is_in_brackets = False
    for piece in _PIECE.findall(pattern):
        part = piece
        if piece in _UNICODE_CLASSES and not is_for_ascii:
            part = _UNICODE_CLASSES[piece] if is_in_brackets else f"[{_UNICODE_CLASSES[piece]}]"
        elif is_in_brackets:
            # To RE2, [:alpha:] within brackets would be a class.
            part = f"\\{piece}" if piece.startswith("[") else piece
            is_in_brackets = piece == r"\]" or not piece.endswith("]")
        elif piece.startswith("["):
            is_in_brackets = True
        else:
            part = _outside_brackets(piece, is_for_ascii=is_for_ascii)
        parts.append(part)
    return "".join(parts)


def _outside_brackets(part: str, *, is_for_ascii: bool) -> str:
    if part in (r"\b", r"\B") and not is_for_ascii:
        raise PatientPatternError(f"has {part}, which RE2 cannot find beside letters such as ü; write the separator")
    if part.startswith("{,"):
        return "{0" + part[1:]
    return r"\z" if part == r"\Z" else part
