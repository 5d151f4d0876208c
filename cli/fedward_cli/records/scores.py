"""The scores of the final model, as `result.json` lists them."""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import ClassVar, Literal

from pydantic import Field

from fedward_cli.records.files import Amount, Count, Value
from fedward_protocol.records import Record
from fedward_protocol.scores.clinical import CLINICAL
from fedward_protocol.scores.presence import BY_PRESENCE, FOUND_HD95, MISSED, WHERE_PRESENT

Split = Literal["test", "external", "validation"]
SPLITS: tuple[Split, ...] = ("test", "external", "validation")
"""The splits in the order in which they are shown."""

OverlapState = Literal["found", "unknown"]
"""A doubt about a test: the model has seen some of its patients, or that could not be ruled out."""

Statistic = Literal["mean", "pooled", "mean of classes", "mean of sites", "gain", "within sites"]

CALIBRATION_INTERCEPT, CALIBRATION_SLOPE = "calibration_intercept", "calibration_slope"

ANY_LABEL = "any finding"
"""The label of the scores of a segmentation's regions as one. No region's name has a space."""

UNBOUNDED = 1.0
"""The `error_bound` of a proportion whose error is unknown."""


class Score(Record):
    """The value of one metric on one split, with its 95% CI. A number that is unknown is None."""

    counted: ClassVar[str] = "patient"
    """The unit that the field `patients` counts: "patient" or "case"."""
    case_noun: ClassVar[str] = "case"
    """The unit that the field `cases` counts: "case" or "patient"."""

    split: Split
    site: str = ""
    """The site's name; empty for all sites of the split together."""
    metric: str
    label: str = ""
    """The region or class that was scored; empty for a score over all of them."""
    statistic: Statistic = "mean"
    """How the value was computed. A "gain" is the final model's score minus that of a model trained alone."""
    value: Value
    low: Value | None = None
    high: Value | None = None
    patients: Count | None = None
    cases: Count | None = None
    binning_error: Amount | None = None
    """An estimate of how far a pooled AUC, or a coefficient of calibration, may be from that of the exact scores."""
    has_noise: bool = False
    """Whether the sites added privacy noise to the score and to `patients`. The interval accounts for that noise."""
    error_bound: Amount | None = None
    """The largest possible error of a proportion, such as a sensitivity, that had to be estimated from histograms.

    This is the case if the sites did not count their predictions at the final decision threshold. A segmentation's
    clinical score has a bound if a site sent only a rounded sum.
    """
    mean_without: tuple[str, ...] = ()
    """The sites that are missing from this mean: they evaluated the split, but did not send this score."""
    lesion_definition: Count | None = None
    """The `LESION_DEFINITION` of a lesion-wise score; None for that of version 0.9, and for all other scores."""
    digits: Count | None = Field(None, exclude_if=lambda value: value is None)
    """The decimal places to which a site has rounded a score that it sent beside the secure sum of the tests."""

    @property
    def known_digits(self) -> int | None:
        """The decimal places that a rounded score has, or a mean of rounded sums; None for any other score."""
        if self.error_bound and self.statistic in ("mean", "mean of sites"):
            return max(1, math.floor(-math.log10(2 * self.error_bound) + 1e-9))
        return self.digits

    @property
    def averages_within_patients(self) -> bool:
        """Whether each patient counts once in this mean, although some of them have several cases."""
        return self.statistic == "mean" and bool(self.patients and self.cases) and self.patients != self.cases


def with_clinical_scores_last(scores: Iterable[Score]) -> tuple[Score, ...]:
    """Order a segmentation's scores. Programs read them by position, so the rows of a later release come last."""

    def position(score: Score) -> tuple[bool, bool, bool]:
        if score.label == ANY_LABEL or score.metric in (FOUND_HD95, MISSED):
            return True, True, True
        is_by_presence = score.metric in BY_PRESENCE and score.statistic != "gain"
        is_later = not is_by_presence and score.metric in (*BY_PRESENCE, *WHERE_PRESENT.values())
        return is_later, is_by_presence, score.metric in CLINICAL

    return tuple(sorted(scores, key=position))


class ScoreOfCases(Score):
    """A score whose sample size counts cases, because a dataset does not declare the patient of each case."""

    counted: ClassVar[str] = "case"


class ScoreOfPatients(Score):
    """A score of a classifier whose classes belong to patients, so that each scored case is a patient."""

    case_noun: ClassVar[str] = "patient"


class SubgroupScore(Score):
    """A score of one subgroup of the test patients, pooled over the `sites` that sent it.

    The subgroup is the patients who have the value `subgroup` in the table column `column`, such as "F" in "sex".
    """

    column: str
    subgroup: str
    sites: tuple[str, ...]
    absent_sites: Count = 0
    """How many of the `sites` have withheld the subgroup from a secure sum, which does not show their names."""


class PartialScore(Score):
    """A score of several `sites` together. It is no overall score, because the sites `withheld_by` have kept it."""

    sites: tuple[str, ...]
    withheld_by: tuple[str, ...]


class MistakenCases(Record):
    """A cell of a site's confusion matrix: its cases of the class `label` for which `called` was predicted.

    The cells of a secure sum's total have no `site`.
    """

    split: Split
    site: str
    label: str
    called: str
    cases: Count


class RocCurve(Record):
    """The ROC curve of all sites' cases of a split."""

    split: Split
    label: str = ""
    points: tuple[tuple[Amount, Amount, Amount], ...]
    """Threshold, sensitivity and specificity."""
    error_bound: Amount | None = None
    """The largest error that a point can have because sites merged histogram bins; None if that is unknown."""


class CalibrationCurve(Record):
    """How often cases of a split are positive, in groups of similar probabilities."""

    split: Split
    label: str = ""
    points: tuple[tuple[Amount, Amount, Count], ...]
    """Mean probability, share of positive cases, and number of cases."""
    details: tuple[tuple[Amount, Amount, Amount, Amount], ...] = ()
    """Four further numbers for each of `points`.

    They are the lower and upper limits of the interval of the share of positive cases, the probability at which the
    next group begins, and the largest possible error of that share.
    """


class Heterogeneity(Record):
    """How much a score differs between the sites of a split beyond chance."""

    split: Split
    metric: str
    label: str = ""
    sites: Count
    q: Amount
    """Cochran's Q."""
    i_squared: Amount
