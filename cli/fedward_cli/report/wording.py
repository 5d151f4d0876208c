"""How scores and their names are written for people."""

from __future__ import annotations

import math
import re
from collections.abc import Sequence
from datetime import timedelta

from fedward_cli.records import Result, Score, Split
from fedward_cli.records.derived import WITHIN_SITES
from fedward_cli.records.metrics import OF_SITES
from fedward_cli.records.scores import UNBOUNDED, OverlapState
from fedward_cli.report import thresholds
from fedward_cli.report.table import UNKNOWN, Figure, Table
from fedward_protocol.classifier import show_threshold
from fedward_protocol.datasets.traits import Trait
from fedward_protocol.releases import Release, release_of
from fedward_protocol.scores.estimates.means import FEWEST_PATIENTS
from fedward_protocol.scores.known_metrics import digits_of, known_metric, split_name, unit_of
from fedward_protocol.scores.presence import DICE_PRESENT, FALSE_ALARMS, WHERE_PRESENT, has_scores_by_presence
from fedward_protocol.text import listed

APPROXIMATELY = "≈"
ASSUMES_MASKS = (
    "The scores assume ground-truth lesion masks, and exclude scans without an annotated lesion. "
    "They may be lower with predicted masks."
)
_OVERLAP_FOUND = (
    "the model has seen some of these patients or near-duplicates of their scans, so the scores may be too high"
)
_OVERLAP_UNKNOWN = "overlap with the model's training data could not be ruled out"
MIXED = {measure: f"mixed_{measure}" for measure in WHERE_PRESENT}
"""The report's names for a segmentation's scores that include its false positives; see `presence`."""
_UNMIXED = {name: measure for measure, name in MIXED.items()}
_UNITS = (Trait.DISTANCES_IN_MILLIMETRES, Trait.DISTANCES_IN_PIXELS, Trait.DISTANCES_IN_RESIZED_PIXELS)


def unmixed(metric: str) -> str:
    """Return the measure of a mixed score, and any other metric as it is."""
    return _UNMIXED.get(metric, metric)


def title_in(metric: str, result: Result) -> str:
    """Return a metric's name in a run. If neither of two classes is known to be positive, both are named alike."""
    if unmixed(metric) == "hd95" and has_scores_by_presence(result.regions):
        return f"penalised {title(metric)}"
    classes = result.decision_rule.unordered_classes if result.decision_rule else None
    if classes is None:
        return title(metric)
    first, second = classes
    names = {
        "sensitivity": f"sensitivity for {second}",
        "specificity": f"sensitivity for {first}",
        "ppv": f"PPV for {second}",
        "npv": f"PPV for {first}",
    }
    return names.get(metric, title(metric))


def title(metric: str) -> str:
    """Return a metric's name as the literature writes it."""
    if metric in _UNMIXED:
        return f"mixed {title(unmixed(metric))}"
    if metric.endswith(OF_SITES):
        return f"mean of the sites' {title(metric.removesuffix(OF_SITES))}"
    known = known_metric(metric)
    return known.label if known else metric


def in_unit(metric: str, result: Result) -> str:
    """Return the unit to append to a metric's name, such as " in mm", or the tolerance of a surface Dice.

    The result is "" if the metric has no unit, or comes from a bundle or a script, whose units are unknown.
    """
    if result.task_record is None:
        return ""
    metric = unmixed(metric)
    if metric == "surface_dice" and result.surface_tolerance is not None:
        return f" at {result.surface_tolerance:g} {distance_unit(result)}"
    unit = _unit(metric, result)
    return f" in {unit}" if unit else ""


def distance_unit(result: Result) -> str:
    """Return "mm" or "px". It is "mm or px" if the scored images differ in their unit, or a site has not named it."""
    return _unit("hd95", result)


def has_several_units(result: Result) -> bool:
    """Return whether the sites have measured distances on different scales, so that their mean has no unit."""
    return sum(bool(result.sites_with(unit)) for unit in _UNITS) > 1


