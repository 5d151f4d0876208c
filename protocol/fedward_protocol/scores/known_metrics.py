"""The table of well-known metrics. Selection, intervals, terminal and report take a metric's properties from it.

To add a metric, add a row to `METRICS`. For segmentation to report it, give the row a `region_rank`, and add its
function to `_MEASURES` in `fedward_imaging.segmentation.scores`. A score that only a test needs belongs to
`fedward_protocol.scores.clinical` instead.
"""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import Literal

from fedward_protocol.scores import brats, clinical

Direction = Literal["maximize", "minimize"]

_SHARE = (0.0, 1.0)
_NOT_NEGATIVE = (0.0, math.inf)


@dataclass(frozen=True, slots=True)
class Metric:
    """What is known about a metric.

    Attributes:
        name: the name under which sites report it.
        label: its name in the literature.
        direction: whether a higher or a lower value is better.
        limits: the lowest and the highest possible value; None if it can have any sign.
        unit: empty for a pure number.
        digits: decimal places in tables.
        synonyms: other words for it in the names that programs choose.
        region_rank: the metric's position, from 1, among those that segmentation reports for each region; else 0.
    """

    name: str
    label: str
    direction: Direction
    limits: tuple[float, float] | None = None
    unit: str = ""
    digits: int = 3
    synonyms: tuple[str, ...] = ()
    region_rank: int = 0


METRICS = (
    Metric("dice", "Dice", "maximize", _SHARE, region_rank=1),
    Metric("false_alarms", "false-positive rate", "minimize", _SHARE),
    Metric("surface_dice", "surface Dice", "maximize", _SHARE, region_rank=3),
    Metric("auc", "AUC", "maximize", _SHARE, synonyms=("auroc", "rocauc")),
    Metric("auc_within_sites", "AUC within sites", "maximize", _SHARE),
    Metric("iou", "IoU", "maximize", _SHARE),
    Metric("balanced_accuracy", "balanced accuracy", "maximize", _SHARE),
    Metric("sensitivity", "sensitivity", "maximize", _SHARE),
    Metric("specificity", "specificity", "maximize", _SHARE),
    Metric("accuracy", "accuracy", "maximize", _SHARE, synonyms=("acc",)),
    Metric("ppv", "PPV", "maximize", _SHARE),
    Metric("npv", "NPV", "maximize", _SHARE),
    Metric("f1", "F1", "maximize", _SHARE),
    Metric(clinical.PRECISION, "precision", "maximize", _SHARE),
    Metric(clinical.LESION_SENSITIVITY, "lesion-wise sensitivity", "maximize", _SHARE),
    Metric("found_hd95", "HD95", "minimize", _NOT_NEGATIVE, unit="mm", digits=2),
    Metric("hd95", "HD95", "minimize", _NOT_NEGATIVE, unit="mm", digits=2, synonyms=("hausdorff",), region_rank=2),
    Metric(clinical.VOLUME_ERROR, "relative volume error", "minimize", _NOT_NEGATIVE),
    Metric(clinical.FALSE_LESIONS, "false positives per scan", "minimize", _NOT_NEGATIVE, digits=2),
    Metric("mae", "MAE", "minimize", _NOT_NEGATIVE),
    Metric("mse", "MSE", "minimize", _NOT_NEGATIVE),
    Metric("rmse", "RMSE", "minimize", _NOT_NEGATIVE),
    Metric("error", "error", "minimize", synonyms=("brier", "assd")),
    Metric("loss", "loss", "minimize"),
    Metric("log_loss", "log loss", "minimize", _NOT_NEGATIVE, synonyms=("logloss", "nll", "cross_entropy")),
)
"""The well-known metrics, the most relevant first.

If a name mentions several of them, the one that is listed last applies: dice_loss is a loss.
"""

