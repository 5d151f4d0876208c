"""Say why a table gives no classes, although it names the scans or has a target's column."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.description import Description
from fedward_imaging.datasets.refusals import at_site, setting
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.class_columns import OTHER_CLASS
from fedward_imaging.datasets.tables.label_table import lacks_header, names_scans, read_label_table
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.datasets.tables.table import Table
from fedward_imaging.datasets.tables.table_reading import has_targets, read_classes
from fedward_imaging.datasets.tables.table_search import Candidates, declared_name
from fedward_protocol.datasets.classes import Wanted, class_name
from fedward_protocol.findings import Code, SiteFinding
from fedward_protocol.reasons import RefusedError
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


def with_reasons(folder: CaseTable, candidates: Candidates, wanted: Wanted, description: Description) -> CaseTable:
    """Return the dataset with the reason for each table that is passed over.

    A table that may hold other classes than those in use gets a warning, unless dataset.json declares their source.
    Other reasons are added to the source of the classes, which `data check` shows.
    """
    if description.class_folders or description.tables:
        return folder
    scans = [case for case in folder.cases if case.images]
    index = RowIndex(
        folder.root, [replace(case, split=Split.UNDECIDED, lines=(), table=None, classes={}) for case in scans]
    )
    known = [case.classes for case in scans]
    others = _other_tables(folder, candidates, wanted)
    reasons = [why for table in others if (why := _why(table, folder, index, known, wanted, description))]
    # A fault that also costs the patients has its warning already.
    faults = [each for each in candidates.faults if not any(each.cause in one.message for one in folder.notices)]
    reasons += [_Why("" if folder.table else fault.cause, fault.explanation) for fault in faults]
    if harmless := [why.explanation for why in reasons if not why.cause]:
        folder = folder.with_source("classes", f"{folder.sources['classes']}; {listed(harmless, separator='; ')}")
    if grave := [why for why in reasons if why.cause]:
        folder = replace(folder, notices=(*folder.notices, _notice(folder, grave, description)))
    return folder


def _other_tables(folder: CaseTable, candidates: Candidates, wanted: Wanted) -> Iterator[Table]:
    used = {folder.table, *(case.table for case in folder.cases), *folder.case_tables}
    yield from (table for table in candidates.tables if table.path not in used)
    for path in candidates.unread:
        with suppress(RefusedError):  # beside labels.csv, nothing shows that it has labels
            yield read_label_table(path, list(wanted))


def _why(
    table: Table,
    folder: CaseTable,
    index: RowIndex,
    known: Sequence[Mapping[str, str]],
    wanted: Wanted,
    description: Description,
) -> _Why | None:
    """Return why a table is not used, or None if it has nothing to do with the classes.

    `known` has the classes that each of the scans in `index` has from the source in use.
    """
    name = table.path.name
    own: Wanted = {}
    with suppress(RefusedError):
        own = {target: classes for target, classes in wanted.items() if has_targets(table, {target: classes})}
    if not own:
        if not _has_further_values(table, known) or not _mentions_scans(table, index, description):
            return None
        if folder.table or description.lists_cases:
            return _Why("", f"{name} is not used, because it has no column of a target")
    try:
        cases = read_classes([table], index, own or wanted, description).cases
    except RefusedError as refused:
        shown = at_site(refused)
        return _Why(refused.cause, shown.detail if name in shown.cause else f"{name}: {shown.detail}")
    pairs = {
        (target, class_name(given), class_name(classes.get(target, "")))
        for case, classes in zip(cases, known, strict=False)
        for target, given in case.classes.items()
        if given != OTHER_CLASS
    }
    if _are_same_classes(pairs, may_be_renamed=not folder.table):
        return _Why("", f"{name} is not used, because it only repeats these classes")
    if folder.table and len({given for _, given, _ in pairs}) == 1 and not any(used for *_, used in pairs):
        return _Why("", f"{name} is not used, because it has a single class, like a form for predictions")
    if folder.table:
        rival = f"{folder.table.name} takes precedence"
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


def _has_further_values(table: Table, known: Sequence[Mapping[str, str]]) -> bool:
    """Return whether a table holds more than scans, patients, a split and the names of the classes in use."""
    names = {class_name(name) for classes in known for name in classes.values()}
    further = [column for column, name in enumerate(table.columns) if name and not columns.is_key(name)]
    return any(not names.issuperset(map(class_name, table.values(column))) for column in further)


def _mentions_scans(table: Table, index: RowIndex, description: Description) -> bool:
    return lacks_header(table, index) or names_scans(table, index, description)


def _notice(folder: CaseTable, reasons: Sequence[_Why], description: Description) -> SiteFinding:
    if folder.table:
        source = "another table gives the classes, and a second one"
        line = setting("labelTable", [declared_name(table.path, description) for table in folder.tables])
    else:
        source = "the folders give the classes, and a table"
        line = setting("classFolders", sorted({name for case in folder.cases for name in case.classes.values()}))
    message = f"{source} is not used, because {reasons[0].cause}"
    remedy = "If the table is meant, follow its advice below. Otherwise add the last line to dataset.json:"
    lines = [*(why.explanation for why in reasons), line]
    return SiteFinding.of(Code.FILES_UNUSED, len(reasons), message, remedy, hint="\n".join(lines))
