"""Say why a table gives no classes, although it names the scans or has a target's column."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence, Set
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from fedward_imaging.datasets.description import Description
from fedward_imaging.datasets.parsing.table import Table
from fedward_imaging.datasets.refusals import ExplainedError, at_site, setting
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.class_columns import OTHER_CLASS
from fedward_imaging.datasets.tables.label_table import lacks_header
from fedward_imaging.datasets.tables.layout_search import names_scans
from fedward_imaging.datasets.tables.other_tables import lost_patients_finding
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.datasets.tables.rows import Rows
from fedward_imaging.datasets.tables.table_reading import has_targets, read_classes
from fedward_imaging.datasets.tables.table_search import Candidates, declared_name, table_in
from fedward_protocol.datasets.classes import Wanted, class_name
from fedward_protocol.findings import Code, SiteFinding
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import Split
from fedward_protocol.text import listed


class _Why(NamedTuple):
    """The reason why a table is not used.

    Attributes:
        cause: the reason without the names of files and columns, which may leave the site; "" if it is harmless.
        explanation: the reason with these names, and any remedy.
    """

    cause: str
    explanation: str


def with_reasons(
    snapshot: Snapshot, rows: Rows, candidates: Candidates, case_tables: Collection[Path], *, is_asked: bool
) -> Rows:
    """Return the `rows` of a dataset's classes with the reason for each table that is passed over.

    A table that may hold other classes than those in use gets a warning, unless dataset.json declares their source.
    Other reasons are added to the source of the classes, which `data check` shows.

    Raises:
        RefusedError: LABEL_MISSING if classes are asked for, and a folder's name is the only one instead of a table's.
    """
    description = snapshot.description
    if description.class_folders or description.tables:
        return rows
    used = {rows.tables.main, *(case.table for case in rows.cases), *case_tables}
    others = [table for table in candidates.tables if table.path not in used]
    for path in candidates.unread:
        with suppress(RefusedError):  # beside labels.csv, nothing shows that it has labels
            others.append(table_in(snapshot, path, list(rows.targets)))
    reasons = _reasons(snapshot, rows, others) if others else []
    # A fault that also costs the patients has its warning already.
    faults = [each for each in candidates.faults if lost_patients_finding(each) not in rows.findings]
    reasons += [_Why("" if rows.tables.main else fault.cause, fault.explanation) for fault in faults]
    if harmless := [why.explanation for why in reasons if not why.cause]:
        rows = replace(rows, classes_source=f"{rows.classes_source}; {listed(harmless, separator='; ')}")
    if grave := [why for why in reasons if why.cause]:
        classes = sorted({name for case in rows.cases for name in case.classes.values()})
        if is_asked and len(classes) == 1 and not (rows.tables.main or description.lists_cases):
            cause = f"a folder's name would be the only class, and a table is not used, because {grave[0].cause}"
            remedy = 'correct the table, or give "classFolders" in dataset.json if all scans have that class'
            explanation = f"a folder's name would be the only class, because {grave[0].explanation}"
            site_remedy = f"if all scans do have that class, add {setting('classFolders', classes)} instead"
            raise ExplainedError(Reason.LABEL_MISSING, cause, explanation, remedy, site_remedy)
        rows = replace(rows, findings=(*rows.findings, _notice(rows, grave, description)))
    return rows


def _reasons(snapshot: Snapshot, rows: Rows, tables: Sequence[Table]) -> list[_Why]:
    scans = [case for case in rows.cases if case.images]
    bare = [replace(case, split=Split.UNDECIDED, lines=(), table=None, classes={}) for case in scans]
    index = RowIndex(snapshot.root, bare)
    known = [case.classes for case in scans]
    names = {class_name(name) for classes in known for name in classes.values()}
    reasons = (_why(table, rows, index, known, names, snapshot.description) for table in tables)
    return list(filter(None, reasons))


def _why(
    table: Table,
    rows: Rows,
    index: RowIndex,
    known: Sequence[Mapping[str, str]],
    class_names: Set[str],
    description: Description,
) -> _Why | None:
    """Return why a table is not used, or None if it has nothing to do with the classes.

    `known` has the classes that each of the scans in `index` has from the source in use, and `class_names` their names.
    """
    wanted = rows.targets
    main = rows.tables.main
    name = table.path.name
    own: Wanted = {}
    with suppress(RefusedError):
        own = {target: classes for target, classes in wanted.items() if has_targets(table, {target: classes})}
    if not own:
        if not _has_further_values(table, class_names) or not _mentions_scans(table, index, description):
            return None
        if main or description.lists_cases:
            return _Why("", f"{name} is not used, because it has no column of a target")
    try:
        described = read_classes([table], index, own or wanted, description).described
    except RefusedError as refused:
        shown = at_site(refused)
        return _Why(refused.cause, shown.detail if name in shown.cause else f"{name}: {shown.detail}")
    pairs = {
        (target, class_name(given), class_name(known[position].get(target, "")))
        for position, case in described.items()
        for target, given in case.classes.items()
        if given != OTHER_CLASS
    }
    if _are_same_classes(pairs, may_be_renamed=not main):
        return _Why("", f"{name} is not used, because it only repeats these classes")
    if main and len({given for _, given, _ in pairs}) == 1 and not any(used for *_, used in pairs):
        return _Why("", f"{name} is not used, because it has a single class, like a form for predictions")
    if main:
        rival = f"{main.name} takes precedence"
    else:
        rival = '"scanPath" takes precedence' if description.lists_cases else "no target is named"
    remedy = f"to use it, give --target and add {setting('labelTable', declared_name(table.path, description))}"
    return _Why("it gives other classes, or classes of further scans", f"{name} is not used, as {rival}; {remedy}")


def _are_same_classes(pairs: set[tuple[str, str, str]], *, may_be_renamed: bool) -> bool:
    """Return whether the triples of a target, a table's class and the class in use agree, perhaps by other names."""
    if all(given == used for _, given, used in pairs):
        return True
    given = {name for _, name, _ in pairs}
    used = {name for *_, name in pairs}
    return may_be_renamed and len(pairs) == len(given) == len(used) > 1 and given.isdisjoint(used) and "" not in used


def _has_further_values(table: Table, names: Set[str]) -> bool:
    """Return whether a table holds more than scans, patients, a split and the names of the classes in use."""
    further = [column for column, name in enumerate(table.columns) if name and not columns.is_key(name)]
    return any(class_name(cell) not in names for column in further for cell in table.values(column))


def _mentions_scans(table: Table, index: RowIndex, description: Description) -> bool:
    return lacks_header(table, index) or names_scans(table, index, description)


def _notice(rows: Rows, reasons: Sequence[_Why], description: Description) -> SiteFinding:
    if rows.tables.main:
        source = "another table gives the classes, and a second one"
        line = setting("labelTable", [declared_name(table.path, description) for table in rows.tables.read])
    else:
        source = "the folders give the classes, and a table"
        line = setting("classFolders", sorted({name for case in rows.cases for name in case.classes.values()}))
    message = f"{source} is not used, because {reasons[0].cause}"
    remedy = "If the table is meant, follow its advice below. Otherwise add the last line to dataset.json:"
    lines = [*(why.explanation for why in reasons), line]
    return SiteFinding.of(Code.FILES_UNUSED, len(reasons), message, remedy, hint="\n".join(lines))
