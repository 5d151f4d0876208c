"""Put a job's estimated duration into words, and warn of a deadline that is too short for it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from fedward_autoconfig.estimate.costs import GPU, ONE_CORE, Machine
from fedward_autoconfig.estimate.phases import Phase, estimate_site, round_steps
from fedward_autoconfig.segmentation.transfers import ASSUMED_STEP_S
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.findings import Finding, doubt
from fedward_protocol.plan import Plan

SPREAD = 2
"""The factor by which a run on a CPU may be shorter or longer than its estimate."""
LONG_S = 6 * 3600
"""A training on CPUs counts as a problem from this duration, which the effort `quick` stays well below."""

_LARGE_STEP = 1.5
"""An estimate points out a step that takes at least this many times as long as a usual one."""
_UNITS = {"days": 86_400, "hours": 3600}


@dataclass(frozen=True, slots=True)
class SiteWork:
    """A site's estimates on a CPU core and on a GPU side by side, without transfers.

    Attributes:
        steps: The optimiser's steps through the network. A linear head takes none.
        cpu_s: The seconds on one CPU core; None if the network's cost is unknown.
        gpu_s: The seconds on a GPU, if a step takes `gpu_step_s`.
        gpu_step_s: The assumed seconds of a step on a GPU.
    """

    steps: int
    cpu_s: float | None
    gpu_s: float
    gpu_step_s: float = ASSUMED_STEP_S

    def needs_gpu(self, seconds_on_cpus: float) -> bool:
        """Return whether a time on CPUs is long, and a GPU would clearly shorten it."""
        return seconds_on_cpus >= max(LONG_S, SPREAD * self.gpu_s)


def site_work(plan: Plan, site: Statistics) -> SiteWork | None:
    """Estimate the work of a training site, whose statistics count its test cases too.

    The result is None for a script, a bundle, or a job that only evaluates.
    """
    on_gpu = estimate_site(plan, site, GPU)
    if on_gpu is None or not plan.rounds.count:
        return None
    on_cpu = estimate_site(plan, site, ONE_CORE)
    cpu_s = on_cpu.computing_s if on_cpu else None
    return SiteWork(on_gpu.steps, cpu_s, on_gpu.computing_s, on_gpu.costs.step_s or ASSUMED_STEP_S)


def assumed_speed(work: SiteWork) -> str:
    """Return the words that follow a time on a GPU: what it assumes, and what larger steps than usual cost."""
    if not work.steps:
        return "at an assumed speed"
    text = f"assuming {work.gpu_step_s:.2g} s per step"
    if (factor := work.gpu_step_s / ASSUMED_STEP_S) >= _LARGE_STEP:
        text += f", which is {factor:.2g} times as long as a step that fits the default model.auto.memory of 8Gi"
    return text


def show_estimate(*seconds: float) -> str:
    """Format a time, or the two ends of a range, no more precisely than they are known."""
    unit = next((name for name, length in _UNITS.items() if max(seconds) >= 3 * length), "minutes")
    counts = [max(1, round(float(f"{each / _UNITS.get(unit, 60):.2g}"))) for each in seconds]
    if max(counts) == 1:
        return "about a minute"
    return f"{' to '.join(f'{count:,}' for count in counts)} {unit}"


def show_phases(seconds: Mapping[Phase, float]) -> str:
    """Format the share of each phase in a duration, and leave out those below one percent."""
    total = sum(seconds.values())
    shares = {phase.name.lower().replace("_", " "): each / total for phase, each in seconds.items()}
    return ", ".join(f"{name} {share:.0%}" for name, share in shares.items() if share >= 0.01)


def short_deadline_warning(plan: Plan, sites: Iterable[Statistics]) -> Iterator[Finding]:
    """Yield a warning if the deadline would leave the largest site out of the rounds, even on a GPU."""
    if plan.rounds.quorum == len(plan.training_sites) or not plan.rounds.count:
        return
    known = list(sites)
    steps = max((round_steps(plan, site) for site in known), default=0)
    step_s = max((work.gpu_step_s for site in known if (work := site_work(plan, site))), default=ASSUMED_STEP_S)
    if (seconds := steps * step_s) > plan.rounds.deadline_s:
        yield doubt(
            "the largest site may miss rounds.deadline in every round and contribute nothing to the model: its "
            f"{steps:,} steps take about {seconds:,.0f} s at {step_s:.2g} s per step",
            "lengthen the deadline, or give all sites the same, smaller training.localSteps",
        )


def slow_site_warnings(
    plan: Plan, sites: Mapping[str, Statistics], machines: Mapping[str, Machine]
) -> Iterator[Finding]:
    """Yield a warning for each site whose measured speed would let the rounds close without it."""
    if plan.rounds.quorum == len(plan.training_sites) or not plan.rounds.count:
        return
    for name in plan.training_sites:
        if name not in sites or not machines[name].is_measured:
            continue
        site = estimate_site(plan, sites[name], machines[name], name=name)
        if site and site.round_training_s > plan.rounds.deadline_s:
            yield doubt(
                f"{name} may miss rounds.deadline in every round and contribute nothing to the model: at its measured "
                f"speed, its {site.round_steps:,} steps take about {site.round_training_s:,.0f} s",
                "lengthen the deadline",
            )
