"""How the training program of a local run has got its data, according to the calls that its client has recorded."""

from __future__ import annotations

from fedward.calls import Call, recorded_calls
from fedward_cli.folders.run import Folder
from fedward_cli.folders.run_cohorts import cohort_of
from fedward_protocol.plan import Plan


def is_read_by_fedward(run: Folder, plan: Plan, site: str) -> bool:
    """Return whether a site is known to have got its cases from a built-in task or `federation.cases()`."""
    if plan.model.script is None:
        return plan.model.is_built_in
    if calls := recorded_calls(run.program(site)):
        return Call.CASES in calls
    # A run from before 0.14 has no record, but only Fedward's reader gives a cohort the voxels' size.
    return any(member.spacing for member in cohort_of(run, site).members)


def has_read_own_files(run: Folder, plan: Plan) -> bool:
    """Return whether a run's bundle or program has found its cases without Fedward."""
    return not any(is_read_by_fedward(run, plan, site) for site in plan.sites)


def cohort_covers_labels(run: Folder, plan: Plan, site: str) -> bool:
    """Return whether a site's cohort shows any change of its labels. A program may take them from any column."""
    if plan.model.script is None:
        return plan.model.is_built_in
    calls = recorded_calls(run.program(site))
    return Call.CASES in calls and Call.COLUMN not in calls
