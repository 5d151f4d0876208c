"""Find the cases of a dataset for classification: scans with a table of labels, or in one folder for each class."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import FOLDERS_FORMAT, TABLE_FORMAT, Case
from fedward_imaging.datasets.checking.colours import with_colours
from fedward_imaging.datasets.finding.assignment import assign
from fedward_imaging.datasets.finding.classes import find_classes
from fedward_imaging.datasets.finding.scans import find_scans_of_any_layout
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.tables.class_spelling import spell_classes
from fedward_imaging.datasets.tables.rows import Rows
from fedward_imaging.datasets.tables.table_search import find_tables
from fedward_protocol.datasets.classes import Wanted
from fedward_protocol.splits import Split


def find_classified(snapshot: Snapshot, targets: Wanted | None = None) -> CaseTable:
    """Find a folder's scans with their classes, without reading masks. A case may have no class at all.

    Args:
        snapshot: the dataset's folder.
        targets: the classes by target. The default is the targets of dataset.json, or every column that could be a
            target.

    Raises:
        RefusedError: as `find_cases`, or LABEL_MISSING or LABEL_CONVENTION if no case has a class of the job.
    """
    description = snapshot.description
    tables = find_tables(snapshot, list(targets or description.targets)).tables
    scans, stored_channels = find_scans_of_any_layout(snapshot, snapshot.layout, tables)

    def read_rows(cases: Sequence[Case], test_cases: Sequence[Case]) -> Rows:
        extras = with_colours(replace(scans, cases=tuple(test_cases), channels=stored_channels)).cases
        return find_classes(snapshot, cases, targets, extras, scans.case_tables)

    table, rows = assign(scans, read_rows)
    cases, notices = spell_classes(table.cases, rows)
    return replace(
        table,
        format=TABLE_FORMAT if rows.tables.main else FOLDERS_FORMAT,
        cases=tuple(sorted(cases, key=lambda case: case.name)),
        test_cases=tuple(case for case in table.test_cases if case.split == Split.TEST),
        notices=table.notices + notices,
    )
