"""Tell the opt-out of an erased patient from one in another numbering. Neither fits a case.

P0007 has the form of P0006 and P0008, so it would fit if that patient were there. MRN7730412 beside these never could,
although it may well mean one of them.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from fedward_protocol.datasets.identifiers import caseless
from fedward_protocol.datasets.name_index import Named, plain_path
from fedward_protocol.datasets.opt_out_matching import DATE, Doubt, Matches, name_parts, places_of, without_ending
from fedward_protocol.datasets.opt_outs import ABOUT_CONSENT, SHORT_NUMBER, Line, UnreadableOptOutsError

_ABSENT = "absent"
"""The remark by which a hospital confirms that a line means nobody in the dataset."""
_PIECE = re.compile(r"\d+|[^\W\d_]+")
_RANDOM_CODE = re.compile(r"\d[^\W\d_]+\d+[^\W\d_]")
"""Matches the letters among the digits of a hash, whose places differ from one patient to the next."""
_UID = re.compile(r"\d+(?:\.\d+){4,}|2\.25\.\d{20,}")
_NO_PATIENTS_NUMBER = re.compile(
    _UID.pattern + r"|[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|(?<!\d)(?:19|20)\d\d[01]\d[0-3]\d(?!\d)",
    re.IGNORECASE,
)
"""Matches a UID, a UUID or a date in a name. Their digits may be as many as those of a hospital's numbers."""
_HEADING = re.compile(r"patient|pseudonym|(?<![a-z])id(?![a-z])", re.IGNORECASE)
_YEAR = re.compile(r"\b20\d\d\b")
_MIN_NAMES_OF_WORD = 3
"""A word belongs to a form if all of its names have it, and they are at least this many."""


def check_numbering(matches: Matches, cases: Iterable[Named], unsettled: Iterable[Line]) -> None:
    """Refuse the opt-outs that fit nobody, and do not even have the form of a name in the dataset.

    Args:
        matches: The verdicts on all lines.
        cases: The names that a line could have used.
        unsettled: The lines that do not name a deleted member of the job's cohort either.

    Raises:
        UnreadableOptOutsError: there is such a line.
    """
    unmatched = {each.line for each in matches.verdicts if each.doubt is Doubt.NOBODY}.intersection(unsettled)
    if not unmatched:
        return
    by_file: dict[str, list[Line]] = defaultdict(list)
    for verdict in matches.verdicts:
        by_file[verdict.line.file].append(verdict.line)
    titles = {first for first, *rest in by_file.values() if rest and _may_be_title(first)}
    cases = list(cases)
    forms = list(map(_Forms, _names_by_kind(cases)))
    numbers = _Forms(_numbers_of({case.patients[0] for case in cases}))

    def has_known_form(line: Line) -> bool:
        # A bare number fits the patient who has it in their name.
        bare = [word for word in DATE.sub("", line.name).split() if word.isdecimal()]
        if len(bare) == 1 and numbers.include(bare[0]):
            return True
        return any(kind.include(name) for kind in forms for name in _names_in(line))

    doubtful = [line for line in unmatched - titles if _ABSENT not in map(caseless, line.others)]
    if foreign := [line for line in doubtful if not has_known_form(line)]:
        raise UnreadableOptOutsError(
            f"{places_of(foreign)}: no name in the dataset has this form, so the patient may be there under another",
            f'write the name as the dataset has it, end the line with ", {_ABSENT}" if the patient is not there, or '
            "start it with # if it names nobody",
        )


def _may_be_title(line: Line) -> bool:
    """Return whether a list's first line says what the list is. Other words may be a person's name."""
    # A line below a header has a role.
    if line.role is not None or re.search(r"\d", _YEAR.sub("", DATE.sub("", line.text))):
        return False
    return bool(ABOUT_CONSENT.search(line.name) or _HEADING.search(line.name))


@dataclass(slots=True)
class _Form:
    """The names that have words and numbers in the same order, such as P0006 and Q-12.

    Attributes:
        words: The words that occur at each position.
        lengths: The numbers of digits in a name, with and without leading zeros.
    """

    names: int = 0
    words: dict[int, set[str]] = field(default_factory=lambda: defaultdict(set))
    lengths: set[int] = field(default_factory=set)

    def add(self, pieces: Sequence[str]) -> None:
        self.names += 1
        self.lengths |= _lengths(pieces)
        for position, piece in enumerate(pieces):
            if not piece.isdecimal():
                self.words[position].add(piece)

    def includes(self, pieces: Sequence[str]) -> bool:
        fixed = {at: words for at, words in self.words.items() if len(words) == 1 and self.names >= _MIN_NAMES_OF_WORD}
        if fixed:
            return all(pieces[at] in words for at, words in fixed.items())
        # The erased patient may have been the only one with so many digits, such as 9 or 100.
        begins_with_one = any(piece.startswith("1") for piece in pieces)
        longest = max(self.lengths) + begins_with_one
        return any(min(self.lengths) - 1 <= length <= longest for length in _lengths(pieces))


