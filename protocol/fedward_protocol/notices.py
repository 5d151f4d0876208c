"""The codes of warnings about data sets. Only codes and counts leave a site."""

from __future__ import annotations

from enum import StrEnum


class NoticeCode(StrEnum):
    """What is suspicious about a data set that can still be trained on."""

    # Found in the values of one site.
    NOT_HOUNSFIELD = "NotHounsfield"
    CT_NOT_DECLARED = "CtNotDeclared"
    CHANNEL_CONSTANT = "ChannelConstant"
    LABEL_NEVER_DRAWN = "LabelNeverDrawn"
    LABEL_MAP_EMPTY = "LabelMapEmpty"
    SIDES_SWAPPED = "SidesSwapped"
    SPACING_MIXED = "SpacingMixed"
    SPACING_IMPLAUSIBLE = "SpacingImplausible"
    DIMENSIONS_MIXED = "DimensionsMixed"
    STATISTICS_UNAVAILABLE = "StatisticsUnavailable"

    # Found by comparing sites.
    DIMENSIONS_DIFFER = "DimensionsDiffer"
    SPACING_DIFFERS = "SpacingDiffers"
    CHANNELS_DIFFER = "ChannelsDiffer"
    INTENSITIES_DIFFER = "IntensitiesDiffer"
    LABELS_DIFFER = "LabelsDiffer"
    LABEL_VALUES_DIFFER = "LabelValuesDiffer"
    LABEL_USE_DIFFERS = "LabelUseDiffers"
    OVERLAP_DIFFERS = "OverlapDiffers"
    VALUES_FILLED = "ValuesFilled"
    """Images hold NaN or infinity, which were replaced."""
    QFORM_USED = "QformUsed"
    """Images and labels agree in their NIfTI qform, but not in their sform."""
    SAME_PATIENT_SUSPECTED = "SamePatientSuspected"
    """The names of cases suggest that several belong to one patient."""
    PATIENT_UNKNOWN = "PatientUnknown"
    """The pattern or map of patients does not cover every case."""
    CASES_REPEATED = "CasesRepeated"
    """Cases are listed or stored more than once, and count once."""
    CASES_LEFT_OUT = "CasesLeftOut"
    """Cases are in neither the training nor the validation list."""
    CASE_COUNT_DIFFERS = "CaseCountDiffers"
    """dataset.json states another number of cases than were found."""
    NO_VALIDATION_CASES = "NoValidationCases"
    """No usable case is held out."""
    SPLIT_NOT_APPLIED = "SplitNotApplied"
    """The data set has cross-validation folds, and does not choose one."""
