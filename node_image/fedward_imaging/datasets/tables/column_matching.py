"""Compare one column of a table with the paths and headers of the scans that its rows name.

A column can be compared in several ways, such as by side or by a number in the path. `selecting_columns` chooses.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import cache, cached_property, lru_cache, partial
from itertools import chain

from fedward_imaging.datasets.names import stem_of
from fedward_imaging.datasets.parsing.table import Row
from fedward_imaging.datasets.parsing.words import Words
from fedward_imaging.datasets.tables import columns, scan_facts
from fedward_imaging.datasets.tables.scan_facts import BOTH, LEFT, NOTHING, RIGHT, ScanFacts, tokens_of
from fedward_protocol.datasets.classes import class_name, written_class

Values = frozenset[str]

_MAX_RANGE_LENGTH = 10_000
_MAX_NUMBERS_IN_PATH = 6
_NUMBERS = re.compile(r"[^\W\d_]*[ _-]?\d+([-,;|+& ]+\d+)*")
_RANGE_SIGN = re.compile(r"(?<=\d) *([\u2010-\u2015\u2212]|to|bis|\.\.) *(?=\d)", re.IGNORECASE)
"""Matches the dashes and words that stand for a hyphen between two numbers."""


class Aspect(StrEnum):
    """What a column says about the scans that a row describes."""

    SIDE = "side"
    VIEW = "view"
    DATE = "date"
    VISIT = "visit"
    IMAGE = "image"
    SERIES = "series"
    SLICE = "slice"
    NAME = "name"


_NUMBERED = "(id|uid|instanceuid|no|nr|num|number|nummer|index|idx|name|code|label)"
_ORGAN = "(eye|breast|knee|hip|ear|kidney|auge|brust|knie|oeil|ojo|olho|occhio)"
_HEADINGS = {
    Aspect.SIDE: re.compile(
        rf"(image|scan|body|{_ORGAN})?(side|laterality|seite|lateralität|lado|côté){_NUMBERED}?|{_ORGAN}"
        rf"|(left(or)?right|right(or)?left|linksrechts){_ORGAN}?|lr|rl|odos|osod"
    ),
    Aspect.VIEW: re.compile(r"(image)?view(position|name)?|projection|projektion|ansicht"),
    Aspect.DATE: re.compile(
        r"(study|exam|examination|scan|image|imaging|acquisition|series|visit|ct|mri?|xray|mammogram)?date(time)?"
        r"|dateof(study|exam|examination|scan|visit)|(untersuchungs|aufnahme)?datum"
    ),
    Aspect.VISIT: re.compile(
        rf"(visit|visite|besuch|termin|timepoint|zeitpunkt|tp|session|ses){_NUMBERED}?|(study|exam){_NUMBERED}"
        r"|(visit)?(week|month)|(redcap)?eventname|viscode"
    ),
    Aspect.IMAGE: re.compile(
        rf"(image|img|im|picture|photo|bild|scan|file|datei|instance|sop|tile|patch)(file)?(path|{_NUMBERED})?|path"
    ),
    Aspect.SERIES: re.compile(rf"(series|serie)(description|{_NUMBERED})?"),
    Aspect.SLICE: re.compile(rf"(slice|schicht|frame){_NUMBERED}?"),
}


@lru_cache(maxsize=4096)
def aspect_of(heading: str) -> Aspect:
    """Return the aspect that a column is plainly named after, or `Aspect.NAME` for any other heading."""
    plain = "".join(tokens_of(heading))
    return next((aspect for aspect, pattern in _HEADINGS.items() if pattern.fullmatch(plain)), Aspect.NAME)


class Group:
    """The rows of one patient or study, and the scans of that patient or study.

    Args:
        key: the cell that names the patient or study.
        facts: the facts of each scan, by its position.
        targets: the positions of the columns of classes.
    """

    def __init__(self, key: str, facts: Mapping[int, ScanFacts], targets: Collection[int]) -> None:
        self.facts = facts
        self.targets = targets
        self.scans = frozenset(facts)
        self.rows: list[Row] = []
        self._keys = [tokens for part in re.split(r"[/\\]", key) if (tokens := tokens_of(part))]

    @cached_property
    def rows_with_class(self) -> list[Row]:
        return [row for row in self.rows if any(columns.class_in(row.cells[column]) for column in self.targets)]

    @cached_property
    def has_several_classes(self) -> bool:
        return len({tuple(class_name(row.cells[column]) for column in self.targets) for row in self.rows}) > 1

    @cached_property
    def names(self) -> dict[int, list[Words]]:
        """The words of each scan's folders, file and description. The key is left out, so R01 shows no side."""
        return self._without_keys(tokens_of)

    @cached_property
    def numbers(self) -> dict[int, list[tuple[str, str]]]:
        """The numbers in each scan's names, each after the word that precedes it, as in ("visit", "2")."""
        found: dict[int, list[tuple[str, str]]] = {}
        for scan, names in self._without_keys(lambda name: tokens_of(scan_facts.without_dates(name))).items():
            pairs = [pair for tokens in names for pair in zip(("", *tokens), tokens, strict=False)]
            found[scan] = [("" if word.isdecimal() else word, token) for word, token in pairs if token.isdecimal()]
        return found

    def words_of_cell(self, cell: str) -> Words:
        """Return a cell's words without the key, which a file's name may repeat."""
        names = [tokens_of(part) for part in re.split(r"[/\\]", stem_of(cell))]
        for key in self._keys:
            names = [_without(tokens, key) for tokens in names]
        return tuple(token for tokens in names for token in tokens)

    def scans_with(self, words: Words) -> set[int]:
        """Return the scans that have these successive words in one of their names."""
        return {scan for scan, names in self.names.items() if any(_without(name, words) != name for name in names)}

    def is_named_after(self, cell: str) -> bool:
        """Return whether the key already says what a cell does, as P01_L says "left"."""
        # The first word is the patient's, even in R01.
        words = tuple(token for key in self._keys for token in key)[1:]
        if sides := scan_facts.sides_in_cell(cell):
            return sides == scan_facts.side_in_names([words], with_letters=True)
        return not numbers_in(cell) and _without(words, tokens_of(cell)) != words

    def _without_keys(self, split: Callable[[str], Words]) -> dict[int, list[Words]]:
        names = {scan: list(map(split, (*each.names, each.description))) for scan, each in self.facts.items()}
        for key in self._keys:
            for depth in range(max(map(len, names.values()))):
                deep = [own for own in names.values() if depth < len(own)]
                shorter = [_without(own[depth], key) for own in deep]
                # Beside 1/2.png, the file's name in 1/1.png is no repetition of the patient 1.
                is_everywhere = all(own[depth] != tokens for own, tokens in zip(deep, shorter, strict=True))
                if is_everywhere or not "".join(key).isdecimal():
                    for own, tokens in zip(deep, shorter, strict=True):
                        own[depth] = tokens
        return names


