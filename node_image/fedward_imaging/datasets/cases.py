"""The records that describe a dataset's folder: its cases, their files, and the warnings about them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from pathlib import Path
from typing import Generic, NamedTuple, TypeVar

from fedward_imaging.datasets.tables.table import Table
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.findings import Code, SiteFinding
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import Split

Labels = Mapping[str, frozenset[int]]
"""Values in the label maps, by the label's name."""
IGNORE = "ignore"
"""nnU-Net's label for voxels that nobody has labelled."""
MOST_LABELS = 1 << 16
"""The exclusive upper limit of label values."""

LISTED_FORMATS = ("decathlon", "nnunet")
"""The layouts whose cases dataset.json defines."""
MASKS_FORMAT = "masks"
PAIRS_FORMAT = "pairs"
"""The name of the format for pairs of scans and masks in no standard layout."""

T = TypeVar("T")


class Unused(StrEnum):
    """Why a file is not read."""

    FORMAT = "in a format that is not read"
    NO_CASE = "of no case"
    NO_PATTERN = "outside the patterns of dataset.json"
    NO_CLASS = "without a class"
    NO_MASK = "without a mask"
    TEST = "for testing, without labels"
    MASK = "taken for masks"
    TABLE = "with a table that is not read"
    OTHER = "of another kind"
    EXCLUDED = "in a folder that is named for excluded scans"


class Legend(NamedTuple):
    """The mapping from the colours or numbers in a label map to label values. The default changes nothing.

    Attributes:
        colours: pairs of a colour, as 0xRRGGBB, and its value.
        numbers: pairs of a stored number and its value.
        joins_objects: the map numbers the objects of one label, so every value but 0 is read as 1.
        source: the annotation tool's file that names the colours or numbers.
    """

    colours: tuple[tuple[int, int], ...] = ()
    numbers: tuple[tuple[int, int], ...] = ()
    joins_objects: bool = False
    source: Path | None = None


class Strays(NamedTuple):
    """The pixels of a case's masks whose value belongs to no label. They are given the value of their neighbours.

    Attributes:
        shades: the commonest values or colours of these pixels, as dataset.json would give them.
        numbers: those of the values that could be a label's number, unlike the greys of a soft edge.
    """

    pixels: int = 0
    shades: tuple[str, ...] = ()
    numbers: tuple[int, ...] = ()


class Signs(NamedTuple):
    """What one case shows about whether its dataset is read as it was meant.

    Attributes:
        has_label: its mask marks something.
        is_filled: its mask has the same label in every voxel.
        skips_slices: its mask repeatedly has empty slices within a structure, and the dataset does not declare that.
        shifted_channels: the channels that look like a CT whose intercept was not applied, or was applied twice.
    """

    has_label: bool = False
    is_filled: bool = False
    skips_slices: bool = False
    shifted_channels: tuple[str, ...] = ()


