"""The names of the clinical scores, which the built-in segmentation adds to Dice and the distances in a test."""

from __future__ import annotations

from collections.abc import Sequence

SENSITIVITY = "sensitivity"
PRECISION = "precision"
VOLUME_ERROR = "abs_relative_volume_error"
LESION_SENSITIVITY = "lesion_sensitivity"
FALSE_LESIONS = "false_lesions"

OF_VOXELS = (SENSITIVITY, PRECISION, VOLUME_ERROR)
OF_LESIONS = (LESION_SENSITIVITY, FALSE_LESIONS)
CLINICAL = (*OF_VOXELS, *OF_LESIONS)
"""The clinical measures, in order of priority. Each has a score for every region, and one for all regions."""

LESION_DEFINITION = 1
"""The number of today's definition of a lesion, which joins nearby fragments.

Version 0.9 counted every connected component, and has the number 0. Scores of two definitions are never averaged.
"""


def clinical_measure(name: str) -> str:
    """Return the clinical measure of a score, such as "precision" for precision_liver; empty for any other score."""
    return next((each for each in CLINICAL if name == each or name.startswith(f"{each}_")), "")


def matching_dice(name: str) -> str:
    """Return the name of the Dice of the same regions as a clinical score, such as dice_liver for precision_liver."""
    return "dice" + name.removeprefix(clinical_measure(name))


def clinical_names(regions: Sequence[str], room: int | None = None) -> list[str]:
    """Return the names of the clinical scores, or of those that fit into `room` metrics.

    The scores of all regions together come first. A measure is then given for every single region, or for none.
    """
    names = list(CLINICAL[:room])
    for measure in CLINICAL:
        if room is None or len(names) + len(regions) <= room:
            names += [f"{measure}_{region}" for region in regions]
    return names
