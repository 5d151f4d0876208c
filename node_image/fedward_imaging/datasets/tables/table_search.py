"""Find the tables of labels among a folder's files, by declaration, by name, or by what they hold."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from pathlib import Path

from fedward_imaging.datasets.cases import Case, Volume
from fedward_imaging.datasets.description import Description, invalid
from fedward_imaging.datasets.parsing.documents import documents_among, folders_towards, lies_near
from fedward_imaging.datasets.parsing.split_names import folder_split
from fedward_imaging.datasets.parsing.table import (
    READABLE_ENDINGS,
    Table,
    TableError,
    TableFile,
    all_cells,
    is_named_labels,
)
from fedward_imaging.datasets.parsing.words import folders_of, relative_path
from fedward_imaging.datasets.refusals import competing, setting
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.label_table import TABLE, read_label_table
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.io.formats import without_ending
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.name_index import CASE, FILE, has_role
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import Split


@dataclass(frozen=True, slots=True)
class Candidates:
    """The tables in a dataset's folder that may hold the classes of its scans.

    Attributes:
        are_chosen: whether dataset.json or their file name selects the tables, in which case they are used whatever
            their content.
        faults: the errors of unreadable tables that have a scan column.
        unread: the other tables of a folder whose tables are chosen.
    """

    tables: tuple[Table, ...]
    are_chosen: bool
    faults: tuple[TableError, ...] = ()
    unread: tuple[Path, ...] = ()


def has_table(files: Sequence[Path]) -> bool:
    """Return whether any of the files is named like labels.csv or labels.xlsx, even if it cannot be read."""
    return any(map(is_named_labels, files))


def table_in(snapshot: Snapshot, path: Path, headings: Sequence[str]) -> Table:
    """Return one of a dataset's tables. Its header is recognised by the usual columns, or by these `headings`."""
    return read_label_table(snapshot.read(TableFile, path), headings)


def find_tables(
    snapshot: Snapshot, targets: Sequence[str], description: Description | None = None, skipped: Collection[Path] = ()
) -> Candidates:
    """Read the tables that dataset.json names, else those named labels.csv, else all others, but not the `skipped`.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if one that is chosen, or that has a wanted column, cannot be read.
    """
    description = description or snapshot.description
    names = [*targets, *description.columns.values()]
    declared = declared_tables(snapshot.files, description, description.tables, "labelTable")
    named = [path for path in snapshot.files if is_named_labels(path) and path not in skipped]
    # A labels.csv that lies elsewhere, and names no scan, is another dataset's.
    named = [path for path in named if may_be_about_scans(snapshot, path)]
    others = [path for path in readable_tables(snapshot) if path not in skipped]
    if chosen := declared or _named(snapshot.root, named, description):
        read = tuple(table_in(snapshot, path, names) for path in chosen if path not in skipped)
        return Candidates(read, are_chosen=True, unread=tuple(path for path in others if path not in chosen))
    tables = []
    faults = []
    for path in others:
        try:
            tables.append(table_in(snapshot, path, names))
        except TableError as error:
            is_wanted = not set(map(class_name, names)).isdisjoint(map(class_name, error.columns))
            has_scan_column = any(has_role(name, role) for name in error.columns for role in (FILE, CASE))
            if (is_wanted or has_scan_column) and may_be_about_scans(snapshot, path):
                if is_wanted:
                    raise
                faults.append(error)
        except RefusedError:
            continue  # nothing shows that it has labels
    return Candidates(tuple(tables), are_chosen=False, faults=tuple(faults))


def may_be_about_scans(snapshot: Snapshot, path: Path) -> bool:
    """Return whether a table, even a damaged one, lies near the way to the scans, or may name one of them."""
    return lies_near(path, folders_towards(snapshot.root, snapshot.images)) or may_name_scans(snapshot, path)


def may_name_scans(snapshot: Snapshot, path: Path) -> bool:
    """Return whether a cell of a table names a scan, or its cells cannot be made out."""
    cells = all_cells(path)
    if cells is None:
        return True
    # The cases are not known yet, so each image stands for one.
    scans = [Case(without_ending(image.name), {"": Volume(image)}, None) for image in snapshot.images]
    index = RowIndex(snapshot.root, scans)
    return any(index.find(cell, is_loose=True) for cell in cells)


