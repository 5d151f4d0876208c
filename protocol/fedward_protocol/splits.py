"""Name the splits of a site's cases."""

from __future__ import annotations

from enum import StrEnum


class Split(StrEnum):
    """The use that a case has. The values are stored in cohorts and pools, and shown to users."""

    TRAINING = "training"
    VALIDATION = "validation"
    TEST = "test"
    UNUSED = "unused"
    """The case is unreadable, a duplicate, or left out."""
    UNDECIDED = "undecided"
    """The dataset declares no split for the case, so each job draws one."""

    @property
    def is_used(self) -> bool:
        return self in USED_SPLITS


USED_SPLITS = (Split.TRAINING, Split.VALIDATION, Split.TEST)
HELD_OUT_SPLITS = (Split.VALIDATION, Split.TEST)
