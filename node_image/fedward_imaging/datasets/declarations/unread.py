"""Find the unread files that may exclude a case which would be used. Each of them stops the site."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.declarations.file_names import Kind, Suspect, suspect_of
from fedward_imaging.datasets.description import DESCRIPTION, own_keys
from fedward_imaging.datasets.parsing.documents import documents_among, folders_towards, lies_near
from fedward_imaging.datasets.parsing.words import relative_path
from fedward_imaging.datasets.refusals import ExplainedError
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.splits.lists.contents import (
    UnreadableError,
    numbers_in,
    read_document,
    read_plain_text,
    words_in,
)
from fedward_imaging.datasets.splits.lists.listings import table_of
from fedward_imaging.datasets.splits.lists.matching import CaseFinder, name_columns
from fedward_protocol.datasets.opt_out_files import FILE as OPT_OUTS
from fedward_protocol.datasets.opt_outs import SHORT_NUMBER
from fedward_protocol.findings import Code, SiteFinding
from fedward_protocol.parsing.json_text import JsonError, parse_json
from fedward_protocol.reasons import Reason
from fedward_protocol.text import listed

_SET_ASIDE = re.compile(r"""set.?aside["']?\s*[:=]\s*(\[[^\]]*|(?:\s*-.*)+|.*)""", re.IGNORECASE)
_DATE = re.compile(r"20[0-3]\d(0[1-9]|1[0-2])(0[1-9]|[12]\d|3[01])")
_TOP = "at the top of the site's folder"
_REMEDIES = {
    Kind.EXCLUSIONS: f'list its cases under "setAside" in {DESCRIPTION}, or patients who have withdrawn in {OPT_OUTS}',
    Kind.DESCRIPTION: f"put its fields into the one {DESCRIPTION} {_TOP}",
}


@dataclass(frozen=True, slots=True)
class Unread:
    """A declaration that is not followed.

    Attributes:
        path: The file's path in the dataset, which must stay at the site.
        cases: The names of the cases that would be used although the file may exclude them.
    """

    path: str
    kind: Kind
    cases: frozenset[str] = frozenset()

    def error(self, reason: Reason = Reason.MALFORMED) -> ExplainedError:
        """Return the refusal. Only its text for the site names the file."""
        advice = f"{_REMEDIES[self.kind]}. Then, or if the file does not apply, move it out of the dataset"
        return ExplainedError(
            reason,
            f"a file that looks like {self.kind} is not read",
            f"{self.path} is not read, although it looks like {self.kind}",
            f"run `fedward data check` at the site for its name, and {_REMEDIES[self.kind]}",
            advice,
        )


def find_unread(table: CaseTable, cases: Sequence[Case], excluded: Collection[str]) -> Iterator[Unread]:
    """Yield the files, at any depth, that are not read although they may exclude a used case.

    Args:
        table: The dataset's table.
        cases: The cases with their final patients.
        excluded: The names of the cases that no job reads.
    """
    finder = CaseFinder(table.root, cases, table.snapshot.files)
    way = folders_towards(table.root, (path for case in cases for path in case.image_files))
    for suspect in _suspects(table.snapshot):
        if suspect.path == table.description.path:
            continue
        try:
            names = _excluded_names(suspect)
            found = {at for name in names for at in finder.find(name) | finder.find(name, is_patient=True)}
            is_unclear = not found and _are_foreign(names, finder)
        except UnreadableError:
            found = set()
            is_unclear = True
        used = frozenset(cases[at].name for at in found).difference(excluded)
        is_list = suspect.is_certain and suspect.kind is Kind.EXCLUSIONS
        if used or (is_unclear and is_list and lies_near(suspect.path, way)):
            yield Unread(relative_path(table.root, suspect.path), suspect.kind, used)


def has_suspects(snapshot: Snapshot) -> bool:
    """Return whether any file but the followed dataset.json is named like a declaration."""
    return any(each.path != snapshot.description.path for each in _suspects(snapshot))


