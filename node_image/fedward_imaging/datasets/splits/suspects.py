"""Find the cases that seem to be one patient's, although the dataset does not declare that.

A drawn split keeps small groups together, so a wrong guess only makes it coarser. A large group stops the site until
its patients are declared. An opt-out holds back the whole group, but suspects remain different patients for counts and
ε.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from statistics import median

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.checking.near_duplicates.search import groups_of
from fedward_imaging.datasets.description import DESCRIPTION
from fedward_imaging.datasets.refusals import ExplainedError, setting
from fedward_imaging.datasets.splits.patient_folders import HANDFUL, are_named_patients, is_class_of, is_too_large
from fedward_imaging.datasets.splits.patients import group_cases, has_declared_patient, original_name
from fedward_imaging.datasets.splits.visits import is_category, suspected_visits
from fedward_protocol.datasets.identifiers import caseless, loose, unseparated
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.plan import Data
from fedward_protocol.reasons import Reason
from fedward_protocol.splits import Split
from fedward_protocol.text import listed

_ORIGIN_COLUMN = re.compile(r"site|cent(er|re)|hospital|clinic|institution|scanner|vendor|manufacturer|device|source")
_NAMES = "their names"
_DECLARE = 'Declare the patients in dataset.json, or set "oneCasePerPatient" there if all are different people.'
_PATTERNS = {
    "^([^0-9]*[0-9]+)": "a case's name up to the end of its first number",
    "^([^0-9]*[0-9]+[^0-9]+[0-9]+)": "a case's name up to the end of its second number",
    "^([^0-9]*[0-9]+[^0-9]+[0-9]+[^-_. ]*)": "a case's name up to the separator after its second number",
    "^(.+)[-_. ]": "a case's name without its last part",
}
_MAX_CLASSES = 20


@dataclass(frozen=True, slots=True)
class Suspects:
    """The cases that one sign takes for the same patient's.

    Attributes:
        groups: The positions of each suspected patient's cases.
        sign, remedy, setting: As in `Suspicion`.
        are_likely: They are drawn together. Otherwise the groups may as well be centres or classes.
        are_too_large: Only a declaration can settle whether they are patients.
    """

    groups: Sequence[set[int]]
    sign: str
    remedy: str
    setting: str = ""
    are_likely: bool = True
    are_too_large: bool = False


def find_suspects(table: CaseTable, data: Data, *, may_use_classes: bool) -> list[Suspects]:
    """Return the suspected patients, by the names of cases and folders, by unused columns and by similar IDs.

    A private job must not use the classes, because one patient's class would then decide whether others train.
    """
    patients = group_cases(table.cases, data.patient_pattern)
    spellings = _of_spellings(patients) if data.patient_pattern or any(case.patient for case in table.cases) else None
    found = [spellings] if spellings else []
    if not table.has_distinct_patients:
        categories = _categories(table, may_use_classes=may_use_classes)
        guesses = [*_of_suspicions(table, data), _of_names(table, data)]
        found += [each for each in guesses if not _follow(each.groups, categories)]

    suspects = []
    joined: list[set[int]] = []
    for each in found:
        # Names and folders often show the same patients, and one sign is enough.
        groups = [group for group in each.groups if len({patients[position] for position in group}) > 1]
        if set(map(frozenset, groups)) <= set(map(frozenset, joined)):
            continue
        small, large = _by_size(groups, joined, patients)
        if small:
            may_be_classes = each is not spellings and _may_be_classes(table, small)
            are_likely = table.has_masks or may_use_classes or not may_be_classes
            suspects.append(replace(each, groups=small, are_likely=are_likely))
            joined += small if are_likely else []
        if large:
            suspects.append(replace(each, groups=large, are_likely=False, are_too_large=True))
    return [_with_pattern(table, each) if each.sign == _NAMES else each for each in suspects]


def check_suspects(table: CaseTable, suspects: Sequence[Suspects], drawn: Collection[str]) -> None:
    """Refuse to draw the split of the cases named `drawn` while a large group of them may be one patient, or many.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN. The error names cases and declarations only at the site.
    """
    for each in suspects:
        for group in each.groups if each.are_too_large else ():
            names = sorted(table.cases[position].name for position in group if table.cases[position].name in drawn)
            if len(names) < 2:
                continue
            cause = f"many cases may be one patient's, or a centre's or a class's, judging by {each.sign}"
            distinct = f"add {setting('oneCasePerPatient', True)} to {DESCRIPTION} if each case is another person's"
            remedy = f"{distinct}, or else declare their patients"
            lines = [f"{other.setting} if {_some_of(table, other)} are one" for other in suspects if other.setting]
            site_remedy = f"{distinct}, or {', or '.join(lines)}" if lines else f"{remedy} in a labels.csv"
            explanation = f"{cause} ({listed(names, 3)})"
            raise ExplainedError(Reason.DATASET_FORMAT_UNKNOWN, cause, explanation, remedy, site_remedy)


def suspect_notices(table: CaseTable, suspects: Sequence[Suspects], splits: Sequence[Split]) -> list[SiteFinding]:
    """Return a note about the suspects who share a split, or a warning if `splits` divides some of them."""
    notices: list[SiteFinding] = []
    for each in suspects:
        used = [[position for position in group if splits[position].is_used] for group in each.groups]
        groups = [group for group in used if len(group) > 1]
        divided = [group for group in groups if len({splits[position] for position in group}) > 1]
        if divided:
            outcome = "but are in different splits, which would make the scores too high"
        elif each.are_likely:
            outcome = "so they share a split, but count as different patients"
        else:
            continue
        message = f"cases may be from the same patient, judging by {each.sign}, {outcome}"
        names = sorted(table.cases[position].name for group in divided or groups for position in group)
        for notice in finding_about(names, Code.SAME_PATIENT_SUSPECTED, message, each.remedy, each.setting):
            notices.append(notice if divided else notice.changed(severity="note"))
    return notices


def columns_of_draw(table: CaseTable) -> list[str]:
    """Return the headings of the columns that `find_suspects` looks at: suspected patients, centres and scanners."""
    origins = (name for each in table.tables.read for name in each.columns if _ORIGIN_COLUMN.search(caseless(name)))
    return [*(each.column for each in table.suspicions if each.column), *origins]


def _grouped(keys: Iterable[tuple[int, Hashable]]) -> list[set[int]]:
    """Return the positions that have the same key. Those without a key are in no group."""
    groups = defaultdict(set)
    for position, key in keys:
        if key:
            groups[key].add(position)
    return list(groups.values())


def _by_size(
    groups: Sequence[set[int]], joined: Sequence[set[int]], patients: Sequence[str]
) -> tuple[list[set[int]], list[set[int]]]:
    """Return the groups that may be drawn together, and those that are too large with the `joined` ones they touch."""
    site = len(set(patients))

    def too_large(some: Iterable[set[int]]) -> set[str]:
        links = (link for group in some for link in pairwise(patients[position] for position in group))
        return set().union(*(lot for lot in groups_of(links) if is_too_large(len(lot), site)))

    small = [group for group in groups if not too_large([group])]
    chained = too_large([*joined, *small])
    small = [group for group in small if patients[min(group)] not in chained]
    kept = set(map(frozenset, small))
    return small, [group for group in groups if frozenset(group) not in kept]


def _some_of(table: CaseTable, suspects: Suspects) -> str:
    return listed(sorted(table.cases[position].name for position in suspects.groups[0]), 2)


def _with_pattern(table: CaseTable, suspects: Suspects) -> Suspects:
    """Offer the "patientPattern" that gives the suspects' groups. If they are drawn together, it may give no others."""
    wanted = set(map(frozenset, groups_of((min(group), position) for group in suspects.groups for position in group)))
    for pattern, meaning in _PATTERNS.items():
        if not all(re.search(pattern, case.name) for case in table.cases):
            continue
        groups = {
            frozenset(group) for group in _grouped(enumerate(group_cases(table.cases, pattern))) if len(group) > 1
        }
        if groups == wanted or (suspects.are_too_large and groups > wanted):
            remedy = f'Set "oneCasePerPatient" in dataset.json if all differ. If the patient is {meaning}, add:'
            return replace(suspects, remedy=remedy, setting=setting("patientPattern", pattern))
    return suspects


