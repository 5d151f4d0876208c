"""Properties of a whole dataset that a reader of its scores must know, such as that only some slices are drawn.

They are sent to the hub. Only `NO_FINDINGS` says anything about a single patient.
"""

from __future__ import annotations

from collections.abc import Container
from enum import StrEnum

from fedward_protocol.findings import Code

DECLARE_PATIENTS = (
    'name each case\'s patient in labels.csv or dataset.json, or add "oneCasePerPatient": true to dataset.json if no '
    "patient has two cases"
)
"""The remedy for a dataset that does not declare its patients."""


class Trait(StrEnum):
    """A property of a whole dataset. Only the segmentation of 2D images states the unit of its distances."""

    PATIENTS_UNDECLARED = Code.PATIENTS_UNDECLARED.value
    SLICES_UNDRAWN = Code.SLICES_UNDRAWN.value
    DISTANCES_IN_PIXELS = "DistancesInPixels"
    DISTANCES_IN_RESIZED_PIXELS = "DistancesInResizedPixels"
    """Distances are measured at the size to which the model resizes its images."""
    DISTANCES_IN_MILLIMETRES = "DistancesInMillimetres"
    MAY_WITHHOLD_SCORES = "MayWithholdScores"
    """The gateway adds this under `minCases`. The aggregator adds it for a gateway that is too old to do so."""
    TEST_TOO_SMALL = "TestTooSmall"
    """A program's test, or one that would be summed, has fewer than `minCases` patients. It stays for that alone."""
    NO_FINDINGS = "NoFindings"
    """No mask has a label that the job trains, which lowers the site's weight. The gateway decides if this leaves."""


GATEWAY_TRAITS = frozenset({Trait.MAY_WITHHOLD_SCORES, Trait.TEST_TOO_SMALL})
"""The traits that follow from the hospital's policy, and that a trainer cannot claim."""


def known_traits(codes: Container[str]) -> tuple[str, ...]:
    """Return the trait codes among `codes`, each once and in a fixed order, so that the list can leak nothing else."""
    return tuple(trait.value for trait in Trait if trait.value in codes)
