"""The table of a dataset's cases, with what holds for all of them and where each fact comes from."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from pathlib import Path

from fedward_imaging.datasets.cases import Case, Labels
from fedward_imaging.datasets.description import Description
from fedward_imaging.datasets.parsing.table import Table
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.findings import SiteFinding
from fedward_protocol.reasons import RefusedError
from fedward_protocol.splits import Split


class Unused(StrEnum):
    """Why a file is not read."""

    FORMAT = "in a format that is not read"
    NO_CASE = "of no case"
    NO_PATTERN = "outside the patterns of dataset.json"
    NO_CLASS = "without a class"
    TEST = "for testing, without labels"
    MASK = "taken for masks"
    TABLE = "with a table that is not read"
    OTHER = "of another kind"
    EXCLUDED = "in a folder that is named for excluded scans"


@dataclass(frozen=True, slots=True)
class Suspicion:
    """The patients that folders, a column or paths seem to give, although nothing declares them.

    Attributes:
        patients: the suspected patient of each case, by its first image file.
        sign: what shows them, such as "their folders". It may leave the site.
        remedy, setting: how to declare them, and the line of dataset.json for that.
        joins_declared: it holds although the cases have declared patients.
        column: the heading of the column that shows them, if one does.
    """

    patients: Mapping[Path, str]
    sign: str
    remedy: str
    setting: str = ""
    joins_declared: bool = False
    column: str = ""


@dataclass(frozen=True, slots=True)
class TableUse:
    """Which of a dataset's tables were read, and for what.

    Attributes:
        read: the tables whose rows describe the cases.
        main: the path of the first of them; None if they only add patients to folders of classes.
        is_chosen: the table of classes was chosen by dataset.json or by its file name, and not by its content.
        columns: the names of the main table's columns by their use, for `data check` to show.
        listed_in: for each target that comes from a column with several findings in a cell, that column's name.
        of_patients: the further tables whose patients the split keeps together.
        patients_fault: why a table that would have given the cases their patients cannot be used.
    """

    read: tuple[Table, ...] = ()
    main: Path | None = None
    is_chosen: bool = False
    columns: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    listed_in: Mapping[str, str] = field(default_factory=dict)
    of_patients: tuple[Path, ...] = ()
    patients_fault: RefusedError | None = field(default=None, compare=False)


@dataclass(frozen=True, slots=True)
class Origin:
    """Where a case of a pool comes from.

    Attributes:
        table: the cases of its site.
        case: the case as that dataset has it.
        patient: the patient's name in the pool.
    """

    site: str
    table: CaseTable = field(repr=False)
    case: Case
    patient: str
    split: Split


@dataclass(frozen=True, slots=True)
class CaseTable:
    """The cases that were found in a dataset's folder.

    Attributes:
        format: the layout as in `data.format`, or "masks" or "pairs"; for classification "table" or "folders".
        cases: the cases, sorted by name.
        channels: the channels of a complete case.
        labels: what the values in the label maps mean. For a scan in memory, use its `legend`.
        undrawn: labels that the site declares not to have drawn.
        label_values: the labels to segment with their values in a written label map, in painting order.
        overlapping: whether a voxel can have several labels. For masks, only a scan's `legend` shows if one does.
        stray_masks: the paths within the dataset of the masks that are named after no scan.
        test_cases: the scans without labels that dataset.json lists for testing; they are never read.
        notices: warnings about the dataset's files and declarations.
        named_by: for each label that dataset.json does not declare, the cases with a mask or segment of that name.
        declares_order: dataset.json gives the painting order.
        targets: the names of the classification targets; empty for segmentation.
        tables: which tables were read for the cases, and how.
        case_tables: the paths of the tables that list scans and masks.
        sources: where the "cases", "classes", "patients" and "split" come from, for `data check` to show.
        unused: the files that are not read, each with the reason.
        may_lack_channels: the dataset is read for a job that accepts cases with missing channels.
        has_distinct_patients: the site declares that cases belong to different patients, unless a source joins them.
        origins: if the dataset is a pool of other datasets, the origin of each case by its name.
        split_files: the lists and tables whose split is followed.
        split_fault: why the dataset's own split cannot be followed.
        absent_names: the names in `split_files` that fit no case.
        ignores_labels: the dataset is read as "unlabelled", without masks and classes.
        suspicions: the signs of patients that the dataset does not declare, apart from the names of the cases.
    """

    snapshot: Snapshot
    format: str
    cases: tuple[Case, ...]
    channels: tuple[str, ...]
    labels: Labels
    undrawn: tuple[str, ...] = ()
    label_values: Mapping[str, int] = field(default_factory=dict)
    overlapping: bool = False
    stray_masks: tuple[str, ...] = ()
    test_cases: tuple[Case, ...] = ()
    notices: tuple[SiteFinding, ...] = ()
    named_by: Mapping[str, frozenset[str]] = field(default_factory=dict)
    declares_order: bool = False
    targets: tuple[str, ...] = ()
    tables: TableUse = field(default_factory=TableUse)
    sources: Mapping[str, str] = field(default_factory=dict)
    unused: Mapping[Path, Unused] = field(default_factory=dict)
    case_tables: tuple[Path, ...] = ()
    may_lack_channels: bool = False
    has_distinct_patients: bool = False
    origins: Mapping[str, Origin] = field(default_factory=dict)
    split_files: tuple[Path, ...] = ()
    split_fault: RefusedError | None = field(default=None, compare=False)
    absent_names: tuple[str, ...] = ()
    ignores_labels: bool = False
    suspicions: tuple[Suspicion, ...] = field(default=(), compare=False)

    @property
    def root(self) -> Path:
        return self.snapshot.root

    @property
    def description(self) -> Description:
        return self.snapshot.description

    @property
    def skips_slices(self) -> bool:
        """Whether the dataset declares that a slice without any label was not annotated, rather than found empty."""
        return any(case.skips_slices for case in self.cases)

    @property
    def has_masks(self) -> bool:
        """Whether the labels are masks, and not the values of targets."""
        return not (self.targets or self.ignores_labels)

    def home_of(self, case: Case) -> CaseTable:
        """Return the dataset whose labels a case is read with: in a pool that of its site, and otherwise this one."""
        return self.origins[case.name].table if self.origins else self

    def in_own_spelling(self, legend: Labels) -> Labels:
        """Return a scan's legend with the names of this dataset's labels, which a pool's sites may spell otherwise."""
        if not self.origins:
            return legend

        def synonyms_of(label: str) -> list[frozenset[int]]:
            return [values for name, values in legend.items() if label_name(name) == label_name(label)]

        return {name: frozenset().union(*synonyms_of(name)) for name in self.labels} | dict(legend)

    def in_own_order(self, wanted: Sequence[str]) -> tuple[str, ...]:
        """Return the `wanted` channels in the order in which the dataset has them."""
        # Colour images can also be read as grey.
        offered = dict.fromkeys([*self.channels, *(channel for case in self.cases for channel in case.images), *wanted])
        return tuple(channel for channel in offered if channel in wanted)

    def with_source(self, topic: str, source: str) -> CaseTable:
        """Return a copy that records where the "classes", "patients" or "split" come from."""
        return replace(self, sources={**self.sources, topic: source})

    def is_unclassified(self, case: Case) -> bool:
        """Return whether this is a classification dataset in which the case has no known class.

        Such a case is left out without an error.
        """
        return bool(self.targets) and not case.classes