def misnamed_description(snapshot: Snapshot) -> Unread | None:
    """Return a file such as export/dataset.json.txt, if the dataset has no dataset.json."""
    if any(path.name == DESCRIPTION for path in snapshot.files):
        return None
    found = next((each for each in _suspects(snapshot) if each.kind is Kind.DESCRIPTION and each.is_certain), None)
    return Unread(relative_path(snapshot.root, found.path), found.kind) if found else None


def unread_description_notices(snapshot: Snapshot) -> tuple[SiteFinding, ...]:
    """Warn about further descriptions that give Fedward's own fields other values than dataset.json does."""
    followed = snapshot.description
    names = []
    for suspect in _suspects(snapshot):
        with suppress(UnreadableError):
            if suspect.kind is Kind.DESCRIPTION and suspect.path != followed.folder / DESCRIPTION:
                keys = own_keys() | {"patients", "undrawn", "targets"} if suspect.is_certain else own_keys()
                if keys & _further_keys(read_plain_text(suspect.path), followed.document):
                    names.append(relative_path(snapshot.root, suspect.path))
    message = f"a file that looks like a description has fields that {DESCRIPTION} lacks, and is not read"
    remedy = f"If it applies, {_REMEDIES[Kind.DESCRIPTION]}. Then move it out of the dataset:"
    return (SiteFinding.of(Code.FIELDS_NOT_APPLIED, len(names), message, remedy, hint=listed(names)),) if names else ()


def _suspects(snapshot: Snapshot) -> Iterator[Suspect]:
    return filter(None, map(suspect_of, documents_among(snapshot.root, snapshot.files)))


def _excluded_names(suspect: Suspect) -> set[str]:
    """Return every text in a file that may name an excluded case. A short number counts only among the names."""
    if suspect.kind is Kind.DESCRIPTION:
        lists = ",".join(_SET_ASIDE.findall(read_plain_text(suspect.path)))
        return {name.strip("\"'[]{}- \t\r") for name in re.split(r"[,\n]", lists)}
    document = read_document(suspect.path)
    names = words_in(document.text) | (numbers_in(document.text) if document.is_foreign else set())
    for block in document.blocks:
        table = table_of(suspect.path, block)
        names |= {cell for column in name_columns(table) for cell in table.cells(column)}
        cells = {cell for row in (block.keys, *block.rows) for cell in row}
        words = {word.strip("\"'()[].") for cell in cells for word in re.split(r"[\s,;:=]+", cell)}
        names |= {text for text in cells | words if not SHORT_NUMBER.fullmatch(re.sub(r"^\W+|\W+$", "", text))}
    return names


def _are_foreign(names: Collection[str], finder: CaseFinder) -> bool:
    """Return whether a list has long numbers unlike any name of a case, such as the hospital's own for its patients."""
    numbers = [name for name in names if re.fullmatch(r"[A-Za-z]{0,3}[-_]?\d{6,}", name)]
    forms = {re.sub(r"\d", "0", case.name) for case in finder.cases if not case.name.isdecimal()}
    if any(re.sub(r"\d", "0", name) in forms for name in names):  # it lists removed cases, perhaps with dates
        numbers = [name for name in numbers if not _DATE.fullmatch(name)]
    own = {name for case in finder.cases for name in (case.name, case.patient or "")}
    return bool(numbers) and not any(re.search(r"\d{5}", name) for name in own)


def _further_keys(text: str, followed: Mapping[str, Any]) -> set[str]:
    """Return the keys to which `text` gives other values than the dataset.json that is `followed`.

    If the text is no JSON object, every word before a colon or an equals sign counts as such a key.
    """
    with suppress(JsonError):
        if isinstance(document := parse_json(text, allows_repeats=True), dict):
            return {key for key, value in document.items() if value != followed.get(key)}
    return set(re.findall(r"""\b(\w+)["']?\s*[:=]""", text))