_BY_NAME = {metric.name: metric for metric in METRICS}
_BOOKKEEPING = frozenset({"epoch", "step", "steps", "runtime", "second", "seconds", "time", "lr"})
_INVERSIONS = frozenset({"neg", "negative", "negated", "minus", "inv", "inverse", "reduction", "improvement", "skill"})
"""Words that may turn an error into a score to maximize, as in scikit-learn's neg_mean_squared_error."""
_LOWER_WORDS = frozenset({"distance", "dist", "hd", "asd", "masd", "msd", "ece", "mape", "err", "perplexity"})
"""Words that suggest that less is better. They count only in a name that mentions none of `METRICS`."""
_HIGHER_WORDS = frozenset(
    {"dsc", "nsd", "jaccard", "miou", "precision", "recall", "auprc", "map", "mcc", "kappa", "r2", "psnr", "ssim"}
)
_OVERLAP_WORDS = frozenset({"dice", "dsc", "nsd", "iou", "miou", "jaccard"})
_SHARE_WORDS = frozenset({"normalized", "normalised", "similarity", "within"})
"""Words that can turn a distance into a share to maximize, as in normalized surface distance."""


def known_metric(name: str) -> Metric | None:
    """Return the well-known metric with exactly this name, or None. A name such as val_hd95 does not match."""
    return _BY_NAME.get(name)


def split_name(name: str, regions: Collection[str]) -> tuple[str, str]:
    """Split `dice_liver` into metric and region; other names have no region."""
    for metric in METRICS:
        region = name.removeprefix(f"{metric.name}_")
        if region != name and (region in regions or region in brats.LABELS):
            return metric.name, region
    return name, ""


def direction_of(name: str, regions: Collection[str] = ()) -> Direction | None:
    """Return whether a higher or a lower value is better, if a word of the name shows it.

    The words of a region do not count: `dice_bone_loss` is a Dice if the job has the region `bone_loss`.
    """
    name, _ = split_name(name, regions)
    metric = _recognised(name)
    words = set(_words(name))
    if metric is None:
        is_lower = words & _LOWER_WORDS and not words & (_INVERSIONS | _SHARE_WORDS | _HIGHER_WORDS)
        return "minimize" if is_lower else None
    return None if metric.direction == "minimize" and words & _INVERSIONS else metric.direction


def needs_direction(name: str, regions: Collection[str] = ()) -> bool:
    """Return whether a metric's name leaves it open if a higher or a lower value is better."""
    return direction_of(name, regions) is None and not set(_words(name)) & (_HIGHER_WORDS | _INVERSIONS)


def is_quality(name: str) -> bool:
    """Return whether a name is that of a well-known metric of which more is better."""
    return direction_of(name) == "maximize"


def is_error(name: str) -> bool:
    """Return whether a name is that of a well-known metric of which less is better."""
    return direction_of(name) == "minimize"


def is_overlap(name: str) -> bool:
    """Return whether a name mentions a measure of the overlap of two masks, such as Dice."""
    return not _OVERLAP_WORDS.isdisjoint(_words(name))


def digits_of(name: str) -> int:
    """Return the decimal places with which a metric is shown."""
    metric = known_metric(name)
    return metric.digits if metric else 3


def unit_of(name: str, *, may_lack_spacing: bool, is_in_pixels: bool = False) -> str:
    """Return the unit in which a built-in task reports a metric; empty for a pure number."""
    metric = known_metric(name)
    unit = metric.unit if metric else ""
    if unit == "mm" and is_in_pixels:
        return "px"
    return "mm or px" if unit == "mm" and may_lack_spacing else unit


def by_relevance(names: Iterable[str], chosen: str = "") -> list[str]:
    """Order metrics: the chosen one, well-known ones, unknown ones, and last counters such as `epoch`."""

    def rank(name: str) -> tuple[bool, int, int, str]:
        words = _words(name)
        metric = _recognised(name)
        position = METRICS.index(metric) if metric else len(METRICS) + bool(_BOOKKEEPING.intersection(words))
        return name != chosen, position, len(words), name

    return sorted(set(names), key=rank)


def _recognised(name: str) -> Metric | None:
    """Return the well-known metric that `name` equals or mentions, as `val_dice` mentions Dice; otherwise None.

    If the name mentions several metrics, the one that comes last in the table of metrics is returned.
    """
    if name in _BY_NAME:
        return _BY_NAME[name]
    spelled = f"_{'_'.join(_words(name))}_"
    mentioned = [each for each in METRICS if any(f"_{word}_" in spelled for word in (each.name, *each.synonyms))]
    return mentioned[-1] if mentioned else None


def _words(name: str) -> list[str]:
    """Split a name at punctuation and at the humps of camelCase."""
    return re.split(r"[^a-z0-9]+", re.sub(r"(?<=[a-z]{2})(?=[A-Z][a-z]|[A-Z]{2})", "_", name).lower())