def readable_tables(snapshot: Snapshot) -> list[Path]:
    """Return a dataset's tables, the least deep first, without opt-outs and the tables of single cases."""
    paths = [path for path in snapshot.files if path.name.lower().endswith(READABLE_ENDINGS)]
    documents = set(documents_among(snapshot.root, snapshot.files)) if paths else set()
    return sorted((path for path in paths if path in documents), key=lambda path: len(path.parts))


def table_split(root: Path, path: Path) -> Split | None:
    """Return the split that a table is named after, as train.csv and valid/labels.csv are."""
    return folder_split([*folders_of(root, path), path.stem])


def one_reading(root: Path, tables: Sequence[Table], targets: Sequence[str], description: Description) -> list[Table]:
    """Choose which of several tables of classes to read.

    All are read if each is named after a different split, as train.csv and test.csv are. Otherwise only one may remain.
    A table with a single class throughout, such as a challenge's submission form, is passed over.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if several tables remain and dataset.json must choose.
    """
    # A form for handing in predictions has one class throughout.
    tables = [table for table in tables if _has_several_classes(table, targets)] or tables
    if len(tables) < 2 or are_splits(root, [table.path for table in tables]):
        return list(tables)
    names = [declared_name(table.path, description) for table in tables]
    choices = [*names[:4], names]
    raise competing("several tables name the scans and give classes", [setting("labelTable", each) for each in choices])


def declared_name(path: Path, description: Description) -> str:
    """Return a table's path as dataset.json gives it."""
    return relative_path(description.folder, path)


def declared_tables(files: Sequence[Path], description: Description, tables: Sequence[str], key: str) -> list[Path]:
    """Return the paths of the table files that dataset.json lists as `tables` in its field `key`."""
    if not tables:
        return []
    by_name = {declared_name(path, description): path for path in files}
    names = [name.replace("\\", "/").removeprefix("./") for name in tables]
    if not by_name.keys() >= set(names):
        raise invalid(f'has a "{key}" that is not in the folder', "give its path from dataset.json, with its ending")
    return [by_name[name] for name in dict.fromkeys(names)]


def named_tables(files: Sequence[Path]) -> list[Path]:
    """Return the files named like labels.csv that lie least deep in a dataset's folder, and whose format is read.

    A workbook such as labels.xlsx is used only if there is no such text file.
    """
    paths = list(filter(is_named_labels, files))
    texts = [path for path in paths if path.suffix.lower() in (".csv", ".tsv", ".txt")]
    readable = texts or [path for path in paths if path.suffix.lower() in READABLE_ENDINGS]
    depth = min((len(path.parts) for path in readable), default=0)
    return [path for path in readable if len(path.parts) == depth]


def _named(root: Path, files: Sequence[Path], description: Description) -> list[Path]:
    """Return the `named_tables`. Several are accepted only if each belongs to a different split."""
    if description.class_folders:
        return []
    topmost = named_tables(files)
    if not topmost and has_table(files):
        cause = "the labels are in a spreadsheet's own format, which is not read"
        remedy = f"save the sheet as CSV in {TABLE}"
        raise RefusedError(Reason.DATASET_FORMAT_UNKNOWN, cause, remedy)
    if len(topmost) > 1 and not are_splits(root, topmost):
        cause = "the folder holds several tables of labels"
        remedy = f"keep one {TABLE}, or give the folder of one dataset"
        raise RefusedError(Reason.DATASET_FORMAT_UNKNOWN, cause, remedy)
    return topmost


def are_splits(root: Path, paths: Sequence[Path]) -> bool:
    """Return whether each table is named after a different split."""
    return len({table_split(root, path) for path in paths} - {None}) == len(paths)


def _has_several_classes(table: Table, targets: Sequence[str]) -> bool:
    found = [columns.target_column(table, target) for target in targets if columns.has_column(table, target)]
    return any(len(set(table.values(column))) > 1 for column in found or range(1, len(table.columns)))
