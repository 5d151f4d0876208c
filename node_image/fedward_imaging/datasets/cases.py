"""What is found in a data set's folder, before its voxels are read."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from pathlib import Path
from typing import Generic, NamedTuple, TypeVar

from fedward_imaging.datasets.tables.table import Table
from fedward_protocol.datasets.notices import NoticeCode
from fedward_protocol.reasons import Reason, RefusedError

Labels = Mapping[str, frozenset[int]]
"""Values in the label maps, by the label's name."""
IGNORE = "ignore"
"""nnU-Net's label for voxels that nobody has labelled."""
MOST_LABELS = 1 << 16
"""Labels are whole numbers below this."""

LISTED_FORMATS = ("decathlon", "nnunet")
"""The layouts whose cases dataset.json defines."""
PAIRS_FORMAT = "pairs"
"""Scans and masks in no standard layout."""

TRAINING = "training"
VALIDATION = "validation"
TEST = "test"
SPLITS = (TRAINING, VALIDATION, TEST)

T = TypeVar("T")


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


class Legend(NamedTuple):
    """How the content of a label map becomes the values of the data set's labels. By default it holds these values.

    Attributes:
        colours: pairs of a colour, as 0xRRGGBB, and its value.
        numbers: pairs of a stored number and its value.
        joins_objects: everything but 0 has the value 1.
        source: the annotation tool's file that names the colours or numbers.
    """

    colours: tuple[tuple[int, int], ...] = ()
    numbers: tuple[tuple[int, int], ...] = ()
    joins_objects: bool = False
    source: Path | None = None


class Strays(NamedTuple):
    """The pixels of a case's masks that had the value of no label, and are read like those around them.

    Attributes:
        shades: their commonest values or colours, as dataset.json would give them.
        numbers: those of their values that could be a label's number, unlike the greys of a soft edge.
    """

    pixels: int = 0
    shades: Sequence[str] = ()
    numbers: Sequence[int] = ()


@dataclass(frozen=True, slots=True)
class Volume:
    """An image: a file, or one channel of a file with several.

    Attributes:
        channels: how many the file should have, if that is declared.
        further: more masks of the same label, such as that of a second lesion.
        background: the value of a label map that changes places with 0.
    """

    path: Path
    channel: int | None = None
    channels: int | None = field(default=None, compare=False)
    further: tuple[Path, ...] = ()
    background: int = 0
    legend: Legend = field(default_factory=Legend)


@dataclass(frozen=True, slots=True)
class Case:
    """The files of one examination.

    Attributes:
        name: for the site's own log only; it may be a patient's name.
        images: by channel; some may be missing.
        label: the label map, if there is one.
        masks: instead of a label map, a file for each label.
        patient: if the data set declares it.
        side: its split, if the data set declares it: "training", "validation", "test" or "" for left out.
        fault: the arguments of the `RefusedError` that says why the files do not make a case.
        classes: for classification, its class of each target for which that is known.
        lines: those of its rows in the table of labels.
        table: that table.
        aliases: other names that the data set has for it or its patient, by which an opt-out can mean it.
        is_blank: it has no mask, and the data set declares that such a scan shows no label.
        has_other_class: it has a class that the job does not list.
        skips_slices: the data set declares that a slice without any label was not drawn.
        may_lack_channels: a channel without a file is read as zeros.
        unread_images: the files that may be a missing channel under a wrong name.
        has_short_list: its files are listed in the order of the channels, but are too few to show which one is missing.
        grid_channel: the channel onto whose grid its other files are resampled; "" if they must share a grid.
    """

    name: str
    images: Mapping[str, Volume]
    label: Volume | None
    masks: Mapping[str, Volume] = field(default_factory=dict)
    patient: str | None = None
    side: str | None = None
    fault: tuple[Reason, str] | tuple[Reason, str, str] | None = None
    classes: Mapping[str, str] = field(default_factory=dict)
    lines: tuple[int, ...] = ()
    aliases: tuple[str, ...] = ()
    table: Path | None = None
    is_blank: bool = False
    has_other_class: bool = False
    skips_slices: bool = False
    may_lack_channels: bool = False
    unread_images: tuple[Path, ...] = ()
    has_short_list: bool = False
    grid_channel: str = ""

    @property
    def is_labelled(self) -> bool:
        """Whether it has a scan with masks or classes."""
        return bool(self.images and (self.label or self.masks or self.is_blank or self.classes))

    @property
    def image_files(self) -> tuple[Path, ...]:
        """Each file of its channels once. They identify a case whether or not it is read with its labels."""
        return tuple(dict.fromkeys(volume.path for volume in self.images.values()))

    @property
    def legend_files(self) -> tuple[Path, ...]:
        """The annotation tool's file that names the values of its label map, if there is one."""
        return (self.label.legend.source,) if self.label and self.label.legend.source else ()

    @property
    def files(self) -> tuple[Path, ...]:
        """Each of its files once."""
        volumes = [*self.images.values(), self.label, *self.masks.values()]
        return tuple(dict.fromkeys(path for volume in volumes if volume for path in (volume.path, *volume.further)))