def _unit(metric: str, result: Result) -> str:
    scored = {score.site for score in result.scores if score.site} or {site.name for site in result.sites}

    def holds_everywhere(trait: Trait) -> bool:
        return bool(scored) and scored.issubset(result.sites_with(trait))

    has_pictures = result.task_record is not None and result.task_record.has_2d_regions
    may_lack_spacing = has_pictures and not holds_everywhere(Trait.DISTANCES_IN_MILLIMETRES)
    is_resized = holds_everywhere(Trait.DISTANCES_IN_RESIZED_PIXELS)
    is_in_pixels = is_resized or holds_everywhere(Trait.DISTANCES_IN_PIXELS)
    unit = unit_of(metric, may_lack_spacing=may_lack_spacing, is_in_pixels=is_in_pixels)
    if unit == "px" and is_resized and result.resized_shape:
        return f"px of {' × '.join(map(str, result.resized_shape))}"
    return unit


def curve_metric(metric: str, result: Result) -> str:
    """Return the report's name for a metric by round, which is mixed unless no validation case lacks a region."""
    if not has_scores_by_presence(result.regions):
        return metric
    validation = [score for score in result.scores if score.split == "validation"]
    lacks_regions = any(score.metric == FALSE_ALARMS for score in validation)
    is_known = any(score.metric == DICE_PRESENT and not (score.site or score.label) for score in validation)
    return metric if is_known and not lacks_regions else MIXED.get(metric, metric)


def axis_title(name: str, result: Result) -> str:
    """Return the title of a plot: "HD95 of liver in mm, lower is better"."""
    metric, region = split_name(name, result.regions)
    shown = title_in(curve_metric(metric, result), result)
    text = f"{shown} of {region}" if region else shown
    text += in_unit(metric, result)
    return f"{text}, lower is better" if result.direction_of(metric) < 0 else text


def threshold_table(result: Result) -> Table:
    """Return the table that follows the `decisions`. It is empty unless a classifier has many thresholds."""
    return thresholds.threshold_table(result.decision_rule.targets if result.decision_rule else ())


def decisions(result: Result) -> list[str]:
    """Return a sentence for each target of a classifier: its classes, and how one of them is predicted.

    The targets in the `threshold_table` share the last sentence.
    """
    sentences = []
    targets = result.decision_rule.targets if result.decision_rule else ()
    for target in targets:
        if len(target.classes) != 2:
            sentences.append(f"{target.name}: the model predicts {target.choice}.")
            continue
        negative, positive = target.classes
        if thresholds.tabulated(targets):
            continue
        rule = "0.5, the default, because no threshold could be chosen on the validation set"
        if target.threshold is not None and target.is_threshold_given:
            rule = f"{show_threshold(target.threshold)}, a threshold that was fixed before this job"
        elif target.threshold is not None and target.is_threshold_share:
            rule = f"{show_threshold(target.threshold)}, which is its share of the cases"
        elif target.threshold is not None:
            rule = f"{show_threshold(target.threshold)}, the threshold that maximises Youden's index"
            rule += " on the validation set"
        if target.is_finding and len(targets) > 1:
            sentences.append(f"{target.name} is predicted as present if its probability is at least {rule}.")
            continue
        if not target.has_positive_class:
            sentences.append(
                f"{target.name}: the model predicts {positive} if its probability is at least {rule}, and otherwise "
                f"{negative}. Neither class was named as the positive one."
            )
            continue
        sentences.append(
            f"{target.name}: the positive class is {positive}, and the negative class is {negative}. The model "
            f"predicts {positive} if its probability is at least {rule}."
        )
    return [*sentences, thresholds.RULE] if thresholds.tabulated(targets) else sentences


def figure(score: Score | None, *, names_interval: bool = False) -> Figure:
    """Return a value with its interval, 0.892 (0.880 to 0.903), and a mark if it is approximate."""
    if score is None:
        return Figure(UNKNOWN)
    cell = marked_value(score)
    if score.low is not None and score.high is not None:
        low, high = number(score.low, score), number(score.high, score)
        cell = cell.extended(f"{cell} ({'95% CI ' if names_interval else ''}{low} to {high})", low=low, high=high)
    if not score.label:
        return cell
    # The tables of labels have no column for the basis.
    basis = (", mean of sites" if score.statistic == "mean of sites" else "") + _without(score)
    return cell.extended(cell + basis, basis.removeprefix(", "))


def marked_value(score: Score) -> Figure:
    """Return a score's value, with a mark if it is approximate."""
    value = number(score.value, score)
    return value.extended(APPROXIMATELY + value, "approximate") if score.error_bound else value


