"""The columns of a table of cases, which dataset.json gives as "caseTable"."""

from __future__ import annotations

from fedward_imaging.datasets.cases import Exclusion
from fedward_imaging.datasets.description import Description
from fedward_imaging.datasets.parsing.table import Table
from fedward_imaging.datasets.tables.columns import has_column
from fedward_protocol.datasets.classes import class_name

CASE = "case"
IMAGE = "image"
CHANNEL = "channel"
MASK = "mask"
MASK_LABEL = "mask_label"
"""The label that a mask shows. A column that is named "label" usually holds classes."""
PATIENT = "patient"
OTHER_NAMES = "other_names"
"""Further names of the case or its patient, by which an opt-out can name them."""
SPLIT = "split"
ANY_CLASS = "{class}"
"""The class of whichever target a job names, as a folder of a class or that placeholder of a path gives it."""
LEFT_OUT = "left_out"
"""Why a case is not used. A text in parentheses is only a remark, and any other sets the case aside."""
SUSPECTED_PATIENT = "suspected_patient"
"""One name for all cases that seem to be one person's, although nothing declares that. It is only shown."""
DRAWN = "drawn"
"""The split that the check has drawn, as a remark. It is only shown, because each job draws its own."""

CASE_COLUMNS = (
    CASE,
    IMAGE,
    CHANNEL,
    MASK,
    MASK_LABEL,
    PATIENT,
    SUSPECTED_PATIENT,
    OTHER_NAMES,
    SPLIT,
    DRAWN,
    ANY_CLASS,
    LEFT_OUT,
)
NAME_SEPARATOR = "|"
LABEL_MAP = "(label map)"
"""The cell of `MASK_LABEL` for a mask with all labels. An empty one would rather have been forgotten."""


def is_case_column(heading: str) -> bool:
    """Return whether a heading has a meaning of its own in a table of cases."""
    return class_name(heading) in map(class_name, CASE_COLUMNS)


def is_case_table(table: Table, description: Description) -> bool:
    """Return whether dataset.json gives a table as its "caseTable"."""
    return any(description.folder / name.replace("\\", "/") == table.path for name in description.case_tables)


def scan_heading(table: Table, description: Description) -> str:
    """Return the heading of the column of scans. Beside a table of cases, "scanColumn" may be about other tables."""
    declared = description.columns.get("scan", IMAGE)
    return IMAGE if is_case_table(table, description) and not has_column(table, declared) else declared


def remark(text: str) -> str:
    """Return the cell of `LEFT_OUT` for a reason that each reading finds anew, and which the user can thus remove."""
    return f"({text})"


def exclusion_in(cell: str) -> Exclusion | None:
    """Return what a cell of `LEFT_OUT` declares."""
    if cell == remark(Exclusion.TEST_SCAN):
        return Exclusion.TEST_SCAN
    is_remark = cell.startswith("(") and cell.endswith(")")
    return Exclusion.SET_ASIDE if cell and not is_remark else None
