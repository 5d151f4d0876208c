"""A case, which is one row of a dataset's table, with its files and the result of checking them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path
from typing import Generic, NamedTuple, TypeVar

from fedward_protocol.findings import Code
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
TABLE_FORMAT = "table"
FOLDERS_FORMAT = "folders"
PAIRS_FORMAT = "pairs"
"""The name of the format for pairs of scans and masks in no standard layout."""

T = TypeVar("T")


class Exclusion(StrEnum):
    """Why a case is never used, such as an opt-out. If several reasons hold, the one listed first here is given."""

    OPTED_OUT = "its patient has opted out, or may be meant by an unclear opt-out"
    SET_ASIDE = "it is set aside"
    NO_CLASS = "it has no class"
    TEST_SCAN = "it is listed as a test scan whose labels are not read"
    NO_PATIENT = "its patient is unknown, and may have opted out or be held out"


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
        exclusion: why the case is never used. Only `Dataset.declared` knows this.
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
    exclusion: Exclusion | None = field(default=None, kw_only=True)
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
    def patient_or_name(self) -> str:
        """The name under which the case counts as a patient. Without a declared patient, that is its own."""
        return self.patient or self.name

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