def _without(score: Score) -> str:
    sites = score.mean_without
    if len(sites) > 2:
        return f", without {len(sites)} sites"
    return f", without {' and '.join(sites)}" if sites else ""


def too_rare(classes: Sequence[str], counted: str) -> str:
    """Return the sentence for a classifier's score that has no interval because of these classes."""
    names = f": {listed(classes)}" if classes else ""
    return f"There is no CI, because a class has fewer than {FEWEST_PATIENTS} positive or negative {counted}s{names}."


def no_spread(patients: int, counted: str) -> str:
    """Return the sentence for a mean over so many patients that has no interval."""
    if patients < FEWEST_PATIENTS:
        return f"There is no CI, because fewer than {FEWEST_PATIENTS} {counted}s were scored."
    return f"There is no CI, because all {counted}s have the same score."


def bound(error: float) -> str:
    """Format an error bound with three decimals, rounded up."""
    return f"{math.ceil(round(1000 * error, 6)) / 1000:.3f}"


def sentence(text: str) -> str:
    """Return a message with a full stop, and with a capital unless it starts with a name such as model.local."""
    if re.match(r"[a-z-]+([ ,;]|$)", text):
        text = text[0].upper() + text[1:]
    return f"{text.removesuffix('.')}." if text else ""


def number(value: float, score: Score) -> Figure:
    """Format a value with the digits that suit the metric and magnitude of `score`, and with a sign for a gain."""
    sign = "+" if score.statistic == "gain" else ""
    size = max(abs(each or 0) for each in (score.value, score.low, score.high))
    if size >= 1e6 or (0 < size < 0.002 and not score.known_digits):
        return Figure.of(f"{value:{sign}.2g}")
    digits = 1 if size >= 100 else digits_of(unmixed(score.metric))
    digits = min(digits, score.known_digits or digits)
    return Figure.of(f"{value:{sign}.{digits}f}")


def plural(count: int, noun: str) -> str:
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def size(score: Score, counted: str = "") -> Figure:
    """Return a score's sample size as text, such as "12 patients"."""
    # A pooled sensitivity also has its patients, but counts each case.
    if score.patients and not (score.statistic == "pooled" and score.cases):
        size = count(score.patients, counted or score.counted)
        return size.extended(f"about {size}", "approximate") if score.has_noise else size
    return count(score.cases, score.case_noun) if score.cases else Figure("unknown")


def count(value: int, noun: str) -> Figure:
    return Figure(plural(value, noun), f"{noun}s", value=value)


def basis(score: Score, stratum: str = "site") -> str:
    """Return a phrase on how a score was combined over the sites, with its largest possible error if it has one.

    `stratum` names the groups within which a stratified AUC compares cases.
    """
    if score.error_bound == UNBOUNDED:
        return f"{_formation(score, stratum)}; off by an unknown amount"
    error = f"; off by at most {bound(score.error_bound)}" if score.error_bound else ""
    return _formation(score, stratum) + _without(score) + error


def _formation(score: Score, stratum: str) -> str:
    compared = f"{score.case_noun}s compared within each {stratum}"
    if score.digits:
        return "rounded at the site"
    if score.statistic == "within sites":
        return f"{compared}, {size(score)}{', with noise' if score.has_noise else ''}"
    if score.statistic == "mean of classes" and score.metric == WITHIN_SITES:
        return f"{compared}, mean of the classes{', with noise' if score.has_noise else ''}"
    if score.has_noise:
        averaged = ["mean of the classes"] if score.statistic == "mean of classes" else []
        counted = [size(score)] if score.patients else []
        return ", ".join([*averaged, *counted, "with noise"])
    if score.statistic in ("mean of sites", "mean of classes"):
        how = "the mean over the sites" if score.statistic == "mean of sites" else "pooled, mean of the classes"
        return f"{how}, {size(score)}" if score.cases else how
    if score.statistic == "pooled":
        return f"pooled over {plural(score.cases or 0, score.case_noun)}"
    if score.patients:
        return f"mean of {size(score)}"
    return f"one site, {size(score)}" if score.cases else "one site"


