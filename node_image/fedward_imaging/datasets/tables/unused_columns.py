"""Warn about a table of labels that may be misread.

An unused column may name the patients or the split, and blank cells or -1 may mean something else than assumed. A
column that selects among a patient's scans may leave some without a row.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from fedward_imaging.datasets.case_table import Suspicion
from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.description import Description
from fedward_imaging.datasets.parsing.table import Table
from fedward_imaging.datasets.parsing.words import folder_words
from fedward_imaging.datasets.refusals import setting
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.selected_scans import RowSelection, declaration
from fedward_protocol.datasets.classes import Wanted, class_name
from fedward_protocol.datasets.identifiers import caseless
from fedward_protocol.datasets.name_index import has_role
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.text import listed

_MIN_GROUPS = 5
_MAX_GROUP_SIZE = 30
"""The largest mean number of cases per value in a column of patients. Larger groups are categories, like scanners."""
_CODE = re.compile(r"[^\W\d_]+[\W_]?\d{2,}[\w.-]*")
_MANY_BLANKS = 0.1
_TICKS = frozenset(("1", "x", "y", "yes", "ja", "true", "+", "pos", "positive", "present"))
"""The cells that mark a finding in a column whose other cells are left blank."""


def suspected_column(table: Table, unused: Sequence[int], cases: Sequence[Case]) -> tuple[Suspicion, ...]:
    """Return the column that seems most to give the patients that the cases lack.

    Args:
        table: the table of labels.
        unused: the positions of the columns that are not read.
        cases: the cases that have a row in the table, with the patients and splits that they had before.
    """
    rows = {row.line: row for row in table.rows}
    cells = {column: [caseless(rows[case.lines[0]].cells[column]) for case in cases] for column in unused}
    likeness = {column: _patient_likeness(table.columns[column], cells[column], cases) for column in unused}
    if any(case.patient for case in cases) or not any(likeness.values()):
        return ()
    best = max(likeness, key=likeness.__getitem__)
    named = zip(cases, cells[best], strict=True)
    suspicion = Suspicion(
        {case.image_files[0]: cell for case, cell in named if case.images and columns.class_in(cell)},
        "a column that seems to contain patient IDs",
        "If it identifies patients, add to dataset.json:",
        setting("patientColumn", table.columns[best]),
        column=table.columns[best],
    )
    return (suspicion,)


def unclear_cell_notices(
    tables: Sequence[Table], wanted: Wanted, cases: Sequence[Case], description: Description
) -> tuple[SiteFinding, ...]:
    """Warn about -1 and blank cells in a target's column, unless dataset.json declares what they mean.

    By default -1 is a class of its own, and a blank is unknown. Often they mean "uncertain" and "not found" instead.
    The target counts as misread if -1 is a third value, or if the blanks are its only negatives.
    """
    uncertain: dict[str, list[str]] = {}
    blank: dict[str, list[str]] = {}
    without_negatives: dict[str, list[str]] = {}
    for target, classes in wanted.items():
        by_value = _cases_by_cell(tables, target, cases)
        values = {value for value in by_value if columns.class_in(value)}
        declared = columns.meanings(target, description)
        blanks = by_value.get("", [])
        has_many_blanks = len(blanks) >= max(1, _MANY_BLANKS * sum(map(len, by_value.values())))
        # Of only -1 and 1, the first is "no".
        is_third = "-1" in values and (len(values) > 2 or has_many_blanks) and _are_numbers(values)
        if is_third and "-1" not in declared and (not classes or "-1" in classes):
            uncertain[target] = by_value["-1"]
        are_flags = values <= {"-1", "0", "1"} or len(values) == 1
        if are_flags and has_many_blanks and "" not in declared:
            meant = {class_name(declared.get(value, "" if value == "-1" else value)) for value in values} - {""}
            are_all_positive = bool(meant) and meant <= _TICKS
            (without_negatives if are_all_positive else blank)[target] = blanks

    remedy = "Give the class that such a cell stands for in dataset.json, or null if it is unknown, as in:"
    meanings: dict[str, str | None] = {"": "0"} if blank or without_negatives else {}
    line = setting("cellValues", meanings | ({"-1": None} if uncertain else {}))
    kinds = (
        (uncertain, "-1 often means uncertain, and would be a class of its own in"),
        (without_negatives, "blank cells often mean that nothing was found, and there is no other negative in"),
        (blank, "blank cells often mean that nothing was found, and count as unknown in"),
    )
    notices = []
    for found, statement in kinds:
        message = f"{statement} {listed(found)}"
        for notice in finding_about(_all_of(found), Code.CELLS_UNCLEAR, message, remedy, line):
            notices.append(notice if found is blank else replace(notice, misread_targets=tuple(found)))
    return tuple(notices)


def _cases_by_cell(tables: Sequence[Table], target: str, cases: Sequence[Case]) -> dict[str, list[str]]:
    """Return the names of the cases by the text of their cell in a target's column."""
    by_value = defaultdict(list)
    for table in tables:
        column = columns.target_column(table, target)
        rows = {row.line: row for row in table.rows}
        for case in cases:
            if case.table == table.path:
                by_value[class_name(rows[case.lines[0]].cells[column])].append(case.name)
    return dict(by_value)


