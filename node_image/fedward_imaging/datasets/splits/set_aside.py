"""The cases that a person has set aside in dataset.json, for example because their labels are wrong.

Messages give the entries' positions and not their names, because a name may be that of an opted-out patient.
"""

from __future__ import annotations

import difflib
import re
from collections import defaultdict
from dataclasses import replace

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Exclusion
from fedward_imaging.datasets.names import stem_of
from fedward_imaging.datasets.splits.lists.matching import CaseFinder
from fedward_protocol.datasets.identifiers import caseless
from fedward_protocol.findings import Code, SiteFinding
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.text import listed

_MIN_LETTERS = 3
_SIMILAR = 0.75


def set_aside(table: CaseTable) -> frozenset[str]:
    """Return the names of the cases that their table leaves out, or that "setAside" in dataset.json means."""
    of_table = frozenset(case.name for case in table.cases if case.exclusion is Exclusion.SET_ASIDE)
    return of_table.union(*(names for _, names in _entries(table)))


def has_set_aside(table: CaseTable) -> bool:
    """Return whether dataset.json sets any case aside, even one that has been deleted since."""
    return bool(table.description.set_aside) or any(case.exclusion is Exclusion.SET_ASIDE for case in table.cases)


def with_misspelt_entries(table: CaseTable) -> CaseTable:
    """Record it as the fault of the split if an entry of "setAside" nearly names a case, which would then be used."""
    unknown = _unknown_entries(table)
    if not unknown or table.split_fault:
        return table
    words = defaultdict(set)
    for case in table.cases:
        words[_numbers(case.name)].add(_letters(case.name))
    in_use = set().union(*words.values())
    misspelt = []
    for position, entry in unknown.items():
        name = stem_of(re.split(r"[/\\]", entry)[-1])
        letters = _letters(name)
        # A deleted case is spelt like those that remain.
        is_odd = letters not in in_use and len(letters) >= _MIN_LETTERS
        if is_odd and difflib.get_close_matches(letters, words[_numbers(name)], n=1, cutoff=_SIMILAR):
            misspelt.append(str(position))
    if not misspelt:
        return table
    cause = f'entries of "setAside" in dataset.json only nearly name a case: number {listed(misspelt)}'
    remedy = "spell them as the case or its file, or remove the entry of a deleted case"
    return replace(table, split_fault=RefusedError(Reason.MALFORMED, cause, remedy))


def set_aside_notices(table: CaseTable) -> list[SiteFinding]:
    """Return a warning if entries of "setAside" in dataset.json, the list of cases to leave out, match no case."""
    positions = list(map(str, _unknown_entries(table)))
    if not positions:
        return []
    message = f'entries of "setAside" in dataset.json name no case, and have no effect: number {", ".join(positions)}'
    remedy = "Remove the entry of a deleted case. For any other, give the name of the case, its file or its patient."
    return [SiteFinding.of(Code.SET_ASIDE_UNKNOWN, len(positions), message, remedy)]


def _entries(table: CaseTable) -> list[tuple[str, set[str]]]:
    """Return each entry with the names of its cases."""
    entries = _listed(table)
    if not entries:
        return []
    by_name = defaultdict(set)
    for case in table.cases:
        by_name[case.name].add(case.name)
        by_name[case.checked_name or case.name].add(case.name)
    finder = CaseFinder(table.root, table.cases, ())
    return [(entry, by_name.get(entry) or {table.cases[at].name for at in finder.find(entry)}) for entry in entries]


def _unknown_entries(table: CaseTable) -> dict[int, str]:
    return {position: entry for position, (entry, names) in enumerate(_entries(table), start=1) if not names}


def _numbers(name: str) -> tuple[str, ...]:
    return tuple(number.lstrip("0") for number in re.findall(r"\d+", name))


def _letters(name: str) -> str:
    return re.sub(r"[\W\d_]", "", caseless(name))


def _listed(table: CaseTable) -> tuple[str, ...]:
    return table.description.set_aside
