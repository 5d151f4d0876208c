"""Round the sums of a score, so that they reveal less about single patients."""

from __future__ import annotations

import math
from dataclasses import dataclass

from fedward_protocol.scores.estimates.means import Moments

DIGITS = 3
"""The decimal places with which reports and papers state a score."""

MAIN_DIGITS = 2
"""The decimal places of a site's own scores beside the secure sum of the tests."""

_SKEWNESS_DIGITS = 1
_MAX_MAGNITUDE = 2**40


@dataclass(frozen=True, slots=True)
class RoundedSum:
    """The sum of the patients' scores, rounded to the nearest multiple of `step`. It gives no confidence interval."""

    patients: int
    cases: int
    sum: int
    step: int

    @classmethod
    def of(cls, moments: Moments, step: int) -> RoundedSum:
        """Round the sum of a score that cannot be negative."""
        steps = round(moments.sum / step)
        return cls(moments.patients, moments.cases, min(max(steps * step, 0), _MAX_MAGNITUDE), step)

    @property
    def largest_error(self) -> float:
        """The largest possible difference from the exact sum."""
        return self.step / 2

    def check(self) -> None:
        """Raise ValueError if no real scores could produce these numbers."""
        if not 0 < self.patients <= self.cases <= _MAX_MAGNITUDE:
            raise ValueError("the numbers of patients and cases do not fit together")
        if self.sum > _MAX_MAGNITUDE or not self.step:
            raise ValueError("a rounded sum is too large, or has no step")


def with_reported_digits(moments: Moments) -> Moments:
    """Return the moments that follow from a score's rounded mean, standard deviation and skewness.

    The last digits of an exact sum of fractions would show their denominators, such as a patient's number of lesions.
    """
    if all(float(each).is_integer() for each in (moments.sum, moments.squares, moments.cubes)):
        # Whole numbers have no digits to hide, and scores of only 0 and 1 get Wilson's interval.
        return moments
    count = moments.patients
    variance = max(moments.squares / count - moments.mean**2, 0.0)
    third_moment = moments.cubes / count - 3 * moments.mean * variance - moments.mean**3
    mean = round(moments.mean, DIGITS)
    deviation = round(math.sqrt(variance), DIGITS)
    skewness = round(third_moment / variance**1.5, _SKEWNESS_DIGITS) if deviation else 0.0

    mean_square = mean**2 + deviation**2
    if moments.squares <= moments.sum:
        # Rounding must not make a share look like a score that can exceed 1.
        mean_square = min(mean_square, mean)
    mean_cube = mean**3 + 3 * mean * deviation**2 + skewness * deviation**3
    return Moments(count, moments.cases, count * mean, count * mean_square, count * mean_cube)
