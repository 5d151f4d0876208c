"""What the rows of a dataset's tables, or its folders of classes, say about the cases."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import IntEnum, auto

from fedward_imaging.datasets.case_table import Suspicion, TableUse
from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.tables.given import Given
from fedward_protocol.datasets.classes import Wanted
from fedward_protocol.findings import SiteFinding
from fedward_protocol.splits import Split


class Authority(IntEnum):
    """How surely a table is meant to give the patients."""

    STUDY = auto()
    """It has no column of patients, but a row covers several scans, which therefore stay together."""
    BESIDE = auto()
    """It only lies beside the scans."""
    CLASSES = auto()
    """It gives the classes, or has the column that dataset.json names."""


@dataclass(frozen=True, slots=True)
class TablePatients(Given[str]):
    """The patients that tables give some cases."""

    authority: Authority


@dataclass(frozen=True, slots=True)
class Rows:
    """The cases as their rows describe them.

    Attributes:
        cases: the cases in their order, with their classes, lines and aliases. For a classifier, the further scans
            that have a row follow, and then an unreadable case for each row that names no scan.
        targets: the targets, each with the classes that the job lists.
        classes_source: where the classes come from, for `data check` to show.
        patients: the patients that tables state. Of two with the same authority, the first counts.
        split: the split in the table of classes. Other tables count as lists of a split.
        patient_folders: for each case, the folder in or around that of its class which may be its patient.
        suspicions: the columns that are not read, but seem to give patients.
    """

    cases: Sequence[Case]
    tables: TableUse = field(default_factory=TableUse)
    targets: Wanted = field(default_factory=dict)
    classes_source: str = ""
    patients: tuple[TablePatients, ...] = ()
    split: Given[Split] | None = None
    patient_folders: Sequence[str | None] = ()
    suspicions: tuple[Suspicion, ...] = ()
    findings: tuple[SiteFinding, ...] = ()
