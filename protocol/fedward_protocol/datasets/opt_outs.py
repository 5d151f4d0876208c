"""Read the patients who have opted out: text files in the dataset's folder, with one name a line."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from fedward_protocol.datasets import name_index
from fedward_protocol.datasets.consent_columns import ENDINGS, find_dissent
from fedward_protocol.datasets.name_index import has_role, without_decimals
from fedward_protocol.datasets.opt_out_files import (
    DOCUMENTS,
    FILE,
    OPT_OUT,
    SIMILAR,
    TEXTS,
    find_lists,
    may_be_opt_out_list,
    shown_name,
)
from fedward_protocol.datasets.pools import pooled_folders, pooled_name
from fedward_protocol.datasets.unopened import why_unopened
from fedward_protocol.parsing.rows import MAX_TABLE_BYTES, read_rows
from fedward_protocol.parsing.text import SAVE_AS_UTF8, EncodingError, NotTextError, decode_text
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.spreadsheets import plain_cell

SHORT_NUMBER = re.compile(r"\d{1,4}")
"""Matches a number of up to four digits, which is more often a count, a slice or a class than a patient."""

_ROLES = (name_index.PATIENT, name_index.CASE, name_index.FILE, name_index.UNSPECIFIC)
"""The kinds of columns that can hold the names in a list of opt-outs, in order of preference."""
_DELIMITERS = "\t;|,"
"""The characters that can separate a line's cells, in order of preference."""
_MAX_LINE_LENGTH = 1 << 17
ABOUT_CONSENT = re.compile(rf"{OPT_OUT.pattern}|{SIMILAR.pattern}|consent|einwillig", re.IGNORECASE)
_YES_OR_NO = re.compile(r"y(es)?|no?|true|false|[01x]|ja|nein|wahr|falsch|", re.IGNORECASE)


class UnreadableOptOutsError(RefusedError):
    """The opt-outs cannot be read. The detail quotes neither a line nor a file's whole name.

    Attributes:
        site_cause: The cause with a table's whole name, which must stay at the site.
    """

    def __init__(self, detail: str, remedy: str = "", site_cause: str = "") -> None:
        super().__init__(Reason.DATASET_UNREADABLE, detail, remedy)
        self.site_cause = site_cause or detail


@dataclass(frozen=True, slots=True)
class Line:
    """One line of a list of opt-outs.

    Attributes:
        file: the list's path, with parts hidden so that it names no patient.
        text: the whole line, which is matched too because a name may contain a comma.
        name: the first cell, or the cell in the column of names if there is a header.
        others: the line's other cells. If the list has a header, cells with only a short number are left out.
        role: the regular expression that the heading of the column of names matches. It tells what the names denote,
            such as patients.
        is_header: the line seems to be a header.
    """

    file: str
    number: int
    text: str
    name: str
    others: tuple[str, ...] = ()
    role: re.Pattern[str] | None = None
    is_header: bool = False

    def in_pool(self, site: str) -> Line:
        """Return this line of a site's list with the name that the patient has in a pool."""
        text, name = pooled_name(site, self.text), pooled_name(site, self.name)
        return replace(self, file=f"{self.file} of {site}", text=text, name=name)


@dataclass(frozen=True, slots=True)
class OptOuts:
    """The lines of a dataset's opt-out lists, and the lists' paths in its folder."""

    lines: tuple[Line, ...] = ()
    files: tuple[Path, ...] = ()


def read_opt_outs(root: Path, known: Iterable[Path] | None = None) -> OptOuts:
    """Read a dataset's opt-outs; there are none without a file. Those of a pool are its sites'.

    Args:
        root: the dataset's folder.
        known: the `files` of an earlier reading. With them, the sub-folders are not searched again.

    Raises:
        UnreadableOptOutsError: a file may be a list, and cannot be read as one; or a table denies consent.
    """
    sites = pooled_folders(root)
    if not sites:
        return _read_lists(root, known)
    earlier = None if known is None else list(known)
    lines: list[Line] = []
    files: list[Path] = []
    for site, folder in sites.items():
        own = None if earlier is None else [path.relative_to(site) for path in earlier if path.is_relative_to(site)]
        found = _read_lists(folder, own)
        lines += [line.in_pool(site) for line in found.lines]
        files += [site / path for path in found.files]
    return OptOuts(tuple(lines), tuple(files))


def names_in_line(written: str) -> list[str]:
    """Return the whole text and the name that would be matched if `written` were a line of the opt-outs."""
    try:
        lines = list(_lines(FILE, written))
    except UnreadableOptOutsError:
        lines = []
    return list(dict.fromkeys([plain_cell(written), *(line.name for line in lines)]))


def _read_lists(root: Path, known: Iterable[Path] | None) -> OptOuts:
    try:
        found = find_lists(root, is_deep=known is None, endings=ENDINGS)
    except OSError as error:
        detail = f"the dataset's folder cannot be searched for {FILE} ({error.strerror})"
        raise UnreadableOptOutsError(detail, "check its permissions") from error
    lists = set(filter(may_be_opt_out_list, found))
    for path in found:
        dissent = None if path in lists else find_dissent(root / path)
        if dissent and dissent.repair:
            remedy = f"{dissent.repair}, because it may hide a refusal"
            raise UnreadableOptOutsError(f"{_shown_table(path)} {dissent.cause}", remedy, f"{path} {dissent.cause}")
        if dissent:
            raise unconsented(path, dissent.cause)
    files = sorted({*lists, *(path for path in known or () if os.path.lexists(root / path))})
    lines = [line for path in files for line in _lines(shown_name(path), _text_of(root, path))]
    return OptOuts(tuple(lines), tuple(files))