class LesionLabels(NamedTuple):
    """The labels of a classified case's mask, and the names of those that make up the lesion."""

    labels: Labels
    names: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Volume:
    """An image: a file, or one channel of a file with several.

    Attributes:
        channels: the number of channels that the file should have, if that is declared.
        further: more masks of the same label, such as that of a second lesion.
        background: the stored value of the background in a label map. It is swapped with 0 on reading.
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
        name: the case's name, for the site's own log only, because it may be a patient's name.
        images: the image of each channel; some may be missing.
        label: the label map, if there is one.
        masks: instead of a label map, a file for each label.
        patient: the patient's name, if the dataset declares it.
        split: the split that the dataset declares.
        fault: the arguments of the `RefusedError` that says why the files do not make a case.
        classes: the case's class for each target where the class is known.
        lines: the line numbers of the case's rows in the table of labels.
        table: the path of the table of labels that has these rows.
        aliases: other names of the case or its patient, which an opt-out can use.
        is_blank: the case has no mask, and the dataset declares that such a scan shows no label.
        has_other_class: the case has a class that the job does not list.
        skips_slices: the dataset declares that a slice without any label was not drawn.
        may_lack_channels: a channel without a file is read as zeros.
        unread_images: the files that may be a missing channel under a wrong name.
        has_short_list: the case lists fewer files than there are channels, so the missing channel is not known.
        grid_channel: the channel onto whose grid the other files are resampled; "" if they must share a grid.
        table_patient: the patient's name in a table beside the masks, even if `patient` does not follow that table.
        declared_patient: the patient's name before another declaration joined them with others, if one has.
        lesion: what the mask's values mean, if a classifier sees only the lesion.
        needs_no_label: the job reads no labels, so the scan alone makes a case.
        checked_name: the name that `data check` shows for the scan, if a job without labels gives it another.
    """

    name: str
    images: Mapping[str, Volume]
    label: Volume | None
    masks: Mapping[str, Volume] = field(default_factory=dict)
    patient: str | None = None
    split: Split = Split.UNDECIDED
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
    table_patient: str | None = field(default=None, compare=False)
    declared_patient: str | None = field(default=None, compare=False)
    lesion: LesionLabels | None = None
    needs_no_label: bool = False
    checked_name: str | None = field(default=None, compare=False)

    @property
    def is_labelled(self) -> bool:
        """Whether the case has a scan with masks or classes, or needs none."""
        return bool(self.images and (self.label or self.masks or self.is_blank or self.classes or self.needs_no_label))

    @property
    def image_files(self) -> tuple[Path, ...]:
        """The distinct files of the case's channels. They identify the case with or without its labels."""
        return tuple(dict.fromkeys(volume.path for volume in self.images.values()))

    @property
    def legend_files(self) -> tuple[Path, ...]:
        """The annotation tool's file that names the values of the case's label map, if there is one."""
        return (self.label.legend.source,) if self.label and self.label.legend.source else ()

    @property
    def files(self) -> tuple[Path, ...]:
        """The distinct image and mask files of the case."""
        volumes = [*self.images.values(), self.label, *self.masks.values()]
        return tuple(dict.fromkeys(path for volume in volumes if volume for path in (volume.path, *volume.further)))


@dataclass(frozen=True, slots=True)
class Suspicion:
    """The patients that folders, a column or paths seem to give, although nothing declares them.

    Attributes:
        patients: the suspected patient of each case, by its first image file.
        sign: what shows them, such as "their folders". It may leave the site.
        remedy, setting: how to declare them, and the line of dataset.json for that.
        rests_on_classes: only the cases' classes make a column look like patients.
        joins_declared: it holds although the cases have declared patients.
    """

    patients: Mapping[Path, str]
    sign: str
    remedy: str
    setting: str = ""
    rests_on_classes: bool = False
    joins_declared: bool = False


@dataclass(frozen=True, slots=True)
class Origin:
    """Where a case of a pool comes from.

    Attributes:
        folder: the dataset of the case's site.
        case: the case as that dataset has it.
        patient: the patient's name in the pool.
    """

    site: str
    folder: Folder = field(repr=False)
    case: Case
    patient: str
    split: Split


