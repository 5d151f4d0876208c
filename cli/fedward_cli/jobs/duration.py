"""Print the estimated duration before a long training whose length was chosen automatically."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence

from fedward_autoconfig.segmentation.transfers import ASSUMED_STEP_S
from fedward_cli.jobs import machine
from fedward_cli.jobs.job_file import JobFile
from fedward_protocol.classifier import architecture_of
from fedward_protocol.plan import Plan

_SHORT_S = 600


def announce_duration(job: JobFile, plan: Plan, say: Callable[[str], None]) -> None:
    """Show the duration of a new automatic job whose effort was chosen because there is a GPU."""
    if not job.is_full_by_default or job.site_data is None:
        return
    cards = machine.with_room(machine.gpus(), len(plan.sites))
    cases = [job.site_data.statistics[site].cases for site in plan.training_sites]
    if cards and (notice := _notice(plan, cases, len(cards))):
        say(notice)


def _notice(plan: Plan, cases: Sequence[int], cards: int) -> str | None:
    """Return how long a plan of the effort `full` takes, and how to get a result sooner; None if it is short.

    Args:
        cases: The number of cases at each site that trains.
        cards: The number of GPUs, which the sites share.
    """
    by_site = [plan.rounds.count * _steps_in_a_round(plan, count) for count in cases]
    steps = sum(by_site)
    seconds = max(steps / cards, *by_site) * ASSUMED_STEP_S
    if seconds < _SHORT_S:
        return None
    duration = f"{seconds / 3600:.0f} hours" if seconds >= 2 * 3600 else f"{round(seconds / 60, -1):.0f} minutes"
    return (
        f"this machine has a GPU, so the effort is full: about {steps:,} training steps, which take {duration} if a "
        f"step takes {ASSUMED_STEP_S} s. A measured estimate appears once training runs. For a first result in "
        "minutes, press Ctrl-C and start a run in a new folder with --effort quick"
    )


def trains_only_a_linear_head(plan: Plan) -> bool:
    """Return whether a built-in task trains on the features of a frozen backbone."""
    if plan.model.network_row.has_frozen_blocks:
        return architecture_of(plan.model).is_frozen
    return plan.model.is_probe


def _steps_in_a_round(plan: Plan, cases: int) -> int:
    if trains_only_a_linear_head(plan):
        return 0  # a linear head takes no step through its backbone
    training = plan.training
    return training.local_steps or (training.local_epochs or 1) * math.ceil(cases / training.batch_size)