def _of_spellings(patients: Sequence[str]) -> Suspects:
    """Find patients such as 007 and 7, or P-1 and P1, which a spreadsheet or a typist may have made of one."""
    alike = [*_grouped(enumerate(map(loose, patients))), *_grouped(enumerate(map(unseparated, patients)))]
    groups = groups_of((min(group), position) for group in alike for position in group)
    remedy = 'For one person, use the same ID for their cases under "patients" in dataset.json.'
    return Suspects(groups, "IDs that differ only in leading zeros, separators or accents", remedy)


def _of_suspicions(table: CaseTable, data: Data) -> Iterator[Suspects]:
    for suspicion in table.suspicions:
        names = {}
        for position, case in enumerate(table.cases):
            is_named_by_job = not case.patient and has_declared_patient(case, table, data)
            if case.images and not is_named_by_job:
                names[position] = suspicion.patients.get(case.image_files[0], "")
        groups = _grouped((position, name) for position, name in names.items() if not is_category(name))
        yield Suspects(groups, suspicion.sign, suspicion.remedy, suspicion.setting)


def _of_names(table: CaseTable, data: Data) -> Suspects:
    of_classes = _counting_classes(table.cases)
    positions = defaultdict(set)
    for position, case in enumerate(table.cases):
        if case.images and case.name not in of_classes and not has_declared_patient(case, table, data):
            positions[original_name(case.name)].add(position)
    groups = [{at for name in group for at in positions[name]} for group in suspected_visits(sorted(positions))]
    return Suspects(groups, _NAMES, _DECLARE)


