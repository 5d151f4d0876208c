"""Decide whether the classes of a dataset's scans come from a table or from the names of their folders.

A table that dataset.json names is always used, and so is labels.csv. Any other table is preferred to the folders if it
lists the scans and has a target's column, unless it only repeats the folders' classes. So is a table that shows the
folders to be no classes, but for example its slides. `passed_over` says why a table is not used.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.description import DESCRIPTION, Description
from fedward_imaging.datasets.guessing.class_folders import with_folder_classes
from fedward_imaging.datasets.parsing.path_patterns import CLASS
from fedward_imaging.datasets.parsing.table import Table
from fedward_imaging.datasets.refusals import ExplainedError, at_site, setting
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.class_columns import OTHER_CLASS
from fedward_imaging.datasets.tables.label_table import TABLE
from fedward_imaging.datasets.tables.layout_search import folder_of_tiles, names_scans
from fedward_imaging.datasets.tables.other_tables import check_patient_column, read_beside_classes
from fedward_imaging.datasets.tables.passed_over import with_reasons
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.datasets.tables.rows import Rows
from fedward_imaging.datasets.tables.table_reading import Reading, check_allowed, has_targets, read_classes
from fedward_imaging.datasets.tables.table_search import Candidates, find_tables, one_reading
from fedward_protocol.datasets.classes import ABSENT, LONGEST_NAME, MOST_CLASSES, PRESENT, Wanted, class_name
from fedward_protocol.reasons import Reason, RefusedError

FOLDER_TARGET = "class"
"""The name of the target whose classes are folder names, unless a job names it."""


def find_classes(
    snapshot: Snapshot,
    scans: Sequence[Case],
    targets: Wanted | None,
    extras: Sequence[Case] = (),
    case_tables: Collection[Path] = (),
) -> Rows:
    """Give scans their classes, and read the patients and the split that tables state. A scan may get no class.

    Args:
        snapshot: the dataset's files.
        scans: the scans with the patients that are declared so far, by which a row can name them.
        targets: the classes by target. The default is the targets of dataset.json, or every column that could be one.
        extras: further scans, which are used only if a table of classes names them, and no table lists the cases.
        case_tables: the tables that list the scans.

    Raises:
        RefusedError: the source of the classes is missing, invalid or unclear.
    """
    description = snapshot.description
    wanted = targets or dict.fromkeys(description.targets, ())
    index = RowIndex(snapshot.root, scans if case_tables else [*scans, *extras])
    candidates = find_tables(snapshot, list(wanted))
    reading = _from_tables(candidates, index, scans, wanted, description)
    if reading and targets and (findings := reading.use.listed_in.keys() - wanted.keys()):
        # The plan names each finding instead of their column, so the check must read what the trainer will.
        wanted = {name: (ABSENT, PRESENT) if name in findings else own for name, own in reading.wanted.items()}
        candidates = find_tables(snapshot, list(wanted))
        reading = _from_tables(candidates, index, scans, wanted, description)
    if reading:
        cases = [case for position, case in enumerate(reading.cases) if position < len(scans) or case.lines]
        rows = replace(reading.as_rows(), cases=cases, tables=replace(reading.use, is_chosen=candidates.are_chosen))
    else:
        wanted = wanted or {FOLDER_TARGET: ()}
        check_allowed(wanted, {}, description)
        cases, patients = _in_folders(snapshot.root, scans, wanted, description)
        source = DESCRIPTION if description.lists_cases else "the folders"
        rows = Rows(cases, targets=wanted, classes_source=source, patient_folders=patients)
    rows = read_beside_classes(snapshot, rows, candidates)
    check_patient_column(rows, description)
    return with_reasons(snapshot, rows, candidates, case_tables, is_asked=bool(targets or description.targets))


def _from_tables(
    candidates: Candidates, index: RowIndex, scans: Sequence[Case], wanted: Wanted, description: Description
) -> Reading | None:
    """Read the scans' classes from the `candidates` tables; return None if their paths give the classes instead.

    Raises:
        RefusedError: the table that has to be used is invalid, or it is unclear which of several tables to use.
    """
    has_classes = any(has_targets(table, wanted) for table in candidates.tables)
    has_column = has_classes and bool(wanted)
    if any(case.classes for case in scans) and not (has_column and (description.tables or description.case_tables)):
        return None  # {class} in "scanPath", or in the table of cases, gives them
    if candidates.are_chosen:
        return read_classes(candidates.tables, index, wanted, description)
    if not candidates.tables or description.class_folders:
        return None
    by_folder: Sequence[Case] = ()
    with suppress(RefusedError):
        by_folder, _ = _in_folders(index.root, scans, wanted or {FOLDER_TARGET: ()}, description)
    if not wanted and (by_folder or not has_classes):
        return None  # before the slow step, which matches each row of a table with the scans
    naming = [table for table in candidates.tables if names_scans(table, index, description)]
    # A plan lists the classes that the check has found, which must not bring another table into play.
    unlisted = dict.fromkeys(wanted, ())
    fitting = [table for table in naming if has_targets(table, unlisted)]
    if by_folder and not fitting:
        # These name no scan, so reading them says why, and what to declare.
        fitting = [table for table in candidates.tables if _has_folders_in_other_column(table, wanted, by_folder)][:1]
    if by_folder and not fitting:
        [(target, classes)] = wanted.items()
        wanted = {target: classes or sorted({case.classes[target] for case in by_folder if case.classes})}
    fitting = fitting or [table for table in naming if has_targets(table, wanted)]
    if by_folder:
        return _unless_repeated(fitting, index, wanted, description, by_folder) if fitting else None
    if fitting:
        return read_classes(one_reading(index.root, fitting, list(wanted), description), index, wanted, description)
    # Nothing fits, so the table that comes closest gives the most helpful refusal.
    closest = naming or [table for table in candidates.tables if wanted and has_targets(table, wanted)]
    if closest and wanted and not _has_ambiguous_folders(index.root, scans, wanted, description):
        return read_classes(closest[:1], index, wanted, description)
    return None


def _in_folders(
    root: Path, scans: Sequence[Case], wanted: Wanted, description: Description
) -> tuple[list[Case], list[str | None]]:
    """Give each scan the class that its path shows. Also return for each the folder that may be its patient.

    Raises:
        RefusedError: LABEL_MISSING if the folders are not classes, or DATASET_FORMAT_UNKNOWN if two levels of folders
            may be the classes.
    """
    target, *others = wanted
    patients: list[str | None] = []
    if any(case.classes for case in scans):
        names = [columns.class_in(case.classes.get(CLASS, "")) for case in scans]
        cases = [replace(case, classes={target: name} if name else {}) for case, name in zip(scans, names, strict=True)]
    elif description.lists_cases and not description.class_folders:
        cause = "no class labels were found"
        remedy = f'write {{class}} in "scanPath", or add a {TABLE} with "image" and "{target}"'
        raise RefusedError(Reason.LABEL_MISSING, cause, remedy)
    else:
        cases, patients = with_folder_classes(root, scans, target, wanted[target], description)
    sizes = Counter(class_name(case.classes[target]) for case in cases if case.classes)
    # CASE/ct.nii.gz has a folder for each case.
    are_classes = 0 < len(sizes) <= MOST_CLASSES and (max(sizes.values()) > 1 or bool(wanted[target]))
    if not are_classes or max(map(len, sizes)) > LONGEST_NAME:
        cause = f"the folder has no {TABLE}, and no folder for each class"
        remedy = f'add a {TABLE} with "image" and "{target}"'
        raise RefusedError(Reason.LABEL_MISSING, cause, remedy)
    if others:
        cause = f"folders give one target, and the job has {len(wanted)}"
        remedy = f"add a {TABLE} with a column for each"
        raise RefusedError(Reason.LABEL_MISSING, cause, remedy)
    return cases, patients


def _has_ambiguous_folders(root: Path, scans: Sequence[Case], wanted: Wanted, description: Description) -> bool:
    try:
        _in_folders(root, scans, wanted, description)
    except RefusedError as refused:
        return isinstance(refused, ExplainedError)
    return False


def _has_folders_in_other_column(table: Table, wanted: Wanted, by_folder: Sequence[Case]) -> bool:
    """Return whether a table has the target's column, while most folders are named after the cells of another one."""
    [target] = wanted
    own = [column for column, name in enumerate(table.columns) if class_name(name) == class_name(target)]
    if not own:
        return False
    folders = {class_name(case.classes[target]) for case in by_folder if case.classes}
    classes = [class_name(row.cells[own[0]]) for row in table.rows]
    if not folders.isdisjoint(classes):
        return False
    for column in range(len(table.columns)):
        pairs = set()
        cells = [row.cells[column] for row in table.rows]
        for cell, name in set(zip(cells, classes, strict=True)):
            for folder in folders & {class_name(cell), class_name(folder_of_tiles(cell))}:
                pairs.add((folder, name))
        named = {folder for folder, _ in pairs}
        if 2 * len(named) <= len(folders):
            continue
        # A column with one cell for each class only names the classes differently, as "benign" does beside 0.
        is_renaming = len(pairs) == len(named) == len({name for _, name in pairs})
        if not is_renaming:
            return True
    return False


