"""Read a column of a dataset's tables for the cases that a job uses."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.job_cases import Listed, log_notices
from fedward_imaging.datasets.tables.subgroups import read_column
from fedward_imaging.datasets.tables.table_reading import check_allowed
from fedward_protocol.plan import Data
from fedward_protocol.reasons import Reason, RefusedError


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
        home = member.folder.home_of(member.case)
        name = member.folder.origins[member.case.name].case.name if member.folder.origins else member.case.name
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