@dataclass(slots=True)
class Match:
    """The result of comparing a column with the scans in one way.

    Attributes:
        picked: for each row's line, the scans that fit its cell. Rows are absent if the cell is blank, or if no scan of
            their group shows the aspect.
        blind: the groups in which no scan shows the aspect.
        varied: the groups whose scans differ in the aspect.
        judged: the number of groups that are not blind, and have a filled cell.
        hits: the number of groups in which a row fits a scan.
        narrowed: the number of groups in which a row fits some scans, but not all.
        shown: the values that the scans show.
        is_unlabelled: the cells fit a number that the paths do not name, like the 2 in P01/2.png.
    """

    column: int
    aspect: Aspect
    picked: dict[int, frozenset[int]] = field(default_factory=dict)
    blind: list[Group] = field(default_factory=list)
    varied: list[Group] = field(default_factory=list)
    judged: int = 0
    hits: int = 0
    narrowed: int = 0
    shown: set[str] = field(default_factory=set)
    is_unlabelled: bool = False

    @property
    def fits_half(self) -> bool:
        return 2 * self.hits >= self.judged

    @property
    def fitting_rows(self) -> int:
        return sum(map(bool, self.picked.values()))


@dataclass(frozen=True)
class Column:
    """A column of a table, in the rows that name a patient or a study.

    Attributes:
        cells: the cell of each row by its line, without the blank ones and the `unrestricted` ones.
        unrestricted: the lines of the rows whose cell says "all".
        is_declared: whether dataset.json says that the column selects; None if it does not mention the column.
    """

    position: int
    heading: str
    cells: Mapping[int, str]
    groups: Sequence[Group]
    unrestricted: Collection[int] = ()
    is_declared: bool | None = None

    @property
    def aspect(self) -> Aspect:
        return aspect_of(self.heading)

    @property
    def is_meant(self) -> bool:
        """Whether the heading or dataset.json says that the column is about the scans."""
        return self.aspect is not Aspect.NAME or bool(self.is_declared)

    @cached_property
    def tells_rows_apart(self) -> bool:
        """Whether the rows of any patient differ in this column."""
        return any(len(self.cells_of(group)) > 1 for group in self.groups)

    def cells_of(self, group: Group) -> set[str]:
        return {class_name(self.cells[row.line]) for row in group.rows if row.line in self.cells}

    def is_unsettled(self, aspect: Aspect, group: Group) -> bool:
        """Return whether a scan could get a wrong class if the column is ignored in a group's rows."""
        cells = self.cells_of(group)
        if not (cells and group.rows_with_class):
            return False
        if len(cells) > 1:
            return group.has_several_classes
        (cell,) = cells
        if aspect is Aspect.SIDE and scan_facts.sides_in_cell(cell) == BOTH:
            return False
        if group.is_named_after(cell):
            return False
        if aspect in (Aspect.DATE, Aspect.VISIT):
            # The scans of one study share their day. A scan without a header may be a study of its own.
            return len({facts.study or scan for scan, facts in group.facts.items()}) > 1
        return len(group.scans) > 1

    def by_side(self) -> Match:
        """Compare the sides in the cells with those of the scans. A bilateral row fits every scan."""
        sides = sides_of_scans(self.groups)
        in_cell = cache(scan_facts.sides_in_cell)
        match = self._compare(Aspect.SIDE, lambda _, cell: in_cell(cell), lambda _, scan: sides[scan])
        for group in self.groups:
            bilateral = [row.line for row in group.rows if in_cell(self.cells.get(row.line, "")) == BOTH]
            match.picked |= dict.fromkeys(bilateral, group.scans)
        return match

    def by_view(self) -> Match:
        """Compare the views in the cells with the one in each scan's header, or else in its innermost name."""

        def of_scan(group: Group, scan: int) -> Values:
            view = group.facts[scan].view
            if view:
                return scan_facts.views_among(tokens_of(view)) or frozenset({view})
            return next(filter(None, map(scan_facts.views_among, reversed(group.names[scan]))), NOTHING)

        return self._compare(Aspect.VIEW, lambda _, cell: scan_facts.views_among(tokens_of(cell)), of_scan)

    def by_date(self, *, is_day_first: bool) -> Match:
        """Compare the dates in the cells with the one in each scan's header, or else with those in its path."""
        dates = partial(scan_facts.dates_in, is_day_first=is_day_first)

        def of_scan(group: Group, scan: int) -> Values:
            facts = group.facts[scan]
            return dates(facts.date) or dates(" ".join(facts.names))

        return self._compare(Aspect.DATE, lambda _, cell: dates(cell), of_scan)

    def by_identifier(self, aspect: Aspect) -> Match:
        """Compare the cells with the scans' UIDs."""
        return self._compare(
            aspect,
            lambda _, cell: frozenset({stem_of(cell).removesuffix(".dcm")}),
            lambda group, scan: frozenset(group.facts[scan].identifiers),
        )

    def by_words(self, aspect: Aspect) -> Match:
        """Look for each cell's words in the scans' names, where follow_up_2 does not also count as follow_up."""

        def of_cell(group: Group, cell: str) -> Values:
            return frozenset({_joined(group.words_of_cell(cell.removesuffix(".dcm")))})

        pairs = ((group, self.cells.get(row.line)) for group in self.groups for row in group.rows)
        known = {value for group, cell in pairs if cell for value in of_cell(group, cell)}
        longest = max(map(len, known), default=0)

        def of_scan(group: Group, scan: int) -> Values:
            *path, description = group.names[scan]
            texts = [sum(path, ()), description, tokens_of(group.facts[scan].view)]
            found = frozenset(value for tokens in texts for value in _longest_among(tokens, known, longest))
            # A name that has none of the cells' words still shows that the scan is another one.
            return found or (frozenset({"/"}) if any(path[-1:]) or description or len(path) > 2 else NOTHING)

        return self._compare(aspect, of_cell, of_scan)

    def by_labelled_number(self, aspect: Aspect) -> Match:
        """Compare the cells with the number that follows the column's name in a path, as in visit2 or v2."""
        heading = "".join(tokens_of(self.heading))

        @cache
        def is_label(word: str) -> bool:
            if not word or aspect is Aspect.NAME:
                # image_quality and slice_count do not number what image2 and slice2 do.
                return bool(word and re.fullmatch(rf"{re.escape(word)}({_NUMBERED}|coord|position)?", heading))
            return heading.startswith(word) or aspect_of(word) is aspect

        def of_scan(group: Group, scan: int) -> Values:
            if aspect is Aspect.SERIES and group.facts[scan].series_number:
                return frozenset({written_class(group.facts[scan].series_number)})
            return frozenset(number for word, number in group.numbers[scan] if is_label(word))

        return self._compare(aspect, _numbers_meant, of_scan)

    def by_each_number(self, aspect: Aspect) -> Iterator[Match]:
        """Compare the cells with the last number of the paths, with the one before it, and so on.

        A number is passed over if the path calls it something else, as slice2 does for a column of visits.
        """

        def of_scan(place: int, group: Group, scan: int) -> Values:
            numbers = group.numbers[scan][::-1][place : place + 1]
            return frozenset(number for word, number in numbers if aspect_of(word) in (aspect, Aspect.NAME))

        most = max(len(numbers) for group in self.groups for numbers in group.numbers.values())
        for place in range(min(most, _MAX_NUMBERS_IN_PATH)):
            yield replace(self._compare(aspect, _numbers_meant, partial(of_scan, place)), is_unlabelled=True)

    def _compare(
        self, aspect: Aspect, of_cell: Callable[[Group, str], Values], of_scan: Callable[[Group, int], Values]
    ) -> Match:
        match = Match(self.position, aspect)
        for group in self.groups:
            shown = {scan: of_scan(group, scan) for scan in group.scans}
            by_value = defaultdict(set)
            for scan, values in shown.items():
                for value in values:
                    by_value[value].add(scan)
            if not by_value:
                match.blind.append(group)
                continue
            match.shown.update(by_value)
            if len(set(shown.values())) > 1:
                match.varied.append(group)
            picked = {}
            for line in (row.line for row in group.rows if row.line in self.cells):
                values = of_cell(group, self.cells[line])
                picked[line] = frozenset(scan for value in values for scan in by_value.get(value, ()))
            match.picked |= picked
            match.judged += bool(picked)
            match.hits += any(picked.values())
            match.narrowed += any(0 < len(scans) < len(group.scans) for scans in picked.values())
        return match


