"""Errors, warnings and notes: their one type, and their codes. Of a dataset, only codes and counts leave a site."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Literal

from pydantic import Field

from fedward_protocol.records import Record
from fedward_protocol.text import listed

Severity = Literal["error", "warning", "note"]
"""An error has ended the job, a warning needs action, and a note matters to whoever quotes the result."""
SEVERITIES: tuple[Severity, ...] = ("error", "warning", "note")

SEE_CHECK = " `fedward data check` prints the line to copy."
"""Takes the place of a line for dataset.json wherever that line, which may name files or columns, is not shown."""


class Code(StrEnum):
    """What is suspicious about a dataset that can still be trained on."""

    # Found in the values of one site.
    NOT_HOUNSFIELD = "NotHounsfield"
    CT_NOT_DECLARED = "CtNotDeclared"
    CHANNEL_CONSTANT = "ChannelConstant"
    LABEL_NEVER_DRAWN = "LabelNeverDrawn"
    LABEL_MAP_EMPTY = "LabelMapEmpty"
    LABEL_COVERS_MOST = "LabelCoversMost"
    LABEL_IS_SPECK = "LabelIsSpeck"
    MASK_SUSPECTED = "MaskSuspected"
    SIDES_SWAPPED = "SidesSwapped"
    SPACING_IMPLAUSIBLE = "SpacingImplausible"
    STATISTICS_UNAVAILABLE = "StatisticsUnavailable"
    LABEL_NAME_WITHHELD = "LabelNameWithheld"
    CLASS_TINY = "ClassTiny"
    CLASS_UNKNOWN = "ClassUnknown"
    CLASS_NOT_IN_JOB = "ClassNotInJob"
    CELLS_UNCLEAR = "CellsUnclear"
    CHANNELS_ASSUMED = "ChannelsAssumed"
    STRAY_PIXELS = "StrayPixels"
    PALETTES_DIFFER = "PalettesDiffer"
    CHANNEL_COPIED = "ChannelCopied"
    CHANNEL_MISSING = "ChannelMissing"
    SLICES_BLANK = "SlicesBlank"
    VALUES_EXTREME = "ValuesExtreme"
    LABEL_ON_BLANK = "LabelOnBlank"
    LABEL_INTENSITY_UNUSUAL = "LabelIntensityUnusual"
    SLICES_SKIPPED = "SlicesSkipped"
    OUTLINES_UNFILLED = "OutlinesUnfilled"
    MASKS_MISPLACED = "MasksMisplaced"

    # Found in the opt-outs. An inspection reports them apart from the warnings that can be shared.
    OPT_OUT_UNKNOWN = "OptOutUnknown"
    OPT_OUT_UNCLEAR = "OptOutUnclear"

    # Found by comparing sites.
    DIMENSIONS_DIFFER = "DimensionsDiffer"
    CHANNELS_DIFFER = "ChannelsDiffer"
    INTENSITIES_DIFFER = "IntensitiesDiffer"
    LABELS_DIFFER = "LabelsDiffer"
    LABEL_VALUES_DIFFER = "LabelValuesDiffer"
    OVERLAP_DIFFERS = "OverlapDiffers"
    CLASSES_DIFFER = "ClassesDiffer"
    CHANNEL_ORDER_DIFFERS = "ChannelOrderDiffers"
    CLASS_ORDER_DIFFERS = "ClassOrderDiffers"
    VALUES_FILLED = "ValuesFilled"
    """Images hold NaN or infinity, which were replaced."""
    FILES_UNUSED = "FilesUnused"
    """Image files belong to no case, channel or label."""
    FIELDS_NOT_APPLIED = "FieldsNotApplied"
    """dataset.json has fields that do not fit the folder's layout."""
    LABELS_ASSUMED = "LabelsAssumed"
    """The files do not show what the label values mean."""
    NAMES_MATCHED = "NamesMatched"
    """An external site's only channel or label counts as the model's. No inspection reports this."""
    LABELS_AUTOMATIC = "LabelsAutomatic"
    """A program has made the labels of some cases."""
    UNDRAWN_LABEL_PRESENT = "UndrawnLabelPresent"
    """A label that is declared as undrawn occurs."""
    SEGMENTS_ABSENT = "SegmentsAbsent"
    """Segmentations lack the segment of a label."""
    LESION_ABSENT = "LesionAbsent"
    """A job classifies lesions, and a case has no mask of one."""
    SEVERAL_LESIONS = "SeveralLesions"
    """A job classifies lesions, and a case's mask has more than one."""
    EXIF_APPLIED = "ExifApplied"
    """Images and labels differ in their EXIF orientation."""
    COLOUR_DROPPED = "ColourDropped"
    """Colour images are read as grey."""
    QFORM_USED = "QformUsed"
    """A NIfTI sform contradicts the file's voxel size or the case's other files, so the qform counts."""
    VOXEL_SIZE_ASSUMED = "VoxelSizeAssumed"
    """Of a NIfTI file's sform and pixdim, only one has a voxel size other than 1."""
    CHANNEL_PADDED = "ChannelPadded"
    """A resampled channel covers only a part of the case's grid."""
    LABEL_OUTSIDE_CHANNEL = "LabelOutsideChannel"
    """A label lies where a resampled channel has no values."""
    LABEL_CUT_OFF = "LabelCutOff"
    """A resampled mask has labels beyond the case's grid."""
    SAME_PATIENT_SUSPECTED = "SamePatientSuspected"
    """Names, folders or a column suggest that several cases belong to one patient."""
    PATIENT_UNKNOWN = "PatientUnknown"
    """Only some cases have a declared patient, or a table of patients cannot be read."""
    CASES_REPEATED = "CasesRepeated"
    """Cases are listed or stored more than once, and count once."""
    NEAR_COPIES = "NearCopies"
    """Cases that count as different patients have nearly the same scan."""
    CASES_LEFT_OUT = "CasesLeftOut"
    """Cases are in neither the training nor the validation list."""
    SET_ASIDE_UNKNOWN = "SetAsideUnknown"
    """dataset.json sets aside cases that are not in the folder."""
    CASE_COUNT_DIFFERS = "CaseCountDiffers"
    """dataset.json states another number of cases than were found."""
    NO_VALIDATION_CASES = "NoValidationCases"
    """No usable case is held out."""
    SPLIT_NOT_APPLIED = "SplitNotApplied"
    """The dataset has cross-validation folds, and does not choose one."""
    GEOMETRY_MISSING = "GeometryMissing"
    """Headers have no position, unlike those of the other scans or of the model's training."""

    # Found by comparing a scan with a trained model.
    GEOMETRY_ASSUMED = "GeometryAssumed"
    """A header has no position, which may be true of the model's training scans too."""
    SPACING_UNLIKE_TRAINING = "SpacingUnlikeTraining"
    SIZE_UNLIKE_TRAINING = "SizeUnlikeTraining"
    VIEW_ASSUMED = "ViewAssumed"
    """A model resizes an image of an unusual size, which is right only if it shows the view of the training images."""
    INTENSITIES_UNLIKE_TRAINING = "IntensitiesUnlikeTraining"
    SCAN_UNLIKE_TRAINING = "ScanUnlikeTraining"