def _counting_classes(cases: Sequence[Case]) -> set[str]:
    """Return the names that are just a class and a number, such as benign_7, and so suggest no patient.

    A name such as gg (7) counts too if all cases in its class folder have that prefix.
    """
    stems = {case.name: match[1] for case in cases if (match := re.fullmatch(r"(.+?)[\W_]+\d+\)?", case.name))}
    names = set()
    by_folder = defaultdict(list)
    for case in cases:
        if case.name in stems and not stems[case.name].isdecimal() and is_class_of(case, stems[case.name]):
            names.add(case.name)
        elif case.files and is_class_of(case, case.files[0].parent.name):
            by_folder[case.files[0].parent].append(case.name)
    for members in by_folder.values():
        is_word = not re.search(r"\d", stems.get(members[0], "0"))
        if is_word and len(set(map(stems.get, members))) == 1:
            names.update(members)
    return names


def _categories(folder: CaseTable, *, may_use_classes: bool) -> set[frozenset[int]]:
    """Return the cases of each class, and of each centre or scanner that a column of a table gives."""
    keys: list[tuple[int, Hashable]] = []
    if may_use_classes:
        keys += [(position, each) for position, case in enumerate(folder.cases) for each in case.classes.items()]
    for table in folder.tables.read:
        origins = [column for column, name in enumerate(table.columns) if _ORIGIN_COLUMN.search(caseless(name))]
        cells: Mapping[int, Sequence[str]] = {row.line: row.cells for row in table.rows} if origins else {}
        for position, case in enumerate(folder.cases):
            if case.table == table.path and case.lines and (row := cells.get(case.lines[0])):
                keys += [(position, (table.columns[column], row[column])) for column in origins]
    return set(map(frozenset, _grouped(keys)))


def _may_be_classes(table: CaseTable, groups: Sequence[set[int]]) -> bool:
    """Return whether groups are so few and large that they may be classes, which a private job must not look up."""
    if len(groups) > _MAX_CLASSES or median(map(len, groups)) <= HANDFUL:
        return False
    return not are_named_patients([table.cases[position].name for group in groups for position in group])


def _follow(groups: Sequence[set[int]], categories: set[frozenset[int]]) -> bool:
    """Return whether most groups are whole categories. A single one may be the only patient with a rare class."""
    several = [frozenset(group) for group in groups if len(group) > 1]
    whole = sum(group in categories for group in several)
    return whole > 1 and 2 * whole > len(several)
