"""Recognise local runs that continue each other."""

from __future__ import annotations

from collections.abc import Sequence

from fedward_cli.report.paired.scores import Trained


def have_common_origin(runs: Sequence[Trained]) -> bool:
    """Return whether all runs but one started from that one's model, directly or through other runs."""
    plans = [run.required_plan() for run in runs]
    lines = [{plan.job.uid, *(each.job.uid for each in plan.ancestors)} for plan in plans]
    return any(all(plan.job.uid in line for line in lines) for plan in plans)