def sides_of_scans(groups: Sequence[Group]) -> dict[int, Values]:
    """Return each scan's side: that of its header, or else of its description or path."""
    in_header = {scan: scan_facts.sides_in_cell(each.side) for group in groups for scan, each in group.facts.items()}
    names = {scan: own for group in groups for scan, own in group.names.items()}
    by_word = {scan: in_header[scan] or scan_facts.side_in_names(names[scan], with_letters=False) for scan in names}
    by_letter = {scan: in_header[scan] or scan_facts.letter_in_names(names[scan]) for scan in names}
    by_either = {scan: by_word[scan] or by_letter[scan] for scan in names}
    # In left/P01_OD.png and left/P01_OS.png, the folder says something else than the scan's side.
    if _has_pair(groups, by_letter) and not _has_pair(groups, by_word):
        return {scan: by_letter[scan] or by_word[scan] for scan in names}
    if _has_pair(groups, by_either):
        return by_either
    # The letters of a few scans may be the initials of patients.
    if 2 * sum(map(bool, by_either.values())) <= len(names):
        return by_word
    if NOTHING.union(*by_either.values()) == BOTH:
        return by_either
    # If all scans have one side, only a plain letter counts, because L1 and L2 may also be lesions.
    return {scan: by_either[scan] if any(map(_ends_in_side, names[scan])) else by_word[scan] for scan in names}


