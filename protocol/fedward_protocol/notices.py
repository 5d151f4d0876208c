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
