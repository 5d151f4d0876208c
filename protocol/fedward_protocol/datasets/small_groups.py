"""Decide whether a group of patients is too small for a number about it to leave the site (`privacy.minCases`).

This threshold on each released number prevents accidents. Comparing releases can still show a smaller group.
"""

from __future__ import annotations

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
