"""The plan's `evaluation`, and the names of metrics."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Annotated

from pydantic import (
    Field,
)

from fedward_protocol.datasets.classes import LONGEST_NAME
from fedward_protocol.plan.base import MOST_REGIONS, Frozen, Millimetres, Name, is_unset
from fedward_protocol.scores.known_metrics import Direction
from fedward_protocol.tasks import TASKS

MOST_METRICS = 64
"""The most metrics in one report, and over all reports of a job, unless `evaluation.maxMetrics` allows more."""

SCORE_EPSILONS = (0.01, 100.0)
"""The least and the largest ε of noisy scores."""
MOST_SCORE_DELTA = 1e-4

FEWEST_CHECKED_CASES = 8
"""The smallest sample for a site's only check of its labels."""

MOST_SUBGROUP_COLUMNS = 4
MOST_SUBGROUPS = 16
"""The most values of one column that a job may score as subgroups."""
TableText = Annotated[str, Field(min_length=1, max_length=LONGEST_NAME)]
"""The name of a column in a site's table, or a value in it."""

ACCURACY = "accuracy"
AUC = "auc"
"""The metric that the hub computes from the sites' histograms."""

_AREA = re.compile(r"(?<![a-z])(?:m|roc|pr)?(?:auc|auroc|auprc|aupr)(?:roc|pr)?(?![a-z])")
_NAME = re.compile(r"[A-Za-z][A-Za-z0-9_.\-]{0,63}")


def is_metric_name(name: str) -> bool:
    """Return whether a metric's name is valid: 64 letters, digits and `_.-` at most, a letter first."""
    return _NAME.fullmatch(name) is not None


def metric_name(name: str) -> str:
    """Turn a program's name for a metric, such as "val/mean dice", into one that is allowed."""
    return re.sub(r"[^A-Za-z0-9_.\-]", "_", name if re.match("[A-Za-z]", name) else f"m_{name}")[:64]


def name_of_mean(metric: str) -> str:
    """Return the name of a metric's mean over several sites: its own, unless it is an area under a curve.

    The mean of the sites' AUCs is not the AUC of their cases together.
    """
    words = re.sub(r"(?<=[a-z])(?=[A-Z])", "_", metric).lower()
    return f"{metric[:50]}_mean_of_sites" if _AREA.search(words) else metric


def first_names(known: frozenset[str], reported: Iterable[str], most: int = MOST_METRICS) -> frozenset[str]:
    """Add reported metric names to the known ones, in alphabetical order and up to `most` in total.

    Trainers choose the names, and Prometheus stores a series for each, so their number must be limited.
    """
    new = sorted(set(reported) - known)
    return known.union(new[: most - len(known)])


class ScoreNoise(Frozen):
    """Differential privacy for each validation and test patient."""

    epsilon: Annotated[
        float, Field(ge=SCORE_EPSILONS[0], le=SCORE_EPSILONS[1], description="ε of all scores of the job together")
    ]
    delta: Annotated[float, Field(gt=0, le=MOST_SCORE_DELTA, description="Their δ")] = 1e-5


class Evaluation(Frozen):
    """Every so many rounds each site evaluates the global model that it receives; the last model always."""

    every: Annotated[int, Field(ge=1, description="Rounds between evaluations")] = 1
    metric: Annotated[
        str,
        Field(
            max_length=64,
            description="The metric by which the best model is kept; where left out, "
            + "".join(f"{task.default_metric} for built-in {task.name}, " for task in TASKS.values())
            + "and the last model for other programs and for a newly fine-tuned classifier",
        ),
    ] = ""
    direction: Annotated[
        Direction,
        Field(
            description="Whether a higher or a lower metric is better; if left out, a well-known error such as hd95 or "
            "a loss is minimized"
        ),
    ] = "maximize"
    max_metrics: (
        Annotated[
            int,
            Field(
                ge=MOST_METRICS,
                le=2 * MOST_REGIONS + MOST_METRICS,
                description="Metrics that a site may report; 64 if left out. Only built-in segmentation may have more: "
                "two for each region, plus three",
            ),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    external_sites: (
        Annotated[
            tuple[Name, ...],
            Field(
                min_length=1,
                max_length=255,
                description="Sites of the job that do not train; they score the final model on all their cases",
            ),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    train_alone: (
        Annotated[
            bool,
            Field(description="Each site also trains alone, and reports the difference on its test patients"),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    surface_tolerance: (
        Annotated[
            Millimetres,
            Field(description="Millimetres for a segmentation's surface Dice; if left out, 1 and only in the test"),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    noise: ScoreNoise | None = Field(
        None,
        exclude_if=is_unset,
        description="Built-in tasks: each gateway releases only a few scores, with noise; if left out, they are exact",
    )
    subgroups: (
        Annotated[
            dict[TableText, Annotated[tuple[TableText, ...], Field(min_length=1, max_length=MOST_SUBGROUPS)]],
            Field(
                min_length=1,
                max_length=MOST_SUBGROUP_COLUMNS,
                description="Built-in tasks: columns of the sites' tables, each with the values whose test patients "
                "are also scored apart, such as {sex: [female, male]}. A site releases only the columns that its "
                "policy lists",
            ),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    sample_fraction: (
        Annotated[
            float,
            Field(
                gt=0,
                le=1,
                description="Built-in tasks: models are compared on this share of a large site's validation patients, "
                "always the same ones, and only the final model is validated on all; 1 validates each on all",
            ),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    label_check_cases: (
        Annotated[
            int,
            Field(
                ge=FEWEST_CHECKED_CASES,
                le=100_000_000,
                description="Built-in tasks: each site checks its labels once, on a sample of this many cases if it "
                "has more; if left out, on an early sample and later on all cases",
            ),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)
    early: (
        Annotated[
            bool,
            Field(description="The sites validate the model of the first round too, and no untrained model"),
        ]
        | None
    ) = Field(None, exclude_if=is_unset)

    @property
    def has_sample(self) -> bool:
        """Whether `sampleFraction` asks for fewer than all validation patients."""
        return self.sample_fraction is not None and self.sample_fraction < 1

    @property
    def most_metrics(self) -> int:
        """The number of metrics that a site may report."""
        return self.max_metrics or MOST_METRICS


def training_sites(sites: Iterable[str], evaluation: Evaluation) -> tuple[str, ...]:
    """Return the sites that train: all of `sites` except those in `evaluation.externalSites`, which only test."""
    return tuple(site for site in sites if site not in (evaluation.external_sites or ()))


def quorum_sites(sites: Sequence[str], evaluation: Evaluation) -> tuple[str, ...]:
    """Return the sites that count towards the quorum: those that train, or all if every site is external."""
    return training_sites(sites, evaluation) or tuple(sites)


def needed_metrics(regions: int) -> int:
    """Return the `evaluation.maxMetrics` with which the segmentation task reports every score."""
    return max(MOST_METRICS, 2 * regions + 3)
