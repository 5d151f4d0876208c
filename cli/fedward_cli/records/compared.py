"""The scores of several kinds of training on the same patients."""

from __future__ import annotations

from pydantic import Field

from fedward_cli.records.files import Count, Duration, Value
from fedward_cli.records.scores import OverlapState, Split
from fedward_protocol.records import Record


class ComparedScore(Record):
    """The score of one variant in a comparison, and its difference from the reference variant.

    Attributes:
        variant: the variant's name.
        title: its name in tables and figures.
        split: "test", "external", or "validation" in the stored baselines of a run without test patients.
        site: the site that the scored patients come from; empty for all sites of the split together.
        metric: the name of the score, such as "dice" or "auc".
        value: the mean of `seeds`.
        seeds: the score of each training, by its seed.
        reference: the name of the variant that is subtracted.
        difference: `value` minus that of the reference; None for the reference itself, or without one.
        low: the lower limit of the difference's 95% CI, which pairs the patients; None if they allow none.
        high: its upper limit.
        patients: the number of scored patients, or of cases if a site has not declared its patients.
        steps: the mean number of optimiser steps of a training, added up over its sites; None if they are unknown.
        cpu_seconds: the mean CPU time of a training; None if it was not measured.
        value_low: the lower limit of the 95% CI of `value` itself; None if the patients allow none.
        value_high: its upper limit.
        rare_classes: the classes that have too few patients for an interval of the AUC.
        secondary: a classifier's "accuracy", or the "false_alarms" of a segmentation in cases without any region.
        folds: the number of folds whose tests are joined; None without a cross-validation.
        is_held_out_set: whether the split "external" has patients who are not those of another hospital.
        by_fold: the score on each fold's test patients, by the fold's number; a fold without a score is left out.
        overlap: "found" if a compared model has seen patients of the split, or "unknown" if one may have.
        decisions: a classifier's "sensitivity" and "specificity" for each class; only for all sites together.
        label: the class that one of these `decisions` is about.
    """

    variant: str
    title: str
    split: Split
    site: str = ""
    metric: str
    value: Value
    seeds: dict[int, Value]
    reference: str = ""
    difference: Value | None = None
    low: Value | None = None
    high: Value | None = None
    patients: Count
    steps: Count | None = None
    cpu_seconds: Duration | None = None
    value_low: Value | None = None
    value_high: Value | None = None
    rare_classes: tuple[str, ...] = ()
    secondary: ComparedScore | None = None
    folds: Count | None = Field(None, exclude_if=lambda value: value is None)
    is_held_out_set: bool = Field(default=False, exclude_if=lambda value: not value)
    by_fold: dict[int, Value] = Field(default={}, exclude_if=lambda value: not value)
    overlap: OverlapState | None = Field(None, exclude_if=lambda value: value is None)
    decisions: tuple[ComparedScore, ...] = Field((), exclude_if=lambda value: not value)
    label: str = Field("", exclude_if=lambda value: not value)
