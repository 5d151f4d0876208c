"""Draw the validation patients on whom a site compares the models of a job with `evaluation.sampleFraction`.

The delivered model is then validated on all patients. The difference between its two scores describes the patients
outside the sample, so `minCases` must hold for them too.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Hashable, Mapping

from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.plan import seed_of

USUAL_FRACTIONS = (1.0, 0.5, 0.25, 0.1, 0.05, 0.02, 0.01)
"""The fractions that automatic plans choose from. The approval of a study covers them all."""

_FEWEST_PATIENTS = 4
_FEWEST_OF_A_CLASS = 2
_GROUPS_LEFT_OUT = 4
"""A sample leaves out at least this many times `minCases` patients, because not each of them has every score."""


def sample_size(patients: int, fraction: float, min_cases: int = 0) -> int:
    """Return how many of a site's validation patients are in its sample. A small site takes all.

    A sample grows in steps of `min_cases`, so that two jobs with nearly equal fractions do not differ by one patient.
    """
    step = max(min_cases, 1)
    size = step * math.ceil(max(round(fraction * patients), _FEWEST_PATIENTS) / step)
    return size if patients - size >= _GROUPS_LEFT_OUT * step else patients


def sampled_patients(
    classes: Mapping[str, Collection[Hashable]], fraction: float, seed: int, min_cases: int = 0
) -> set[str]:
    """Draw a site's sample by a seeded hash, so that every round and every restart gets the same patients.

    The sample doubles until it has enough patients of each class, and leaves out no small group of one. Otherwise the
    rare classes would have no part in choosing the model. A class that the whole site has too few of is ignored.

    Args:
        classes: the distinct classes of each validation patient; none in a task without classes.
        fraction: the share of the patients to draw.
        seed: the seed of the job's split.
        min_cases: the `minCases` of the hospital's policy.
    """
    ranked = sorted(classes, key=lambda patient: (seed_of(seed, "validation sample", patient), patient))
    fewest = max(min_cases, _FEWEST_OF_A_CLASS)
    totals = Counter(each for own in classes.values() for each in own)
    scored = [each for each, total in totals.items() if total >= fewest]
    while (size := sample_size(len(ranked), fraction, min_cases)) < len(ranked):
        inside = Counter(each for patient in ranked[:size] for each in classes[patient])
        outside = totals - inside
        if all(inside[each] >= fewest and not is_small_group(outside[each], min_cases) for each in scored):
            break
        fraction *= 2
    return set(ranked[:size])