def _has_pair(groups: Sequence[Group], sides: Mapping[int, Values]) -> bool:
    """Return whether any patient has a scan of each side."""
    return any({LEFT, RIGHT} <= {sides[scan] for scan in group.scans} for group in groups)


def _ends_in_side(name: Words) -> bool:
    return bool(name) and name[-1] in ("l", "r", "od", "os")


def _numbers_meant(group: Group, cell: str) -> Values:
    known = chain((number for numbers in group.numbers.values() for _, number in numbers), _series_numbers(group))
    return numbers_in(cell, known)


def _series_numbers(group: Group) -> Iterator[str]:
    return (written_class(group.facts[scan].series_number or "") for scan in group.numbers)


def numbers_in(cell: str, known: Iterable[str] = ()) -> Values:
    """Return the numbers of a cell such as 3, V3, 3;5 or the range 3-7, and none for any other text."""
    text = written_class(cell) if re.fullmatch(r"\d+[.,]0+", cell) else _RANGE_SIGN.sub("-", cell)
    if not _NUMBERS.fullmatch(text):
        return NOTHING
    numbers: set[int] = set()
    for first, last in re.findall(r"(\d{1,18})(?: ?- ?(\d{1,18}))?", text):
        span = range(int(first), int(last or first) + 1)
        numbers.update(span[:_MAX_RANGE_LENGTH])
        if span[_MAX_RANGE_LENGTH:]:
            # Of the rest of a long range, only the numbers that scans have can matter.
            known = list(filter(str.isdecimal, known))
            numbers.update(filter(span.__contains__, map(int, known)))
    return frozenset(map(str, numbers))


def _without(tokens: Words, key: Words) -> Words:
    for start in range(len(tokens)):
        if tokens[start : start + len(key)] == key:
            return tokens[:start] + tokens[start + len(key) :]
    return tokens


def _joined(tokens: Words) -> str:
    """Join words so that follow-up equals followup, while 1_12 differs from 11_2."""
    return "".join(f"{token}." if token.isdecimal() else token for token in tokens)


def _longest_among(tokens: Words, known: Collection[str], longest: int) -> Iterator[str]:
    """Yield the `known` texts that successive `tokens` spell, except those within a longer one."""
    covered = 0
    for start in range(len(tokens)):
        found = None
        for end in range(start + 1, len(tokens) + 1):
            text = _joined(tokens[start:end])
            if len(text) > longest:
                break
            if text in known and end > covered:
                found = text
                covered = end
        if found:
            yield found
