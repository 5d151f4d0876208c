"""The traits of a data set that change the meaning of its scores. They describe no patient, and go to the hub."""

from __future__ import annotations

from collections.abc import Container
from enum import StrEnum


class Trait(StrEnum):
    """A consequence of what a hospital has declared about a whole data set."""

    PATIENTS_UNDECLARED = "PatientsUndeclared"
    SLICES_UNDRAWN = "SlicesUndrawn"


def known_traits(codes: Container[str]) -> tuple[str, ...]:
    """Return each known code once and in a fixed order, so that the list can carry nothing else."""
    return tuple(trait.value for trait in Trait if trait.value in codes)