class Finding(Record):
    """An error, a warning or a note. It names no case and no file, because logs and reports are passed on."""

    code: str
    severity: Severity = "warning"
    sites: tuple[str, ...] = ()
    """The sites that the finding concerns; empty if it concerns the whole run."""
    message: str
    remedy: str = ""
    count: int = Field(default=0, ge=0, lt=2**64, exclude_if=lambda value: not value)
    """How many cases, or else how many files or fields, it concerns; 0 if that is unknown or withheld."""
    alternatives: tuple[str, ...] = Field(default=(), exclude_if=lambda value: not value)
    """The statements that `message` joins, if each of the cases has only some of them."""
    shown_in: str = Field(default="", exclude_if=lambda value: not value)
    """The table, or the code of another finding, that pages and terminal show instead of this finding."""

    @property
    def needs_action(self) -> bool:
        return self.severity != "note"

    @property
    def where(self) -> str:
        """The finding's sites as text. A long list is cut short, with the number of the remaining sites."""
        return listed(self.sites, 6)

    def changed(self, **fields: object) -> Finding:
        """Return a copy with other values of these fields."""
        return self.model_copy(update=fields)

    def __str__(self) -> str:
        text = f"{self.message} {self.remedy}".rstrip()
        return f"{self.where}: {text}" if self.sites else text


@dataclass(frozen=True, slots=True)
class SiteFinding:
    """A finding about a dataset, with the names and details that must stay at its site. Only `finding` may leave.

    Attributes:
        cases: the names of the cases that it concerns.
        hint: the line of dataset.json, or the files, that the remedy refers to.
        is_about_unread_file: a file that may declare patients or a split cannot be read, which concerns programs too.
        misread_targets: the targets that cannot be predicted until the dataset follows the remedy.
    """

    finding: Finding
    cases: tuple[str, ...] = ()
    hint: str = ""
    is_about_unread_file: bool = field(default=False, compare=False)
    misread_targets: tuple[str, ...] = field(default=(), compare=False)

    @classmethod
    def of(
        cls,
        code: str,
        count: int,
        message: str,
        remedy: str,
        cases: tuple[str, ...] = (),
        hint: str = "",
        *,
        is_about_unread_file: bool = False,
    ) -> SiteFinding:
        """Return a warning. Its `remedy` may end with a colon, which introduces the `hint`."""
        if remedy.endswith(":"):
            remedy += SEE_CHECK
        return cls(Finding(code=code, count=count, message=message, remedy=remedy), cases, hint, is_about_unread_file)

    @property
    def code(self) -> str:
        return self.finding.code

    @property
    def count(self) -> int:
        return self.finding.count

    @property
    def message(self) -> str:
        return self.finding.message

    @property
    def remedy(self) -> str:
        """The remedy for places in which `hint` follows it."""
        return self.finding.remedy.removesuffix(SEE_CHECK) if self.hint else self.finding.remedy

    def changed(self, **fields: object) -> SiteFinding:
        """Return a copy whose `finding` has other values of these fields."""
        return replace(self, finding=self.finding.changed(**fields))


def finding_about(
    cases: Sequence[str], code: Code, message: str, remedy: str, hint: str = ""
) -> tuple[SiteFinding, ...]:
    """Return one warning about these cases, or none if there are none."""
    return (SiteFinding.of(code, len(cases), message, remedy, tuple(cases), hint),) if cases else ()
