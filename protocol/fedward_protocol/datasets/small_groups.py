"""Decide whether a group of patients is too small for a number about it to leave the site (`privacy.minCases`).

This threshold on each released number prevents accidents. Comparing releases can still show a smaller group.
"""

from __future__ import annotations

from collections.abc import Sequence

USUAL_MIN_CASES = 5
"""The `minCases` of a policy that does not set it."""
FEWEST_CHANGES = 5
"""Counts of a whole dataset are renewed once its patients differ by this many, or by `minCases` if that is more."""


def is_small_group(size: int, min_cases: int, *, others: int = 0) -> bool:
    """Return whether a number describes too few patients to leave the site.

    Args:
        size: the patients behind the number; cases only where patients are not known. An empty group is not small.
        min_cases: the `minCases` of the hospital's policy.
        others: the number of other patients, if the total leaves too: "9 of 10 have a tumour" describes the tenth.
    """
    return 0 < size < min_cases or 0 < others < min_cases


def count_covering(patients: int, cases_by_patient: Sequence[int], cases: int, total: int) -> int:
    """Return the smallest number of a program's items that is sure to come from at least `patients` patients.

    Args:
        cases_by_patient: the number of cases of each patient, the largest first. The first `patients` suffice.
        cases: the number of all their cases, at least 1.
        total: the number of items that the program counts. If that exceeds `cases`, the program has cut them up, as
            into slices, and each case is assumed to have the same number of pieces.
    """
    of_too_few = sum(cases_by_patient[: patients - 1])
    return max(patients, of_too_few * max(total, cases) // cases + 1)
