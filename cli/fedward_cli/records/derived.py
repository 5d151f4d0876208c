"""Derive further scores of a classifier from its stored scores."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict
from statistics import fmean
from typing import TYPE_CHECKING, Any

from fedward_cli.records.confusion import POOLED, SENSITIVITY, Confusion, Key, accuracy_of, confusions
from fedward_cli.records.scores import Score
from fedward_protocol.plan.evaluation import ACCURACY, AUC
from fedward_protocol.scores.estimates.intervals import Estimate, macro_average, weighted_share

if TYPE_CHECKING:
    from fedward_cli.records.result import Classification

WITHIN_SITES = "auc_within_sites"
BALANCED_ACCURACY = "balanced_accuracy"


def with_derived(scores: Sequence[Score], classification: Classification | None) -> tuple[Score, ...]:
    """Return the scores with predictive values, the AUC within sites and the balanced accuracy added.

    With a single target, the accuracy is that of the confusion matrix.
    """
    is_binary = classification is not None and [len(each.classes) for each in classification.targets] == [2]
    matrices = confusions(scores)
    if is_binary and matrices:
        scores = [each for each in scores if each.metric != ACCURACY or each.statistic == "gain"]
    elif classification is not None and len(classification.targets) == 1:
        scores = [_accuracy_by_cases(score, matrices) if score.metric == ACCURACY else score for score in scores]
    reported = {each.metric for each in scores}
    added = [each for matrix in matrices.values() for each in matrix.figures() if is_binary or each.metric != ACCURACY]
    added += _within_sites(scores, matrices)
    added += _balanced_accuracies(scores, classification)
    taken = {name: POOLED + name for name in reported - ({ACCURACY} if is_binary else set())}
    return (*scores, *(each.model_copy(update={"metric": taken.get(each.metric, each.metric)}) for each in added))


def _accuracy_by_cases(accuracy: Score, matrices: Mapping[Key, Confusion]) -> Score:
    """Replace a mean over patients by the accuracy of the confusion matrix, unless that lacks a withheld class."""
    of_classes = [
        each for (split, site, _), each in matrices.items() if (split, site) == (accuracy.split, accuracy.site)
    ]
    if not accuracy.averages_within_patients or sum(matrix.positives for matrix in of_classes) != accuracy.cases:
        return accuracy
    return accuracy.model_copy(update={"statistic": "pooled", "patients": None, **asdict(accuracy_of(of_classes))})


def has_exclusive_classes(scores: Iterable[Score], site: str) -> bool:
    """Return whether the counts in the scores of one split show that each case of a site has exactly one class."""
    matrices = confusions(each for each in scores if each.site == site and not each.has_noise).values()
    positives = sum(each.positives for each in matrices)
    return {each.positives + each.negatives for each in matrices} == {positives}


def mean_of_classes(scores: Sequence[Score], are_exclusive: bool = False) -> Score:
    """Return the macro average of the classes' scores. It has no interval if a class has too few patients for one."""
    fields: dict[str, Any] = {"label": "", "statistic": "mean of classes", "patients": None}
    fields["cases"] = max(score.cases or 0 for score in scores) if scores[0].metric == AUC else None
    if scores[0].has_noise and scores[0].metric == AUC:
        fields |= {"cases": None, "patients": max(score.patients or 0 for score in scores)}
    estimates = [Estimate(score.value, score.low, score.high) for score in scores]
    fields |= asdict(macro_average(estimates, are_exclusive=are_exclusive))
    if digits := scores[0].digits:
        fields |= {name: round(fields[name], digits) for name in ("value", "low", "high") if fields[name] is not None}
        fields["cases"] = None
    errors = [score.binning_error for score in scores if score.binning_error is not None]
    fields["binning_error"] = fmean(errors) if len(errors) == len(scores) else None
    fields["error_bound"] = fmean(score.error_bound or 0 for score in scores) or None
    return scores[0].model_copy(update=fields)


def _balanced_accuracies(scores: Sequence[Score], classification: Classification | None) -> Iterator[Score]:
    """Yield each split's mean sensitivity under its usual name, for a single target with more than two classes.

    There is none if a class's cases are withheld, because the rare classes tend to be the hardest.
    """
    if classification is None or len(classification.targets) != 1:
        return
    for mean in scores:
        if (mean.site, mean.metric, mean.statistic) != ("", SENSITIVITY, "mean of classes"):
            continue
        of_split = [each for each in scores if each.split == mean.split and not each.site]
        scored = {each.label for each in of_split if each.metric == SENSITIVITY and each.label}
        if scored == classification.labels.keys() or has_exclusive_classes(of_split, ""):
            yield mean.model_copy(update={"metric": BALANCED_ACCURACY})


def _within_sites(scores: Sequence[Score], matrices: Mapping[Key, Confusion]) -> Iterator[Score]:
    """Yield the AUC that compares only cases of the same site, for each class that has cases at several sites."""
    aucs = {
        (each.split, each.site, each.label): each for each in scores if (each.metric, each.statistic) == (AUC, "pooled")
    }
    sites = list(dict.fromkeys(site for _, site, _ in matrices if site))
    for split in dict.fromkeys(split for split, _, _ in aucs):
        labels = [label for own_split, site, label in aucs if (own_split, site) == (split, "")]
        of_classes = []
        for label in labels:
            present = [key for site in sites if (key := (split, site, label)) in matrices]
            pairs = {key: matrices[key].positives * matrices[key].negatives for key in present if key in aucs}
            if len(present) > 1 and any(pairs.values()):
                of_classes.append(_weighted_mean([(aucs[key], count) for key, count in pairs.items() if count]))
        if of_classes and of_classes[0].label and len(of_classes) == len(labels):
            of_split = (each for each in scores if each.split == split)
            yield mean_of_classes(of_classes, has_exclusive_classes(of_split, ""))
        yield from of_classes


def _weighted_mean(aucs: Sequence[tuple[Score, int]]) -> Score:
    total = sum(pairs for _, pairs in aucs)
    # With noise, the same fixed thresholds pull every site's AUC towards a half.
    biases = [(auc.binning_error or 0) if auc.has_noise else 0 for auc, _ in aucs]
    estimate = weighted_share([(Estimate(auc.value, auc.low, auc.high), pairs) for auc, pairs in aucs], biases)
    fields = {
        "site": "",
        "metric": WITHIN_SITES,
        "statistic": "within sites",
        **asdict(estimate),
        "patients": sum(auc.patients or 0 for auc, _ in aucs) or None,
        "cases": sum(auc.cases or 0 for auc, _ in aucs) or None,
        "binning_error": sum((auc.binning_error or 0) * pairs for auc, pairs in aucs) / total,
    }
    return aucs[0][0].model_copy(update=fields)
