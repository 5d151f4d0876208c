"""Choose the settings that follow from a job's estimate: the size of the label check, and the rounds' deadline."""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence

from pydantic import ValidationError

from fedward_autoconfig.estimate.costs import GPU, ONE_CORE, Machine, trains_only_a_linear_head
from fedward_autoconfig.estimate.phases import Phase, SiteEstimate, estimate_site, job_phases
from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.spec.draft import Draft
from fedward_protocol.plan import Plan
from fedward_protocol.tasks import TaskName

_DEADLINE_FACTOR = 10
"""A site may be this many times slower than estimated, as with an old GPU, and still take part in every round."""
_MAX_DEADLINE_HOURS = 9999
_SHORT_CHECK_S = 1800
"""The labels of all cases are checked if that takes no longer than this."""
_CHECK_SHARE = 0.03
"""Otherwise the label check may take this share of the time of the training steps."""
_MIN_CHECKED = 32
"""The smallest sample at the effort full. It is larger than that of the early check of volumes, which it replaces."""


def choose_from_estimate(
    draft: Draft, pool: CombinedStatistics, task: TaskName, *, shares_machine: bool, machines: Mapping[str, Machine]
) -> None:
    """Complete a job for which its task's rules have chosen everything else."""
    try:
        plan = _provisional_plan(draft, task)
    except ValidationError:
        return  # the validation of the finished job names the field
    if not draft.is_quick:
        _limit_label_check(draft, _estimates(plan, pool, cpu_sites=()))
        plan = _provisional_plan(draft, task)
    cpu_sites: Collection[str] = [site for site in pool.sites if site in machines and not machines[site].has_gpu]
    if draft.is_quick or trains_only_a_linear_head(plan):
        cpu_sites = pool.sites.keys()
    sites = _estimates(plan, pool, cpu_sites)
    # A measurement only lengthens the deadline, because a fast device may be shared or replaced later.
    for name, machine in machines.items():
        if machine.is_measured and name in pool.sites and (found := estimate_site(plan, pool.sites[name], machine)):
            sites.append(found)
    if sites:
        _choose_deadline(draft, sites, "CPU core" if cpu_sites else "GPU", shares_machine=shares_machine)


def _provisional_plan(draft: Draft, task: TaskName) -> Plan:
    """Return a plan with the job's work. Its transfers are exact, so that the encoding changes no other setting."""
    return Plan.model_validate(
        {
            "federation": "estimate",
            "job": {"name": "estimate", "namespace": "estimate", "uid": "0123456789"},
            "sites": ["estimate"],
            "model": {"task": task, "network": draft.get("model.network")},
            "data": {"dataset": "estimate", **(draft.get("data") or {})},
            "training": draft.get("training") or {},
            "evaluation": {**(draft.get("evaluation") or {}), "externalSites": None, "trainAlone": None},
            "rounds": {"count": draft.get("rounds.count"), "quorum": 1, "deadlineS": 1, "graceS": 0},
        }
    )


def _estimates(plan: Plan, pool: CombinedStatistics, cpu_sites: Collection[str]) -> list[SiteEstimate]:
    estimates = []
    for name, site in pool.sites.items():
        machine = ONE_CORE if name in cpu_sites else GPU
        if found := estimate_site(plan, site, machine):
            estimates.append(found)
    return estimates


def _limit_label_check(draft: Draft, sites: Sequence[SiteEstimate]) -> None:
    if draft.only_evaluates:
        return
    phases = job_phases(sites)
    allowed_s = _CHECK_SHARE * phases[Phase.TRAINING]
    if phases[Phase.LABEL_CHECK] <= max(allowed_s, _SHORT_CHECK_S):
        return
    case_s = max(site.costs.label_check_s for site in sites)
    # Doubling keeps the samples of two jobs from differing by only a few patients.
    most = _MIN_CHECKED
    while 2 * most * case_s <= allowed_s:
        most *= 2
    if most < max(site.cases.total for site in sites):
        reason = f"checking the labels of all cases would take about {phases[Phase.LABEL_CHECK] / 60:,.0f} minutes"
        draft.choose("evaluation.labelCheckCases", most, reason)


def _choose_deadline(draft: Draft, sites: Sequence[SiteEstimate], device: str, *, shares_machine: bool) -> None:
    if shares_machine:
        seconds = sum(site.longest_task_s for site in sites)
        reason = f"enough time for the longest round, even if all sites share one slow {device}"
    else:
        seconds = max(site.longest_task_s for site in sites)
        reason = f"enough time for the slowest site's longest round, even on a slow {device}"
    hours = min(math.ceil(_DEADLINE_FACTOR * seconds / 3600), _MAX_DEADLINE_HOURS)
    draft.choose("rounds.deadline", f"{hours}h", reason)
