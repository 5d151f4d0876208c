"""Find the cases that seem to be one patient's, although the dataset does not declare that.

A drawn split keeps them together, so a wrong guess only makes it coarser. They remain different patients for opt-outs,
counts and ε.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from statistics import median

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.checking.near_duplicates.search import groups_of
from fedward_imaging.datasets.refusals import setting
from fedward_imaging.datasets.splits.patient_folders import are_named_patients, is_class_of
from fedward_imaging.datasets.splits.patients import group_cases, has_declared_patient, original_name
from fedward_imaging.datasets.splits.visits import is_category, pattern_of_visits, suspected_visits
from fedward_protocol.datasets.identifiers import caseless, loose, unseparated
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.plan import Data
from fedward_protocol.splits import Split

_ORIGIN_COLUMN = re.compile(r"site|cent(er|re)|hospital|clinic|institution|scanner|vendor|manufacturer|device|source")
_DECLARE = 'Declare the patients in dataset.json, or set "oneCasePerPatient" there if all are different people.'
_MAX_CLASSES = 20
_MIN_CLASS_SIZE = 6


@dataclass(frozen=True, slots=True)
class Suspects:
    """The cases that one sign takes for the same patient's.

    Attributes:
        groups: The positions of each suspected patient's cases.
        sign, remedy, setting: As in `Suspicion`.
        are_likely: They are drawn together. Otherwise the groups are so few and large that they may well be centres.
    """

    groups: Sequence[set[int]]
    sign: str
    remedy: str
    setting: str = ""
    are_likely: bool = True


def find_suspects(table: CaseTable, data: Data, *, may_use_classes: bool) -> list[Suspects]:
    """Return the suspected patients, by the names of cases and folders, by unused columns and by similar IDs.

    A private job must not use the classes, because one patient's class would then decide whether others train.
    """
    patients = group_cases(table.cases, data.patient_pattern)
    found = [_of_spellings(patients)] if data.patient_pattern or any(case.patient for case in table.cases) else []
    if not table.has_distinct_patients:
        categories = _categories(table, may_use_classes=may_use_classes)
        guesses = [*_of_suspicions(table, data, may_use_classes=may_use_classes), *_of_names(table, data)]
        guesses = [each for each in guesses if not _follow(each.groups, categories)]
        if not (table.has_masks or may_use_classes):
            guesses = [replace(each, are_likely=False) if _may_be_classes(table, each) else each for each in guesses]
        found += guesses

    suspects = []
    joined: list[set[int]] = []
    for each in found:
        groups = [group for group in each.groups if len({patients[position] for position in group}) > 1]
        # Names and folders often show the same patients, and one sign is enough.
        if not {frozenset(group) for group in groups} <= set(map(frozenset, joined)):
            suspects.append(replace(each, groups=groups))
            joined += groups if each.are_likely else []
    return suspects


def suspect_notices(table: CaseTable, suspects: Sequence[Suspects], splits: Sequence[Split]) -> list[SiteFinding]:
    """Return a note about the suspects who share a split, or a warning if `splits` divides some of them."""
    notices: list[SiteFinding] = []
    for each in suspects:
        used = [[position for position in group if splits[position].is_used] for group in each.groups]
        groups = [group for group in used if len(group) > 1]
        divided = [group for group in groups if len({splits[position] for position in group}) > 1]
        if divided:
            outcome = "but are in different splits, which would make the scores too high"
        else:
            outcome = "so they share a split, but count as different patients"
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


def _of_spellings(patients: Sequence[str]) -> Suspects:
    """Find patients such as 007 and 7, or P-1 and P1, which a spreadsheet or a typist may have made of one."""
    alike = [*_grouped(enumerate(map(loose, patients))), *_grouped(enumerate(map(unseparated, patients)))]
    groups = groups_of((min(group), position) for group in alike for position in group)
    remedy = 'For one person, use the same ID for their cases under "patients" in dataset.json.'
    return Suspects(groups, "IDs that differ only in leading zeros, separators or accents", remedy)


def _of_suspicions(table: CaseTable, data: Data, *, may_use_classes: bool) -> Iterator[Suspects]:
    for suspicion in table.suspicions:
        if suspicion.rests_on_classes and not may_use_classes:
            continue
        names = {}
        for position, case in enumerate(table.cases):
            is_named_by_job = not case.patient and has_declared_patient(case, table, data)
            if case.images and not is_named_by_job:
                names[position] = suspicion.patients.get(case.image_files[0], "")
        groups = _grouped((position, name) for position, name in names.items() if not is_category(name))
        yield Suspects(groups, suspicion.sign, suspicion.remedy, suspicion.setting)


def _of_names(table: CaseTable, data: Data) -> Iterator[Suspects]:
    of_classes = _counting_classes(table.cases)
    positions = defaultdict(set)
    for position, case in enumerate(table.cases):
        if case.images and case.name not in of_classes and not has_declared_patient(case, table, data):
            positions[original_name(case.name)].add(position)
    likely, doubtful = suspected_visits(sorted(positions))
    for named, are_likely in ((likely, True), (doubtful, False)):
        groups = [{position for name in group for position in positions[name]} for group in named]
        suspects = Suspects(groups, "their names", _DECLARE, are_likely=are_likely)
        names = [table.cases[position].name for group in groups for position in group]
        if fitting := pattern_of_visits([case.name for case in table.cases], names):
            expression, meaning = fitting
            remedy = f'Set "oneCasePerPatient" in dataset.json if all differ. If the patient is {meaning}, add:'
            suspects = replace(suspects, remedy=remedy, setting=setting("patientPattern", expression))
        yield suspects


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


def _may_be_classes(table: CaseTable, suspects: Suspects) -> bool:
    """Return whether groups are so few and large that they may be classes, which a private job must not look up."""
    if not 0 < len(suspects.groups) <= _MAX_CLASSES or median(map(len, suspects.groups)) < _MIN_CLASS_SIZE:
        return False
    return not are_named_patients([table.cases[position].name for group in suspects.groups for position in group])


def _follow(groups: Sequence[set[int]], categories: set[frozenset[int]]) -> bool:
    """Return whether most groups are whole categories. A single one may be the only patient with a rare class."""
    several = [frozenset(group) for group in groups if len(group) > 1]
    whole = sum(group in categories for group in several)
    return whole > 1 and 2 * whole > len(several)
