"""The steps of a site that takes only a share of them, because its device is slow."""

from __future__ import annotations

import math
from collections.abc import Iterator

from fedward_protocol.plan import Plan, Training
from fedward_protocol.plan.training import MUON_ROUND_STEPS


def steps_of_site(training: Training, site: str, cases: int, min_cases: int = 0) -> int:
    """Return a built-in task's optimiser steps in a round, at a site with so many training cases.

    A site of `training.stepShares` keeps its warm-up, the steps that Muon needs, and batches of `min_cases` cases. Its
    update is not scaled for the missing steps, as FedNova's is (Wang et al., 2020): in `bench slow_sites`, that lowers
    the overall Dice.
    """
    usual = training.local_steps or training.local_epochs * math.ceil(cases / training.batch_size)
    share = (training.step_shares or {}).get(site, 1)
    fewest = max(MUON_ROUND_STEPS, training.warmup_steps or 0, math.ceil(min_cases / training.batch_size))
    return min(usual, max(fewest, round(share * usual)))


def obstacle_to_shares(plan: Plan) -> str | None:
    """Return why no site of a plan can take a share of its steps, or None if one can."""
    if not plan.model.is_built_in:
        return "a program or a bundle decides its own steps"
    if plan.training.differential_privacy:
        return "differential privacy accounts for the steps of whole rounds"
    if plan.evaluation.train_alone:
        return "evaluation.trainAlone would compare the model with a site's shortened training"
    return None


def conflicts(plan: Plan) -> Iterator[str]:
    """Yield why a plan cannot have its `training.stepShares`."""
    shares = plan.training.step_shares or {}
    if shares and (obstacle := obstacle_to_shares(plan)):
        yield f"{obstacle}; remove this field"
    for site in sorted(shares.keys() - set(plan.training_sites)):
        yield f'"{site}" is not one of the sites that train in this job'