def unconsented(table: Path, dissent: str) -> UnreadableOptOutsError:
    """Return the error for a dataset's table in which a column shows that some patients have not consented.

    `dissent` describes what was found.
    """
    remedy = (
        f"list the patients without consent in {FILE} and remove the column, or rename it if it means something else"
    )
    return UnreadableOptOutsError(f"{_shown_table(table)} {dissent}", remedy, f"{table.name} {dissent}")


def _shown_table(table: Path) -> str:
    """Return what a message calls a table. An unusual file name is not shown, because it may be a person's name."""
    if table.stem.lower() in ("labels", "patients", "participants", "metadata", "consent"):
        return table.name
    return f"a table *{table.suffix}"


def _text_of(root: Path, path: Path) -> str:
    shown = shown_name(path)
    remove = "move the file out of the dataset"
    if not OPT_OUT.search(str(path)):
        raise UnreadableOptOutsError(f"{shown} may list opt-outs", f"if so, put its names into {FILE}, and {remove}")
    unread = f"{shown} may hold opt-outs in a form that is not read", f"save them as plain text in {FILE}, and {remove}"
    if path.suffix.lower() in DOCUMENTS:
        raise UnreadableOptOutsError(*unread)
    try:
        if (root / path).stat().st_size > MAX_TABLE_BYTES:
            raise UnreadableOptOutsError(f"{shown} is larger than the limit of {MAX_TABLE_BYTES >> 20} MiB", remove)
        text = decode_text((root / path).read_bytes())
    except OSError as error:
        detail = f"{shown} cannot be read ({error.strerror})"
        raise UnreadableOptOutsError(detail, "give it the permissions of the scans") from None
    except EncodingError as error:
        raise UnreadableOptOutsError(f"{shown} {error}", SAVE_AS_UTF8) from None
    except NotTextError:
        is_named_as_text = path.suffix.lower() in TEXTS
        cause, remedy = (f"{shown} is not a text file", "save it as UTF-8") if is_named_as_text else unread
        raise UnreadableOptOutsError(cause, remedy) from None
    if cause := why_unopened(root / path):
        raise UnreadableOptOutsError(f"{shown} {cause}", "fetch it")
    return text


def _lines(file: str, content: str) -> Iterator[Line]:
    header: list[str] = []
    column, role = 0, None
    rows = []
    for number, written in enumerate(content.splitlines(), 1):
        text = plain_cell(written)
        if text.startswith("#") or not re.search(r"[^\W_]", text) or re.fullmatch("sep=.", text):
            continue
        if len(written) > _MAX_LINE_LENGTH:
            raise UnreadableOptOutsError(f"line {number} of {file} is too long", "write one name in each line")
        cells = _cells(re.split(r"\s#", written)[0])
        if not header and (found := _column_of_names(cells)):
            header, (column, role) = cells, found
        if cells == header:
            yield Line(file, number, text, cells[0], is_header=True)
            continue
        rows.append(cells)
        is_in_table = bool(header) and len(cells) > 1
        name = "".join(cells[column : column + 1]) if is_in_table else next(filter(None, cells), text)
        if name_index.ROUNDED.fullmatch(name) or name_index.ROUNDED.fullmatch(text):
            detail = f"{file} has a name in line {number} that a spreadsheet has rounded to a number such as 1.2E+11"
            raise UnreadableOptOutsError(detail, "format the column as text, and fill it again")
        others = [without_decimals(cell) for cell in cells if cell not in ("", name)]
        if is_in_table:
            others = [cell for cell in others if not SHORT_NUMBER.fullmatch(cell)]
        yield Line(file, number, text, without_decimals(name), tuple(others), role)
    _refuse_table_of_answers(file, header, rows)


def _cells(line: str) -> list[str]:
    unquoted = re.sub(r'"[^"]*"', "", line)
    delimiter = next((each for each in _DELIMITERS if each in unquoted), _DELIMITERS[0])
    _, cells = next(read_rows(line, delimiter, checks_quotes=False), (1, []))
    return [plain_cell(cell) for cell in cells] or [""]


def _column_of_names(cells: Sequence[str]) -> tuple[int, re.Pattern[str]] | None:
    """If `cells` are a header row, return the index of the column of names and the pattern its heading matches."""
    if any(letter.isdecimal() for cell in cells for letter in cell):
        return None
    # A column such as "scans" holds counts, unless it is the only one.
    headings = [(index, cell) for index, cell in enumerate(cells) if len(cells) == 1 or not cell.lower().endswith("s")]
    return next(((index, role) for role in _ROLES for index, cell in headings if has_role(cell, role)), None)


def _refuse_table_of_answers(file: str, header: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    """Raise an error if an opt-out list is really a table with a yes or no for each patient.

    Every patient in a list counts as opted out, so those with a no would be removed too.
    """
    for column, heading in enumerate(header):
        answers = {row[column].casefold() if column < len(row) else "" for row in rows}
        if ABOUT_CONSENT.search(heading) and len(answers) > 1 and all(map(_YES_OR_NO.fullmatch, answers)):
            detail = f"{file} says in column {column + 1} that only some of its patients have opted out"
            raise UnreadableOptOutsError(detail, "list only those")