def selection_notices(table: Table, selection: RowSelection, cases: Mapping[int, Case]) -> tuple[SiteFinding, ...]:
    """Warn about scans that no row selects, rows that select no scan, and columns that may be meant to select.

    `cases` has the scans that the table names by their positions, with their classes.
    """

    def names_of(scans: Iterable[int]) -> list[str]:
        return sorted({cases[scan].name for scan in scans})

    aspects = " and ".join(dict.fromkeys(selection.columns.values()))
    ignoring = declaration([table.columns[column] for column in selection.columns], selects=False)
    unselected = selection.unselected.union(*selection.other_scans.values())
    notices = finding_about(
        names_of(scan for scan in unselected if not cases[scan].classes),
        Code.CLASS_UNKNOWN,
        f"scans are left out, because a column selects among a patient's scans by {aspects}, and no row selects them",
        "If their classes are known, add rows for them. If a row describes all scans of its patient, add to "
        "dataset.json:",
        ignoring,
    )
    idle = [each for each in selection.named if not selection.scans[each.row.line]]
    notices += finding_about(
        names_of(scan for each in idle for scan in each.scans),
        Code.CELLS_UNCLEAR,
        f"rows of these patients are not used, because no scan's path shows their {aspects}",
        f"Correct the paths or the cells in line {listed(str(each.row.line) for each in idle)}, unless those scans "
        "are missing. If a row describes all scans of its patient, add to dataset.json:",
        ignoring,
    )
    for column, lines in selection.doubts.items():
        notices += finding_about(
            names_of(scan for line in lines for scan in selection.scans[line]),
            Code.CELLS_UNCLEAR,
            "a row labels all scans of its patient, although a column seems to select among them; its cell is blank, "
            "or the scans' paths do not clearly show its value",
            'Fill in the cell, with "both" for two sides, and put its value into the paths, as in P01_left.png. If '
            'the paths have it already, set the column to true under "selectingColumns". '
            "If these rows do describe all scans, add to dataset.json:",
            declaration([table.columns[column]], selects=column in selection.columns),
        )
    return notices


def _all_of(cases: Mapping[str, Sequence[str]]) -> list[str]:
    return sorted({name for names in cases.values() for name in names})


def _are_numbers(values: set[str]) -> bool:
    return all(value.isdecimal() for value in values - {"-1"})


def _patient_likeness(name: str, cells: Sequence[str], cases: Sequence[Case]) -> int:
    """Score how much a column looks like patient identifiers, from 0 (not at all) to 3.

    The signs are its name, and many values that look like codes. That its rows share a class is no sign, because
    the rows of a subtype do that too.
    """
    groups = defaultdict(list)
    for cell, case in zip(cells, cases, strict=True):
        if columns.class_in(cell):
            groups[cell].append(case)
    # Rows that repeat, or that label several views, join nothing new.
    joins_rows = any(len({case.lines[0] for case in group}) > 1 for group in groups.values())
    if len(groups) < 2 or not joins_rows or not name:
        return 0
    is_named = has_role(name, columns.PERHAPS_PATIENT)
    if not is_named and not (len(groups) >= _MIN_GROUPS and _MAX_GROUP_SIZE * len(groups) >= len(cases) > 0):
        return 0
    is_sparse = 2 * sum(map(len, groups.values())) < len(cases)
    are_many = 4 * len(groups) >= len(cases) or len(groups) > 8 * _MIN_GROUPS
    are_codes = folder_words(name)[-1:] == ("id",) or all(map(_CODE.fullmatch, groups))
    is_suspect = is_named or (are_many and are_codes and not is_sparse)
    return 2 * is_named + are_codes if is_suspect else 0
