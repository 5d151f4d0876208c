"""Read sides, views, dates and numbers alike from a table's cells, and from the paths and headers of scans."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import date, timedelta
from functools import lru_cache

from fedward_imaging.datasets.parsing.words import Words, folder_words

LEFT = frozenset({"left"})
RIGHT = frozenset({"right"})
BOTH = LEFT | RIGHT
NOTHING: frozenset[str] = frozenset()

_SIDE_WORDS = {
    LEFT: re.compile(
        r"left(eye|breast|knee|hip)?|links|linke[mnrs]?|gauche|izquierd[ao]|esquerd[ao]|sinist(er|r[ao])"
        r"|l(cc|mlo|xccl)"
    ),
    RIGHT: re.compile(
        r"right(eye|breast|knee|hip)?|rechts|rechte[mnrs]?|droite?|derech[ao]|direit[ao]|dext(er|ra)|destr[ao]"
        r"|r(cc|mlo|xccl)"
    ),
}
_SIDE_LETTERS = {LEFT: re.compile("l|lt|le|li|os|og|oe|oi|sin"), RIGHT: re.compile("r|rt|re|od|dex")}
_BOTH_WORDS = re.compile(r"both|bilat\w*|beid\w+|bds|amb[ao]s")
_BOTH_LETTERS = re.compile("b|bl|bil|ou|lr|rl")
_VIEW = re.compile(r"[lr]?(cc|mlo|xccl|xccm)|(ml|lm|ap|pa)")
_VIEW_WORDS = {
    "craniocaudal": {"cc"},
    "mediolateraloblique": {"mlo"},
    "anteroposterior": {"ap"},
    "posteroanterior": {"pa"},
    "frontal": {"ap", "pa"},
    **{word: {"lateral"} for word in ("lateral", "lat", "ll", "rl")},
}
_MONTHS = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_MONTH = rf"({'|'.join(_MONTHS)})[a-z]*\.?"
_DATE = re.compile(
    r"(?<!\d)(?:(?P<iso>(?:19|20)\d\d(?:[-_./]\d\d?[-_./]\d\d?|[01]\d[0-3]\d))(?:\d{6})?"
    r"|(?P<local>\d\d?[-_./]\d\d?[-_./](?:19|20)\d\d|\d\d?[./]\d\d?[./]\d\d)"
    rf"|(?P<named>(?:\d\d?\.?[- ]{_MONTH}|{_MONTH} \d\d?,?)[- ](?:19|20)?\d\d))(?!\d)",
    re.IGNORECASE,
)
_MAX_PIECES = 6
"""A word with more runs of letters and digits is a hash, whose letters mean nothing."""


@dataclass(frozen=True, slots=True)
class ScanFacts:
    """What tells a scan apart from the other scans of its patient. Only `names` is known without a DICOM header.

    Attributes:
        names: the scan's folders from the top, and its file's name without the ending.
        side, view, date, study, series_number, description: the values in the header.
        identifiers: the UIDs of the scan's study, series and image.
    """

    names: tuple[str, ...] = ()
    side: str = ""
    view: str = ""
    date: str = ""
    study: str = ""
    series_number: str = ""
    description: str = ""
    identifiers: tuple[str, ...] = ()


@lru_cache(maxsize=4096)
def tokens_of(text: str) -> Words:
    """Split a name into words and numbers without leading zeros: P01_leftCC gives p, 1, left and cc."""
    tokens: list[str] = []
    for word in folder_words(unicodedata.normalize("NFC", text)):
        pieces = re.findall(r"\d+|\D+", word)
        tokens += [piece.lstrip("0") or "0" for piece in pieces] if len(pieces) <= _MAX_PIECES else [word]
    return tuple(tokens)


def sides_in_cell(cell: str) -> frozenset[str]:
    """Return the sides that a cell or a header's value gives, such as "OD", "left breast" or "L+R"."""
    tokens = tokens_of(cell.replace(".", ""))
    if any(map(str.isdecimal, tokens)):
        return NOTHING  # L4 is a vertebra, and R12 an identifier
    if any(map(_BOTH_WORDS.fullmatch, tokens)) or _BOTH_LETTERS.fullmatch("".join(tokens)):
        return BOTH
    is_short = len(tokens) <= 3
    return sides_among(tokens) or (sides_among(tokens, are_letters=True) if is_short else NOTHING)


def sides_among(tokens: Words, *, are_letters: bool = False) -> frozenset[str]:
    """Return the sides that whole words give, or with `are_letters` those that abbreviations such as L and OD give."""
    patterns = _SIDE_LETTERS if are_letters else _SIDE_WORDS
    return NOTHING.union(*(side for side, pattern in patterns.items() if any(map(pattern.fullmatch, tokens))))


def side_in_names(names: Sequence[Words], *, with_letters: bool) -> frozenset[str]:
    """Return the side in the innermost name that gives just one. A whole word outranks an abbreviation."""
    return _innermost(map(sides_among, reversed(names))) or (letter_in_names(names) if with_letters else NOTHING)


def letter_in_names(names: Sequence[Words]) -> frozenset[str]:
    """Return the side in the innermost name that gives just one by an abbreviation, such as L or OD."""
    return _innermost(sides_among(tokens, are_letters=True) for tokens in reversed(names))


def _innermost(sides: Iterator[frozenset[str]]) -> frozenset[str]:
    return next((each for each in sides if len(each) == 1), NOTHING)


def views_among(tokens: Words) -> frozenset[str]:
    """Return the views of a radiograph that the words give, such as "mlo" for RMLO."""
    if whole := _VIEW_WORDS.get("".join(tokens)):
        return frozenset(whole)
    views: set[str] = set()
    for token in tokens:
        match = _VIEW.fullmatch(token)
        views |= {match[1] or match[2]} if match else _VIEW_WORDS.get(token, set())
    return frozenset(views)


def dates_in(text: str, *, is_day_first: bool) -> frozenset[str]:
    """Return the dates in a text as YY-M-D. `is_day_first` decides those that fit both orders, such as 01/02/2024."""
    return frozenset(_dates(text, is_day_first=is_day_first))


def from_serial_date(cell: str) -> str:
    """Return the date that a spreadsheet has saved as a number such as 43862, and any other cell as it is."""
    match = re.fullmatch(r"([2-5]\d{4})([.,]\d+)?", cell)
    return str(date(1899, 12, 30) + timedelta(days=int(match[1]))) if match else cell


def without_dates(text: str) -> str:
    """Return a name without its dates, whose days and months would otherwise pass for running numbers."""
    return _DATE.sub(" ", text)


def _dates(text: str, *, is_day_first: bool) -> Iterator[str]:
    for match in _DATE.finditer(text):
        numbers = [int(number) for number in re.findall(r"\d+", match[0])]
        if iso := match["iso"]:
            year, month, day = (int(iso[:4]), int(iso[4:6]), int(iso[6:])) if iso.isdecimal() else numbers[:3]
        elif named := match["named"]:
            day, year = numbers
            month = next(number for number, name in enumerate(_MONTHS, 1) if name in named.lower())
        else:
            day, month, year = numbers
            # No country writes the month first with full stops.
            may_be_month_first = not is_day_first and "." not in match[0] and day <= len(_MONTHS)
            if may_be_month_first or month > len(_MONTHS):
                day, month = month, day
        if 1 <= month <= len(_MONTHS) and 1 <= day <= 31:
            yield f"{year % 100}-{month}-{day}"
