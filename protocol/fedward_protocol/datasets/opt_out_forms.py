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
from fedward_protocol.datasets.opt_outs import SHORT_NUMBER, Line, UnreadableOptOutsError

_ABSENT = "absent"
"""The remark by which a hospital confirms that a line means nobody in the dataset."""
_PIECE = re.compile(r"\d+|[^\W\d_]+")
_RANDOM_CODE = re.compile(r"\d[^\W\d_]+\d+[^\W\d_]")
"""Matches the letters among the digits of a hash, whose places differ from one patient to the next."""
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
    forms = list(map(_Forms, _names_by_kind(cases)))
    doubtful = [line for line in unmatched - titles if _ABSENT not in map(caseless, line.others)]
    foreign = [line for line in doubtful if not any(kind.include(name) for kind in forms for name in _names_in(line))]
    if foreign:
        raise UnreadableOptOutsError(
            f"{places_of(foreign)}: no name in the dataset has this form, so the patient may be there under another",
            f'write the name as the dataset has it, or end the line with ", {_ABSENT}" if the patient is not there',
        )


def _may_be_title(line: Line) -> bool:
    # A line below a header has a role.
    return line.role is None and not re.search(r"\d", DATE.sub("", line.text))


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
        self._outlines_of_codes = {_outline(name) for name in names if _RANDOM_CODE.search(name)}
        prefixes = {re.split(r"\d", caseless(name))[0] for name in names if name}
        shortest = min(prefixes, key=len, default="")
        self._prefix = shortest if all(prefix.startswith(shortest) for prefix in prefixes) else ""
        self._by_order: dict[tuple[bool, ...], _Form] = defaultdict(_Form)
        for pieces in set(map(_pieces, names)) - {()}:
            self._by_order[_order(pieces)].add(pieces)

    def include(self, name: str) -> bool:
        pieces = _pieces(name)
        form = self._by_order.get(_order(pieces))
        if form is not None and form.includes(pieces):
            return True
        # A code may have letters where the others have digits, as FGA60K has beside FG5962.
        has_prefix = bool(self._prefix) and caseless(name).startswith(self._prefix)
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
        yield {part for name in kind for part in name_parts(name)}
    # A bare number fits the patient who has it in their name.
    yield {max(re.findall(r"\d+", patient), key=len, default="") for patient in patients}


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