@dataclass(frozen=True, slots=True)
class Notice:
    """A warning about a data set. Only `cases` and `setting` hold names, and must stay at the site.

    Attributes:
        setting: the line of dataset.json, or the files, that the remedy refers to.
    """

    code: str
    count: int
    message: str
    remedy: str
    cases: tuple[str, ...] = ()
    setting: str = ""


def notice_about(
    cases: Sequence[str], code: NoticeCode, message: str, remedy: str, setting: str = ""
) -> tuple[Notice, ...]:
    """Return one warning about these cases, or none if there are none."""
    return (Notice(code, len(cases), message, remedy, tuple(cases), setting),) if cases else ()


@dataclass(frozen=True, slots=True)
class Folder:
    """What was found in a data set's folder.

    Attributes:
        format: as in `data.format`, or "masks" or "pairs"; for classification "table" or "folders".
        cases: sorted by name.
        channels: those that a complete case has.
        labels: what the values in the label maps mean. For a scan in memory, use its `legend`.
        unopened: number of sub-folders that cannot be opened.
        undrawn: labels that the site declares not to have drawn.
        label_values: the labels to segment with their values in a written label map, in painting order.
        overlapping: whether a voxel can have several labels. For masks, only a scan's `legend` shows if one does.
        missing_is_empty: the site declares that a case without a label's mask or segment does not show it.
        test_cases: those that dataset.json lists for testing; they are never read.
        root: the folder.
        description: its dataset.json, if it has one.
        notices: warnings about its files and declarations.
        named_by: for each label that dataset.json does not declare, the cases with a mask or segment of that name.
        declares_order: dataset.json gives the painting order.
        targets: what is classified; none if the cases are to be segmented.
        has_classes: whether the values of the targets are classes. Statistics count no other values.
        declared_targets: those that dataset.json lists.
        table: its table of labels, if that was read; the first, if there are several.
        tables: all that were read.
        case_tables: those that list its scans and masks.
        findings: for the targets that are findings in cells that list several, the name of that column.
        is_table_chosen: by dataset.json or by its name, and not found by its content.
        sources: for the account, where its "cases", "classes", "patients" and "split" come from, if it gives them.
        columns: for the account, those of its tables by what they are read as.
        unused: for the account, the files that the reader has left aside, with the reason.
        may_lack_channels: it is read for a job that can do without a channel.
    """

    format: str
    cases: tuple[Case, ...]
    channels: tuple[str, ...]
    labels: Labels
    unopened: int = 0
    undrawn: tuple[str, ...] = ()
    label_values: Mapping[str, int] = field(default_factory=dict)
    overlapping: bool = False
    missing_is_empty: bool = False
    test_cases: tuple[Case, ...] = ()
    root: Path | None = None
    description: Path | None = None
    notices: tuple[Notice, ...] = ()
    named_by: Mapping[str, frozenset[str]] = field(default_factory=dict)
    declares_order: bool = False
    targets: tuple[str, ...] = ()
    has_classes: bool = False
    declared_targets: tuple[str, ...] = ()
    table: Path | None = None
    tables: tuple[Table, ...] = ()
    findings: Mapping[str, str] = field(default_factory=dict)
    is_table_chosen: bool = False
    sources: Mapping[str, str] = field(default_factory=dict)
    columns: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    unused: Mapping[Path, Unused] = field(default_factory=dict)
    case_tables: tuple[Path, ...] = ()
    may_lack_channels: bool = False

    @property
    def skips_slices(self) -> bool:
        """Whether it declares that a slice without any label was not drawn."""
        return any(case.skips_slices for case in self.cases)

    @property
    def has_masks(self) -> bool:
        """Whether the labels are masks, and not the values of targets."""
        return not self.targets

    def with_source(self, topic: str, source: str) -> Folder:
        """Return the folder with the source of its "classes", "patients" or "split"."""
        return replace(self, sources={**self.sources, topic: source})

    def is_unclassified(self, case: Case) -> bool:
        """Return whether a case is left out because none of its classes is known, which is no fault."""
        return bool(self.targets) and not case.classes


@dataclass(frozen=True, slots=True)
class Checked(Generic[T]):
    """A case and what was found.

    Attributes:
        values: those in the label map; None if it cannot be read.
        problem: why the case cannot be used.
        kept: what was made of it.
        findings: what deserves a warning.
        image_digest: equal for cases whose images have the same voxels.
        label_digest: likewise for their labels.
        copy_of: the case with the same images and labels that is used instead.
        is_flat: whether it is a 2D image.
    """

    case: Case
    values: frozenset[int] | None = None
    problem: RefusedError | None = None
    kept: T | None = None
    findings: frozenset[NoticeCode] = frozenset()
    image_digest: str | None = None
    label_digest: str | None = None
    copy_of: str | None = None
    is_flat: bool = False
    strays: Strays = field(default_factory=Strays)

    @property
    def is_usable(self) -> bool:
        """Whether it is sound, and no copy."""
        return self.problem is None and self.copy_of is None