class _Forms:
    """The forms of one kind of names, such as those of patients or of files."""

    def __init__(self, names: Collection[str]) -> None:
        self._outlines = set(map(_outline, names))
        codes = list(filter(_RANDOM_CODE.search, names))
        self._outlines_of_codes = set(map(_outline, codes))
        self._are_codes = _are_codes(names)
        self._prefix = _common_prefix(codes if self._are_codes else names)
        self._has_uids = any(map(_UID.search, names))
        self._by_order: dict[tuple[bool, ...], _Form] = defaultdict(_Form)
        for pieces in set(map(_pieces, names)) - {()}:
            self._by_order[_order(pieces)].add(pieces)

    def include(self, name: str) -> bool:
        if self._has_uids and _UID.search(name):  # each scanner has its own lengths
            return True
        has_prefix = bool(self._prefix) and caseless(name).startswith(self._prefix)
        # Among many hashes, some have their letters and digits where a hospital's number has.
        if self._are_codes and self._prefix and not has_prefix:
            return False
        pieces = _pieces(name)
        form = self._by_order.get(_order(pieces))
        if form is not None and form.includes(pieces):
            return True
        # A code may have letters where the others have digits, as FGA60K has beside FG5962.
        return _outline(name) in (self._outlines if has_prefix else self._outlines_of_codes)


def _names_by_kind(cases: Iterable[Named]) -> Iterator[set[str]]:
    """Yield each kind of names by which a line can fit a case, exactly or nearly."""
    patients: set[str] = set()
    names: set[str] = set()
    files: set[str] = set()
    in_folder: dict[str, set[str]] = defaultdict(set)
    for case in cases:
        patients.update(case.patients)
        names.update(map(without_ending, case.names))
        for path in case.files:
            *parents, file = path.split("/")
            files.add(without_ending(file))
            for folder in parents:
                in_folder[folder].add(case.patients[0])
    # A folder such as images names nobody.
    folders = {folder for folder, own in in_folder.items() if len(own) == 1 or re.search(r"\d", folder)}
    for kind in (patients, names - patients, files, folders):
        yield kind
        yield {part for name in kind for part in _parts_of(name)}


def _parts_of(name: str) -> Iterator[str]:
    """Yield the parts of a name by which a hospital may list its patient."""
    wholes = _NO_PATIENTS_NUMBER.findall(name)
    for part in name_parts(name):
        # A number at the start is the patient's, even if it looks like a date.
        if not any(part in whole for whole in wholes) or (part in wholes and name.startswith(part)):
            yield part


def _numbers_of(patients: Collection[str]) -> set[str]:
    """Return the number in each patient's name."""
    if _are_codes(patients):
        return set()
    return {max(re.findall(r"\d+", _NO_PATIENTS_NUMBER.sub("", each)), key=len, default="") for each in patients}


def _common_prefix(names: Iterable[str]) -> str:
    """Return the text before a name's first digit with which all names begin; "" if there is none."""
    prefixes = {re.split(r"\d", caseless(name))[0] for name in names if name}
    shortest = min(prefixes, key=len, default="")
    return shortest if all(prefix.startswith(shortest) for prefix in prefixes) else ""


def _are_codes(names: Collection[str]) -> bool:
    return 2 * sum(bool(_RANDOM_CODE.search(name)) for name in names) > len(names)


def _names_in(line: Line) -> list[str]:
    """Return the parts of a line that may be a name."""
    name = without_ending(plain_path(DATE.sub("", line.name)).rpartition("/")[2]).strip()
    # Any remark has the form of a name without digits, and any count that of a number.
    remarks = [word for cell in line.others for word in DATE.sub("", cell).split() if re.search(r"\d", word)]
    words = [word for word in (*name_parts(name), *remarks) if not SHORT_NUMBER.fullmatch(word)]
    return [line.text, line.name, name, *words]


def _pieces(name: str) -> tuple[str, ...]:
    return tuple(_PIECE.findall(caseless(name)))


def _order(pieces: Sequence[str]) -> tuple[bool, ...]:
    return tuple(piece.isdecimal() for piece in pieces)


def _lengths(pieces: Sequence[str]) -> set[int]:
    numbers = [piece for piece in pieces if piece.isdecimal()]
    return {sum(map(len, numbers)), sum(len(number.lstrip("0")) for number in numbers)}


def _outline(name: str) -> str:
    return re.sub(r"[^\W_]", "x", name)
