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

_FEWEST_PATIENTS = 4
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

    Args:
        classes: the distinct classes of each validation patient; none in a task without classes. A class stays out
            of the sample altogether if fewer than `min_cases` of its patients would be inside it, or outside.
        fraction: the share of the patients to draw.
        seed: the seed of the job's split.
        min_cases: the `minCases` of the hospital's policy.
    """
    ranked = sorted(classes, key=lambda patient: (seed_of(seed, "validation sample", patient), patient))
    sample = set(ranked[: sample_size(len(ranked), fraction, min_cases)])
    if len(sample) == len(ranked):
        return sample
    totals = Counter(each for own in classes.values() for each in own)
    while True:
        inside = Counter(each for patient in sample for each in classes[patient])
        rare = {each for each, count in inside.items() if is_small_group(count, min_cases, others=totals[each] - count)}
        if not rare:
            return sample
        sample = {patient for patient in sample if rare.isdisjoint(classes[patient])}