@dataclass(frozen=True, slots=True)
class Folder:
    """What was found in a dataset's folder.

    Attributes:
        format: the layout as in `data.format`, or "masks" or "pairs"; for classification "table" or "folders".
        cases: the cases, sorted by name.
        channels: the channels of a complete case.
        labels: what the values in the label maps mean. For a scan in memory, use its `legend`.
        unopened: number of sub-folders that cannot be opened.
        undrawn: labels that the site declares not to have drawn.
        label_values: the labels to segment with their values in a written label map, in painting order.
        overlapping: whether a voxel can have several labels. For masks, only a scan's `legend` shows if one does.
        missing_is_empty: the site declares that a missing mask or segment means that the label is absent.
        names_labels: dataset.json names the labels, and so declares which value is the background.
        has_complete_masks: the site declares that a slice without any label is background.
        stray_masks: the paths within the dataset of the masks that are named after no scan.
        test_cases: the scans without labels that dataset.json lists for testing; they are never read.
        root: the dataset's folder.
        description: the path of dataset.json, if there is one.
        notices: warnings about the dataset's files and declarations.
        named_by: for each label that dataset.json does not declare, the cases with a mask or segment of that name.
        declares_order: dataset.json gives the painting order.
        targets: the names of the classification targets; empty for segmentation.
        has_classes: whether the values of the targets are classes. Statistics count no other values.
        declared_targets: the targets that dataset.json lists.
        table: the path of the first table of labels that was read.
        tables: all tables that were read.
        case_tables: the paths of the tables that list scans and masks.
        findings: for each target that comes from a column with several findings in a cell, that column's name.
        is_table_chosen: the table was chosen by dataset.json or by its file name, and not by its content.
        sources: where the "cases", "classes", "patients" and "split" come from, for `data check` to show.
        columns: the names of the tables' columns by their use, for `data check` to show.
        unused: the files that are not read, each with the reason.
        may_lack_channels: the dataset is read for a job that accepts cases with missing channels.
        has_distinct_patients: the site declares that cases belong to different patients, unless a source joins them.
        origins: if the dataset is a pool of other datasets, the origin of each case by its name.
        split_files: the lists and tables whose split is followed.
        split_fault: why the dataset's own split cannot be followed.
        patient_tables: the tables beside a standard layout whose patients the split keeps together.
        absent_names: the names in `split_files` that fit no case.
        ignores_labels: the dataset is read as "unlabelled", without masks and classes.
        patients_fault: why a table that would have given the cases their patients cannot be used.
        suspicions: the signs of patients that the dataset does not declare, apart from the names of the cases.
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
    names_labels: bool = False
    has_complete_masks: bool = False
    stray_masks: tuple[str, ...] = ()
    test_cases: tuple[Case, ...] = ()
    root: Path | None = None
    description: Path | None = None
    notices: tuple[SiteFinding, ...] = ()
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
    has_distinct_patients: bool = False
    origins: Mapping[str, Origin] = field(default_factory=dict)
    split_files: tuple[Path, ...] = ()
    split_fault: RefusedError | None = field(default=None, compare=False)
    patient_tables: tuple[Path, ...] = ()
    absent_names: tuple[str, ...] = ()
    ignores_labels: bool = False
    patients_fault: RefusedError | None = field(default=None, compare=False)
    suspicions: tuple[Suspicion, ...] = field(default=(), compare=False)

    @property
    def skips_slices(self) -> bool:
        """Whether the dataset declares that a slice without any label was not annotated, rather than found empty."""
        return any(case.skips_slices for case in self.cases)

    @property
    def has_masks(self) -> bool:
        """Whether the labels are masks, and not the values of targets."""
        return not (self.targets or self.ignores_labels)

    def home_of(self, case: Case) -> Folder:
        """Return the dataset whose labels a case is read with: in a pool that of its site, and otherwise this one."""
        return self.origins[case.name].folder if self.origins else self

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

    def with_source(self, topic: str, source: str) -> Folder:
        """Return a copy that records where the "classes", "patients" or "split" come from."""
        return replace(self, sources={**self.sources, topic: source})

    def is_unclassified(self, case: Case) -> bool:
        """Return whether this is a classification dataset in which the case has no known class.

        Such a case is left out without an error.
        """
        return bool(self.targets) and not case.classes


@dataclass(frozen=True, slots=True)
class Checked(Generic[T]):
    """A case with the result of reading and checking it.

    Attributes:
        values: the values in the label map; None if it cannot be read.
        problem: why the case cannot be used.
        kept: the result of the caller's function that preprocesses the scan.
        findings: the codes of the warnings about the case.
        image_digest: a hash that is equal for cases whose images have the same voxels.
        label_digest: a hash that is equal for cases with the same labels.
        copy_of: the case with the same images and labels that is used instead.
        is_flat: whether the scan is a 2D image.
        signature: the thumbnail by which near-duplicates are found. It must not leave the site.
        mask_digest: a hash of a classified case's mask, which tells apart two lesions of one scan.
        lesion_box: the start and the stop of the classified lesion along each axis; empty without a lesion.
        meaning_digest: a hash of the channels' names and of the mask by the names of its labels.
        spacing: the size of the voxels, as a text.
        unnamed: the values, colours or segments without a name that make the case unusable.
    """

    case: Case
    values: frozenset[int] | None = None
    problem: RefusedError | None = None
    kept: T | None = None
    findings: frozenset[Code] = frozenset()
    image_digest: str | None = None
    label_digest: str | None = None
    copy_of: str | None = None
    is_flat: bool = False
    strays: Strays = field(default_factory=Strays)
    signature: bytes = field(default=b"", repr=False)
    mask_digest: str = ""
    lesion_box: tuple[tuple[int, int], ...] = ()
    meaning_digest: str = ""
    spacing: str = ""
    signs: Signs = field(default_factory=Signs)
    unnamed: frozenset[str] = frozenset()

    @property
    def content(self) -> tuple[str | None, str | None, str]:
        """A value that is equal for copies, which have the same images, labels and masks."""
        return self.image_digest, self.label_digest, self.mask_digest

    @property
    def is_usable(self) -> bool:
        """Whether the case has no problem, and is not a copy of another."""
        return self.problem is None and self.copy_of is None
