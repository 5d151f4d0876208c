"""Errors, warnings and notes: their one type, and a row for each code.

To add a warning:

1. Give its code a row in `Code`, with a sentence if it is about a dataset. Only that code and a count leave a site.
2. Make a `Finding` where the fact is found. About a dataset, use `finding_about`, whose `SiteFinding` keeps the names
   of cases and files apart. About a job's settings, use `doubt`.
3. Print it with `View.warn`, or make its text for the terminal with `Finding.line`.
4. If users see the code, add it to docs/reference/troubleshooting.md.

Decide by a finding's code and its marks, and never by its words.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Flag, StrEnum, auto
from typing import Literal, Self

from pydantic import Field

from fedward_protocol.records import Record
from fedward_protocol.text import listed

Severity = Literal["error", "warning", "note"]
"""An error has ended the job, a warning needs action, and a note matters to whoever quotes the result."""
SEVERITIES: tuple[Severity, ...] = ("error", "warning", "note")

SEE_CHECK = " `fedward data check` prints the line to copy."
"""Takes the place of a line for dataset.json wherever that line, which may name files or columns, is not shown."""


class Mark(Flag):
    """How the findings with a code are shown. Without a mark they are shown everywhere, so none is hidden by chance."""

    NONE = 0
    FIRST = auto()
    """Listed first, because an opt-out may have been ignored, or all other findings rest on faulty or missing data."""
    NOTE = auto()
    """Only a note in a run, because sound runs have it too."""
    QUIET = auto()
    """As a note it casts no doubt on a score, so the terminal leaves it to the report."""
    TABULATED = auto()
    """As a note it is replaced by the table of the sites' classes."""
    UNDERMINES = auto()
    """Wrong labels or data leakage. It follows the scores even if it was printed before training."""
    BIAS = auto()
    """As a note it means that the data may bias the scores, so a comparison of runs shows it too."""
    ASSUMPTION = auto()
    """It shows no fault of a scan, but only what could not be checked."""

    @property
    def codes(self) -> tuple[Code, ...]:
        """The codes with this mark, in the order of their rows."""
        return tuple(code for code in Code if code.marks & self)


