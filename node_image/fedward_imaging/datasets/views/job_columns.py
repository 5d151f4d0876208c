"""Read further columns of a dataset's tables for the cases that a job uses, such as their subgroups."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.finding.tasks import find_labelled
from fedward_imaging.datasets.job_cases import Listed, log_notices
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.splits.patients import case_patients
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.datasets.tables.subgroups import Subgroups, find_subgroups, read_cells
from fedward_imaging.datasets.tables.table_reading import check_allowed
from fedward_protocol.datasets.pools import pooled_folders, pooled_name
from fedward_protocol.findings import SiteFinding
from fedward_protocol.plan import Data
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.tasks import BuiltInTask


def read_subgroups(
    root: Path, data: Data, wanted: Mapping[str, Sequence[str]], task: BuiltInTask | None = None
) -> Subgroups:
    """Find the subgroups of a dataset's cases. A faulty table gives a warning, and training goes on without it.

    Args:
        root: the folder of a dataset or a pool.
        data: the job's `data` section.
        wanted: the job's groups, by column.
        task: the job's task; by default the one that `data` implies.

    Raises:
        RefusedError: the dataset itself cannot be used.
    """

    def of_site(folder: Path) -> Subgroups:
        table = find_labelled(Snapshot.take(folder, data.format), data.wanted_classes, task)
        return find_subgroups(table.snapshot, _scans_of(table, data), wanted)

    sites = pooled_folders(root)
    if not sites:
        return of_site(root)
    of_cases: dict[str, dict[str, str]] = {}
    warnings = []
    for site, folder in sites.items():
        found = of_site(folder)
        for column, groups in found.of_cases.items():
            of_cases.setdefault(column, {}).update({pooled_name(site, case): group for case, group in groups.items()})
        warnings += [f"{site}: {warning}" for warning in found.warnings]
    return Subgroups(of_cases, warnings)


def read_column(table: CaseTable, data: Data, column: str) -> tuple[dict[str, str], list[SiteFinding]]:
    """Return the value of each case that has one in a column, and warnings about which scans the rows describe.

    Raises:
        RefusedError: a table with this column is invalid, or contradicts another one.
    """
    return read_cells(table.snapshot, RowIndex(table.root, _scans_of(table, data)), column)


def _scans_of(table: CaseTable, data: Data) -> list[Case]:
    pairs = zip(table.cases, case_patients(table, data), strict=True)
    used = [(case, patient) for case, patient in pairs if case.images and not table.is_unclassified(case)]
    # Patients who were joined can each have a row of their own.
    return [replace(case, patient=case.declared_patient or patient, classes={}) for case, patient in used]


def column_of_cases(listed: Sequence[Listed[Any]], data: Data, column: str) -> dict[str, str]:
    """Return a column's text by the name of each of a job's cases that has a value.

    Doubts about which of a patient's scans a row describes go to the site's log, as they do for a classifier.

    Raises:
        RefusedError: no case has one, or dataset.json does not allow the column as a target.
    """
    by_root: dict[Path, dict[str, str]] = {}
    values = {}
    for member in listed:
        # The cases of a pool have other names at the sites whose tables describe them.
        home = member.table.home_of(member.case)
        name = member.table.origins[member.case.name].case.name if member.table.origins else member.case.name
        if home.root not in by_root:
            check_allowed({column: ()}, {}, home.description)
            by_root[home.root], notices = read_column(home, data, column)
            log_notices(notices)
        if name in by_root[home.root]:
            values[member.case.name] = by_root[home.root][name]
    if not values:
        cause = "no table gives any case a value in the column that the program asks for"
        raise RefusedError(Reason.LABEL_MISSING, cause, 'add one with that column, and "image", "case" or "patient"')
    return values