def _unless_repeated(
    tables: Sequence[Table], index: RowIndex, wanted: Wanted, description: Description, by_folder: Sequence[Case]
) -> Reading | None:
    """Read the classes from the tables, or return None if the tables only repeat the folders' classes."""
    [target] = wanted
    folders = sorted({case.classes[target] for case in by_folder if case.classes})
    try:
        reading = read_classes(one_reading(index.root, tables, [target], description), index, wanted, description)
    except RefusedError as refused:
        cells = {class_name(cell) for table in tables for row in (table.header, *table.rows) for cell in row.cells}
        names_folders = cells.issuperset(map(class_name, folders)) and len(folders) > 1
        if names_folders and not any(_has_folders_in_other_column(table, wanted, by_folder) for table in tables):
            return None
        shown = at_site(refused)
        site_remedy = f"{shown.remedy}, or take the classes from the folders with {setting('classFolders', folders)}"
        raise ExplainedError(refused.reason, refused.cause, shown.cause, refused.remedy, site_remedy) from None
    pairs = {
        (class_name(case.classes[target]), class_name(other.classes.get(target, "")))
        for case, other in zip(reading.cases, by_folder, strict=False)
        if case.classes.get(target, OTHER_CLASS) != OTHER_CLASS
    }
    own, theirs = ({pair[split] for pair in pairs} for split in (0, 1))
    is_same = all(first == second for first, second in pairs)
    # Other names for the same classes, such as 0 and 1, count only if the job asks for them.
    is_renamed = (
        len(pairs) == len(own) == len(theirs) == len(folders) > 1 and own.isdisjoint(theirs) and "" not in theirs
    )
    is_asked = not own.isdisjoint(map(class_name, wanted[target]))
    # Folders by which a column selects, such as left and right, are no classes even if each has only one.
    return None if pairs and (is_same or (is_renamed and not is_asked and not reading.selects)) else reading