class Code(StrEnum):
    """A row for each code: its text, its sentence and its marks.

    Each code about a dataset has a sentence, because a hub receives no message. A code that only one module uses, and
    that has neither a sentence nor a mark, needs no row.
    """

    sentence: str
    marks: Mark

    def __new__(cls, text: str, sentence: str = "", marks: Mark = Mark.NONE) -> Self:
        code = str.__new__(cls, text)
        code._value_ = text
        code.sentence = sentence
        code.marks = marks
        return code

    # The first of their severity, in this order.
    OPT_OUT_UNKNOWN = "OptOutUnknown", "a line of the opt-outs fits no patient", Mark.FIRST
    OPT_OUT_UNCLEAR = "OptOutUnclear", "a line of the opt-outs fits several patients, or fits only nearly", Mark.FIRST
    RESULT_OUTDATED = "ResultOutdated", "", Mark.FIRST
    INITIAL_VALUES_LOST = "InitialValuesLost", "", Mark.FIRST
    MODEL_NOT_FITTED = "ModelNotFitted", "", Mark.FIRST
    MASKS_MIRRORED = "MasksMirrored", "", Mark.FIRST | Mark.UNDERMINES
    MASKS_TRANSPOSED = "MasksTransposed", "", Mark.FIRST | Mark.UNDERMINES
    MASKS_SHIFTED = "MasksShifted", "", Mark.FIRST | Mark.UNDERMINES
    LABELS_SWAPPED = "LabelsSwapped", "", Mark.FIRST | Mark.UNDERMINES
    SLICES_SKIPPED = "SlicesSkipped", "a label has empty slices between drawn ones", Mark.FIRST | Mark.UNDERMINES
    WRONG_LABELS_LEARNT = "WrongLabelsLearnt", "", Mark.FIRST
    GEOMETRY_MISSING = "GeometryMissing", "some volumes have no position in their header", Mark.FIRST
    INTENSITIES_UNLIKE_TRAINING = "IntensitiesUnlikeTraining", "intensities are unlike the training's", Mark.FIRST

    # Found in a site's scans.
    NOT_HOUNSFIELD = "NotHounsfield", "a CT channel does not look like Hounsfield units"
    CT_NOT_DECLARED = "CtNotDeclared", "a channel looks like a CT, but is not read as one"
    CHANNEL_CONSTANT = "ChannelConstant", "a channel has a single value"
    CHANNELS_ASSUMED = "ChannelsAssumed", "numbered 2D images were read as channels, and may be frames"
    CHANNEL_COPIED = "ChannelCopied", "two channels of a case are the same image"
    CHANNEL_MISSING = "ChannelMissing", "cases have no file for a channel"
    CHANNEL_PADDED = "ChannelPadded", "a resampled channel covers only a part of its case"
    SLICES_BLANK = "SlicesBlank", "a channel has blank slices between others"
    VALUES_EXTREME = "ValuesExtreme", "a channel has voxels far from its other values"
    VALUES_FILLED = "ValuesFilled", "NaN or infinity in images was replaced"
    MASK_SUSPECTED = "MaskSuspected", "some scans have so few values that they may be masks"
    COLOUR_DROPPED = "ColourDropped", "colour images are read as greyscale"
    EXIF_APPLIED = "ExifApplied", "images and their masks differ in their EXIF orientation"
    QFORM_USED = "QformUsed", "a NIfTI file's sform is implausible, so its qform was used"
    VOXEL_SIZE_ASSUMED = "VoxelSizeAssumed", "only one of a NIfTI file's sform and pixdim has a voxel size"
    SPACING_IMPLAUSIBLE = "SpacingImplausible", "a volume is implausibly small or large"

    # Found in a site's masks and classes.
    LABEL_NEVER_DRAWN = "LabelNeverDrawn", "a declared label is in no case"
    LABEL_MAP_EMPTY = "LabelMapEmpty", "a mask contains only background"
    LABEL_COVERS_MOST = "LabelCoversMost", "a label covers most of a scan"
    LABEL_IS_SPECK = "LabelIsSpeck", "a mask is far smaller than is usual for its label"
    LABEL_ON_BLANK = "LabelOnBlank", "a label lies in a blank part of its scan"
    LABEL_INTENSITY_UNUSUAL = "LabelIntensityUnusual", "a label lacks its usual intensity", Mark.NOTE | Mark.QUIET
    LABEL_OUTSIDE_CHANNEL = "LabelOutsideChannel", "a label lies where a resampled channel has no values"
    LABEL_CUT_OFF = "LabelCutOff", "a resampled mask has labels beyond its scan"
    LABEL_NAME_WITHHELD = "LabelNameWithheld", "a name of a label or class is withheld", Mark.TABULATED
    LABELS_ASSUMED = "LabelsAssumed", "the files do not show what the label values mean"
    LABELS_AUTOMATIC = "LabelsAutomatic", "software has made the labels of some cases"
    UNDRAWN_LABEL_PRESENT = "UndrawnLabelPresent", "a label that is declared as undrawn occurs"
    SEGMENTS_ABSENT = "SegmentsAbsent", "segmentations lack the segment of a label"
    SIDES_SWAPPED = "SidesSwapped", "left labels lie on the patient's right"
    STRAY_PIXELS = "StrayPixels", "soft edges or single pixels have values of no label"
    PALETTES_DIFFER = "PalettesDiffer", "masks pair palette indices and colours differently"
    OUTLINES_UNFILLED = "OutlinesUnfilled", "a label is an outline that is not filled"
    MASKS_MISPLACED = "MasksMisplaced", "the masks may be mirrored, transposed or those of other cases"
    LESION_ABSENT = "LesionAbsent", "a case has no mask of the lesion to classify"
    SEVERAL_LESIONS = "SeveralLesions", "a mask has several lesions, and only the largest is classified"
    CLASS_TINY = "ClassTiny", "a class has very few patients", Mark.TABULATED
    CLASS_UNKNOWN = "ClassUnknown", "some scans have no class"
    CLASS_NOT_IN_JOB = "ClassNotInJob", "cases have a class that the job does not name"
    CELLS_UNCLEAR = "CellsUnclear", "cells of a table of classes may be misread"

    # Found in a site's files, patients and split.
    FILES_UNUSED = "FilesUnused", "some files belong to no case, or are not used"
    FIELDS_NOT_APPLIED = "FieldsNotApplied", "fields of dataset.json do not fit the folder's layout"
    CASE_COUNT_DIFFERS = "CaseCountDiffers", "the declared number of cases differs from the number found"
    CASES_REPEATED = "CasesRepeated", "cases are listed or stored twice, and count once", Mark.NOTE
    CASES_LEFT_OUT = "CasesLeftOut", "the declared split omits cases"
    SET_ASIDE_UNKNOWN = "SetAsideUnknown", "dataset.json sets aside cases that are not in the folder"
    SAME_PATIENT_SUSPECTED = "SamePatientSuspected", "several cases seem to belong to one patient", Mark.UNDERMINES
    PATIENT_UNKNOWN = "PatientUnknown", "the patient of some cases is unknown", Mark.UNDERMINES
    NEAR_COPIES = "NearCopies", "different patients have nearly the same scan", Mark.QUIET | Mark.UNDERMINES
    SPLIT_NOT_APPLIED = "SplitNotApplied", "a split that the dataset seems to have is not used", Mark.UNDERMINES
    NO_VALIDATION_CASES = "NoValidationCases", "no usable case is held out"
    STATISTICS_UNAVAILABLE = "StatisticsUnavailable", "the dataset's channels or labels exceed the limits of statistics"

    # Found by comparing sites.
    DIMENSIONS_DIFFER = "DimensionsDiffer", "some sites have 2D images, and others have volumes"
    CHANNELS_DIFFER = "ChannelsDiffer", "the sites have different channels"
    INTENSITIES_DIFFER = "IntensitiesDiffer", "the sites' intensities are on different scales"
    LABELS_DIFFER = "LabelsDiffer", "the sites have different labels"
    OVERLAP_DIFFERS = "OverlapDiffers", "labels overlap only at some sites"
    CLASSES_DIFFER = "ClassesDiffer", "the sites have different classes", Mark.TABULATED
    LABEL_VALUES_DIFFER = "LabelValuesDiffer", "the sites give one label different values"
    CHANNEL_ORDER_DIFFERS = "ChannelOrderDiffers", "the sites number their channels differently"
    CLASS_ORDER_DIFFERS = "ClassOrderDiffers", "the sites number their classes differently"

    # Found by comparing a site's data with a trained model.
    NAMES_MATCHED = "NamesMatched", "a site's only channel or label counts as the model's", Mark.NOTE
    GEOMETRY_ASSUMED = "GeometryAssumed", "a header has no position, so its geometry is assumed", Mark.ASSUMPTION
    VIEW_ASSUMED = "ViewAssumed", "images of an unusual size were resized", Mark.ASSUMPTION
    SPACING_UNLIKE_TRAINING = "SpacingUnlikeTraining", "the spacing is far from that of the training scans"
    SIZE_UNLIKE_TRAINING = "SizeUnlikeTraining", "the size is far from that of the training images"
    SCAN_UNLIKE_TRAINING = "ScanUnlikeTraining", "scans are unlike the training scans"

    # Found in a run.
    MASKS_WIDER = "MasksWider", "", Mark.UNDERMINES
    MASKS_NARROWER = "MasksNarrower", "", Mark.UNDERMINES
    DISAGREEMENT_UNEXPLAINED = "DisagreementUnexplained", "", Mark.UNDERMINES
    MODEL_POOR_AT_SITE = "ModelPoorAtSite", "", Mark.UNDERMINES
    LABELS_CONTRADICTED = "LabelsContradicted", "", Mark.QUIET
    LABELS_NOT_REPORTED = "LabelsNotReported", "", Mark.QUIET
    CASES_SET_ASIDE = "CasesSetAside", "", Mark.BIAS
    PATIENTS_UNDECLARED = "PatientsUndeclared", "", Mark.BIAS
    SLICES_UNDRAWN = "SlicesUndrawn", "", Mark.BIAS
    OVERLAP_UNKNOWN = "OverlapUnknown", "", Mark.NOTE | Mark.BIAS
    SEEN_CASES_LEFT_OUT = "SeenCasesLeftOut", "", Mark.NOTE
    DATA_CHANGED = "DataChanged"
    NOT_EVALUATED = "NotEvaluated"
    SETTINGS_DOUBTFUL = "SettingsDoubtful"
    FROZEN_TENSORS_CHANGED = "FrozenTensorsChanged"

    # Only printed by the command.
    MEMORY_SHORT = "MemoryShort"
    COMPARISON_LIMITED = "ComparisonLimited"


