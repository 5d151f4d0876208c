"""Find the rows that describe each scan in all tables of a dataset, so that they can be copied with it."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.description import Description
from fedward_imaging.datasets.parsing.table import Row, Table, TableError
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.tables import columns
from fedward_imaging.datasets.tables.layout_search import NoScanNamedError, layout_of
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.datasets.tables.row_joining import rows_by_scan
from fedward_imaging.datasets.tables.table_search import readable_tables, table_in, table_split
from fedward_protocol.datasets.name_index import has_role
from fedward_protocol.reasons import RefusedError


@dataclass(frozen=True, slots=True)
class ScanRows:
    """A table that names scans.

    Attributes:
        rows: The rows that name each scan, its study or its patient, by the name of its case.
        split_columns: The positions of the columns that may state a split.
        is_named_for_split: The table has a name such as train.csv.
    """

    table: Table
    rows: Mapping[str, Collection[Row]]
    split_columns: Collection[int]
    is_named_for_split: bool


def find_scan_rows(
    snapshot: Snapshot, cases: Sequence[Case], skipped: Collection[Path | None]
) -> tuple[list[ScanRows], dict[Path, RefusedError]]:
    """Return the tables that name the scans of `cases`, and the errors of those that may, but cannot be followed."""
    paths = [path for path in readable_tables(snapshot) if path not in skipped]
    description = snapshot.description
    scans: dict[tuple[Path, ...], Case] = {}
    for case in filter(lambda case: case.images, cases):
        # Patients who were joined can each have a row of their own.
        scans.setdefault(case.image_files, replace(case, patient=case.declared_patient or case.patient, classes={}))
    index = RowIndex(snapshot.root, list(scans.values()))
    found = []
    faults: dict[Path, RefusedError] = {}
    for path in paths:
        try:
            found.append(_scan_rows(table_in(snapshot, path, list(description.columns.values())), index, description))
        except NoScanNamedError:
            continue
        except RefusedError as refused:
            if not isinstance(refused, TableError) or any(map(columns.is_key, refused.columns)):
                faults[path] = refused
    return found, faults


def _scan_rows(table: Table, index: RowIndex, description: Description) -> ScanRows:
    # What dataset.json declares may be about another table.
    declared = {role: name for role, name in description.columns.items() if columns.has_column(table, name)}
    layout = layout_of(table, index, [], replace(description, columns=declared), like_classes=True)
    split = table_split(index.root, table.path)
    rows = {index.scans[position].name: own for position, own in rows_by_scan(table, layout, index, split).items()}
    split_columns = {
        position
        for position, name in enumerate(table.columns)
        if position == layout.split or has_role(name, columns.PERHAPS_SPLIT)
    }
    return ScanRows(table, rows, split_columns, is_named_for_split=split is not None)