def meaning(split: Split, result: Result) -> str:
    """Return a phrase that explains to the reader which cases a split contains, and how they were used."""
    if split == "test":
        return _meaning_of_test(result)
    if split == "external":
        return _meaning_of_external(result)
    if not result.rounds_planned:
        return "each site's validation cases; this job did not train the model"
    if result.regions and result.network and result.network.is_validated_once:  # a classifier chooses its threshold
        return "held-out cases, which were scored after the last round"
    if result.network and result.network.keeps_last_model:
        return "held-out cases, which chose the decision threshold but not the model"
    if has_sampled_curves(result):
        return (
            "all validation cases; a sample of them was used to select the best checkpoint, so their scores are "
            "optimistic"
        )
    if result.metric:
        return "these cases were used to select the best checkpoint, so their scores are optimistic"
    return "held-out cases that were scored during training"


def healthy_share(result: Result) -> str:
    """Return a phrase that says which weight the sites without findings had."""
    release = release_of(result.software.removeprefix("fedward ")) or Release(0, 0)
    # Earlier releases fixed the weights before they knew which sites would deliver.
    if result.network and result.network.is_secure and release < Release(0, 14):
        return "were limited to an eighth of the weight, as estimated before each round of secure aggregation"
    return "had at most an eighth of the weight"


def overlap_of(split: Split, result: Result) -> OverlapState | None:
    """Return "found" if the model has seen test patients of a split, and "unknown" if that could not be ruled out."""
    if split == "validation":
        return None
    is_external = split == "external"
    of_sites = {site.test_overlap for site in result.sites_of(split)}
    if "found" in of_sites:
        return "found"
    if "unknown" in of_sites:
        return "unknown"
    if is_external and None in of_sites and result.network and result.network.has_initial_weights:
        # Not every run, and no job on a cluster, compares these patients with those of the initial weights.
        return "unknown"
    return None


def _meaning_of_test(result: Result) -> str:
    if result.scored_masks:
        return "Fedward cannot tell whether the tool or reader that made the masks has learnt from these cases"
    whom = f"{result.counted}s from the training sites"
    overlap = overlap_of("test", result)
    if overlap == "found":
        return f"{whom}; {_OVERLAP_FOUND}"
    if overlap == "unknown":
        return f"{whom}, held out in this job; {_OVERLAP_UNKNOWN}"
    return f"{whom}, not used for training or model selection"


def _meaning_of_external(result: Result) -> str:
    if result.scored_masks:
        return "datasets on which the run was only tested; the tool or reader may have learnt from them"
    sites = [site for site in result.sites if site.is_external]
    overlap = overlap_of("external", result)
    if overlap == "found":
        return _OVERLAP_FOUND
    is_unknown = overlap == "unknown"

    whom = "sites that did not train in this job" if is_unknown else "sites that took no part in training"
    held_out = [site.name for site in sites if site.is_held_out_set]
    if held_out and len(held_out) == len(sites):
        whom = "a held-out part of one dataset, which is not an external validation"
    elif held_out:
        whom = f"other sites together with a held-out part of the training dataset ({', '.join(held_out)})"
    return f"{whom}; {_OVERLAP_UNKNOWN}" if is_unknown else whom


def split_term(split: Split, result: Result) -> str:
    """Return what a reader calls a split. Only the patients of another hospital are "external"."""
    if split != "external":
        return split
    if result.scored_masks:
        return "separate test"  # nothing shows that these sites are new to whoever made the masks
    if overlap_of(split, result) == "found":
        # Some cases of a begun or a private job could not be left out.
        return "non-independent test"
    sites = [site for site in result.sites if site.is_external]
    held_out = [site for site in sites if site.is_held_out_set]
    if held_out and held_out == sites:
        return "held-out test"
    if held_out:
        return "held-out and external test"
    return "external"


def has_sampled_curves(result: Result) -> bool:
    """Return whether the scores by round are those of samples of the validation patients."""
    return result.network is not None and result.network.sample_fraction is not None


def curve_cases(result: Result) -> str:
    """Return a name for the cases that the scores by round cover."""
    return "validation sample" if has_sampled_curves(result) else "validation"


def duration(result: Result) -> str:
    """Return how long a run took. A local run that was resumed or continued has timed only its last attempt."""
    if not result.seconds:
        return UNKNOWN
    is_partial = result.attempt > 1 and not result.fetched
    return f"{timedelta(seconds=round(result.seconds))}{' since the last start' if is_partial else ''}"
