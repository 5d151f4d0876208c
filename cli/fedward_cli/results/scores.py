"""The scores of the delivered model, as `result.json` lists them."""

from __future__ import annotations

from typing import Literal

from fedward_cli.results.records import Amount, Count, Record, Value

Split = Literal["test", "external", "validation"]
SPLITS: tuple[Split, ...] = ("test", "external", "validation")
"""The splits in the order in which they are shown."""

Statistic = Literal["mean", "pooled", "mean of classes", "mean of sites", "gain", "within sites"]


class Score(Record):
    """One figure with its 95 % interval. What is unknown is None."""

    split: Split
    site: str = ""
    """The site's name; empty for all sites of the split together."""
    metric: str
    label: str = ""
    """A region or class; empty for all."""
    statistic: Statistic = "mean"
    """A gain is the delivered model's score minus that of the model which a site trained alone."""
    value: Value
    low: Value | None = None
    high: Value | None = None
    patients: Count | None = None
    cases: Count | None = None
    binning_error: Amount | None = None
    """How far a pooled AUC may be from that of the exact scores."""
    has_noise: bool = False
    """The sites added noise, also to `patients`. The interval includes it."""


class SubgroupScore(Score):
    """A score of the test patients who have one value in a column, at all sites that have released it."""

    column: str
    subgroup: str
    sites: tuple[str, ...]


class RocCurve(Record):
    """The ROC curve of all sites' cases of a split."""

    split: Split
    label: str = ""
    points: tuple[tuple[Amount, Amount, Amount], ...]
    """Threshold, sensitivity and specificity."""


class CalibrationCurve(Record):
    """How often cases of a split are positive, in groups of similar probabilities."""

    split: Split
    label: str = ""
    points: tuple[tuple[Amount, Amount, Count], ...]
    """Mean probability, share of positive cases, and number of cases."""
