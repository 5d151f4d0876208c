"""Recognise linear heads in a comparison. All sites take each step of their fit together, on the pooled gradient."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import permutations
from pathlib import Path

from fedward_cli.runs import Run
from fedward_protocol.datasets.pools import pooled_folders
from fedward_protocol.plan import Plan

_PLAIN_MEAN = {"algorithm": "FedAvg"}


def notes_on_equal_fits(runs: Mapping[str, Run]) -> Iterator[str]:
    """Yield a note for each federation whose fit is that of a pooled training. `runs` has a run of each variant."""
    plans = {name: run.plan for name, run in runs.items() if run.plan and run.is_linear_head}
    for (name, plan), (other, pooled) in permutations(plans.items(), 2):
        is_pair = len(plan.training_sites) > len(pooled.training_sites) == 1 and _has_same_loss(plan, pooled)
        if is_pair and _trained_on(runs[name], plan) == _trained_on(runs[other], pooled):
            yield (
                f"The rows {name} and {other} are the same fit, because a linear head uses the exact gradient over "
                "all sites' cases. Their agreement says nothing about fine-tuned networks."
            )


def _has_same_loss(first: Plan, second: Plan) -> bool:
    """Return whether both jobs fit the same head on the same features, from updates that arrive unchanged."""
    are_exact = all(
        not plan.privacy.filters and plan.aggregation.model_dump(exclude={"secure"}, exclude_none=True) == _PLAIN_MEAN
        for plan in (first, second)
    )
    return are_exact and _settings(first) == _settings(second)


def _settings(plan: Plan) -> tuple[object, ...]:
    features = (plan.model.network, plan.data.modalities, plan.training.patch, plan.training.normalization)
    return features, plan.training.penalties, plan.rounds.count


def _trained_on(run: Run, plan: Plan) -> set[Path]:
    folders = (path for site, path in run.data_folders.items() if site in plan.training_sites)
    return {each for path in folders for each in pooled_folders(path).values() or (path,)}