SENTENCES: Mapping[str, str] = {code: code.sentence for code in Code if code.sentence}
"""The codes that a dataset's inspection may report, with their sentences."""


class Finding(Record):
    """An error, a warning or a note.

    Unless it is only printed, it names no case and no file, because logs and reports are passed on.
    """

    code: str
    severity: Severity = "warning"
    sites: tuple[str, ...] = ()
    """The sites that the finding concerns; empty if it concerns the whole run."""
    message: str
    remedy: str = ""
    count: int = Field(default=0, ge=0, lt=2**64, exclude_if=lambda value: not value)
    """How many cases, or else how many files or fields, it concerns; 0 if that is unknown or withheld."""
    are_skipped: bool = Field(default=False, exclude_if=lambda value: not value)
    """Whether these cases are left out."""
    alternatives: tuple[str, ...] = Field(default=(), exclude_if=lambda value: not value)
    """The statements that `message` joins, if each of the cases has only some of them."""
    shown_in: str = Field(default="", exclude_if=lambda value: not value)
    """The table, or the code of another finding, that pages and terminal show instead of this finding."""

    # Otherwise `"word" in finding` would search pydantic's pairs of fields, and always be false.
    __contains__ = None

    @property
    def needs_action(self) -> bool:
        return self.severity != "note"

    @property
    def cause(self) -> tuple[str, str, Severity]:
        """What findings have in common if they are shown as one: they are of one kind, and ask for the same."""
        return self.code, self.remedy, self.severity

    @property
    def where(self) -> str:
        """The finding's sites as text. A long list is cut short, with the number of the remaining sites."""
        return listed(self.sites, 6)

    def changed(self, **fields: object) -> Finding:
        """Return a copy with other values of these fields."""
        return self.model_copy(update=fields)

    @property
    def text(self) -> str:
        """The message and the remedy, without the sites."""
        # A log or a condition has a statement without a full stop, and a report has whole sentences.
        separator = " " if self.message.endswith(".") else "; "
        return separator.join(filter(None, (self.message, self.remedy)))

    def line(self, text: str = "") -> str:
        """Return the finding as the terminal shows it, after its severity. A `text` replaces the finding's own."""
        return f"{self.severity}: {text or self}"

    def __str__(self) -> str:
        return f"{self.where}: {self.text}" if self.sites else self.text


def doubt(statement: str, remedy: str = "") -> Finding:
    """Return a warning about a job's settings, with which it runs, but perhaps not as meant."""
    return Finding(code=Code.SETTINGS_DOUBTFUL, message=statement, remedy=remedy)


def comparison_warning(statement: str, remedy: str = "") -> Finding:
    """Return a warning that a comparison of runs or folds leaves something out, or may mislead."""
    return Finding(code=Code.COMPARISON_LIMITED, message=statement, remedy=remedy)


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
