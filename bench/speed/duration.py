"""Estimate the hours of the manual's job at real size, and compare a small job's prediction with its real duration.

`python -m bench duration hours` counts the passes and bytes of four federations, and measures the preprocessing of
one made-up CT. `python -m bench duration measured` runs a job of a few minutes, and needs an otherwise idle machine.
`python -m bench duration masking` estimates what masks add to the job at three hospitals with 44 CTs each.
`python -m bench duration slow` estimates what one slow GPU costs, with and without fewer steps at its site.
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np

from bench import Row
from bench.commands import FEDWARD
from bench.speed import large_scans
from bench.speed.liver import CASES, LIVER_CT, automatic_plan, liver_statistics
from bench.speed.made_up_studies import write_volumes
from fedward_autoconfig.estimate.costs import GPU, ONE_CORE, Machine, case_footprint
from fedward_autoconfig.estimate.phases import Phase, SiteEstimate, estimate_site, job_phases
from fedward_autoconfig.estimate.slow_sites import fit_steps
from fedward_autoconfig.segmentation.transfers import ASSUMED_STEP_S
from fedward_autoconfig.spec.capabilities import ALL_CAPABILITIES
from fedward_cli.folders.run import Folder
from fedward_cli.jobs.automatic import sourceless_spec
from fedward_cli.jobs.loading import load_job
from fedward_cli.jobs.site_data import survey_sites
from fedward_operator.hub.duration import measured_seconds
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.narrow_words import MAX_SITES
from fedward_protocol.plan import Plan
from fedward_protocol.plan.transport import MAX_TRANSFERS
from fedward_server import events
from fedward_server.connections import Connections
from fedward_server.journal import read_events
from fedward_server.messages import job_status
from fedward_server.transitions import replay

_FEDERATIONS = ((300,) * 3, (300,) * 10, (300,) * 100, (300, 100, 30))
"""The CTs of each hospital, the largest first."""
_ON_THE_GPU = (Phase.TRAINING, Phase.VALIDATION, Phase.LABEL_CHECK, Phase.TEST)
_MIN_CASES = 5
_TEST_FRACTION = 0.2
_HOUR = 3600


def rows(*parts: str) -> Iterator[Row]:
    known = {"hours": hours, "measured": measured, "masking": masking, "slow": slow}
    if not known.keys() >= set(parts):
        sys.exit(__doc__)
    for part in parts or known:
        with tempfile.TemporaryDirectory(prefix="fedward-bench-") as name:
            yield from known[part](Path(name))


def hours(folder: Path) -> Iterator[Row]:
    data = large_scans.DataSet(folder, LIVER_CT).of(1)
    # A real CT rarely has the plan's spacing, so this one is resampled too.
    spacing = tuple(1.01 * step for step in LIVER_CT.spacing)
    case_s = large_scans.measure("prepare", data, spacing)["cpu_s"]
    yield Row("preprocessing one CT: CPU time", case_s, "s")

    for cases in _FEDERATIONS:
        sites = _estimates(cases, case_s)
        phases = job_phases(sites)
        job_s = sum(phases.values())
        largest = sites[0]
        assert largest.traffic is not None
        title = f"{len(cases)} hospitals" if len(set(cases)) == 1 else f"hospitals with {cases} CTs"
        yield Row(f"{title}, estimated: whole job", job_s / _HOUR, "h")
        for phase, seconds in phases.items():
            yield Row(f"  {phase}", seconds / _HOUR, "h")
        # The targets are those of up to ten equal hospitals.
        has_targets = len(set(cases)) == 1 and len(cases) <= 10
        others_s = job_s - phases[Phase.TRAINING]
        yield Row("  all but the training steps", others_s / _HOUR, "h", 2.5 if has_targets else None)
        if len(cases) <= MAX_TRANSFERS:
            yield Row("  until the first score", largest.first_score_s / _HOUR, "h", 1 if has_targets else None)
        most_mb = 100 if len(cases) <= MAX_SITES else 160
        yield Row("  a site's bytes in a round", (largest.traffic.up + largest.traffic.down) / 1e6, "MB", most_mb)
        for count, site in dict(zip(cases, sites, strict=True)).items():
            gpu_s = sum(site.phases[phase] for phase in _ON_THE_GPU)
            yield Row(f"  share in which the GPU computes, at {count} CTs", 100 * gpu_s / job_s, "%")


def _estimates(cases: Sequence[int], case_s: float) -> list[SiteEstimate]:
    """Estimate hospitals with these numbers of CTs, each of which takes the CPU time `case_s` to preprocess."""
    by_site = {f"site-{number}": liver_statistics(count) for number, count in enumerate(cases)}
    given = {"data": {"dataset": "liver", "testFraction": _TEST_FRACTION}}
    plan = automatic_plan(by_site, given)
    estimates = []
    for statistics in by_site.values():
        site = estimate_site(plan, statistics, GPU, min_cases=_MIN_CASES)
        assert site is not None
        at_once = GPU.scans_at_once(case_footprint(plan, statistics))
        estimates.append(replace(site, costs=replace(site.costs, preparation_s=case_s / at_once)))
    return estimates


def masking(_: Path) -> Iterator[Row]:
    statistics = liver_statistics(CASES)
    uploads = []
    for title, is_masked in ("plain", False), ("masked", True):
        given = {"data": {"dataset": "liver", "testFraction": _TEST_FRACTION}, "aggregation": {"secure": is_masked}}
        plan = automatic_plan(dict.fromkeys(("north", "south", "east"), statistics), given)
        site = estimate_site(plan, statistics, GPU, min_cases=_MIN_CASES)
        assert site is not None
        assert site.traffic is not None
        uploads.append(site.traffic.up)
        gpu_share = sum(site.phases[phase] for phase in _ON_THE_GPU) / site.seconds
        yield Row(f"{title}, estimated: whole job", site.seconds / _HOUR, "h")
        yield Row("  upload in a round", site.traffic.up / 1e6, "MB")
        yield Row("  share in which the GPU computes", 100 * gpu_share, "%", 85, at_least=True)
    yield Row("upload with secure aggregation, to the plain one", uploads[1] / uploads[0], "x", 2.1)


def slow(_: Path) -> Iterator[Row]:
    for cases in (100, 100, 100), (300, 100, 100):
        statistics = {f"site-{number}": liver_statistics(count) for number, count in enumerate(cases)}
        given = {"model": {"auto": {}}, "data": {"dataset": "liver", "testFraction": _TEST_FRACTION}}
        plan = automatic_plan(statistics, given)
        equal = dict.fromkeys(statistics, Machine(has_gpu=True, gpu_step_s=ASSUMED_STEP_S))
        unequal = equal | {"site-0": Machine(has_gpu=True, gpu_step_s=7 * ASSUMED_STEP_S)}
        fitted, _choices = fit_steps(given, plan, statistics, unequal, {}, ALL_CAPABILITIES)
        equal_s = _job_seconds(plan, statistics, equal)
        yield Row(f"hospitals with {cases} CTs and equal GPUs, estimated", equal_s / _HOUR, "h")
        yield Row("  the first is seven times slower", _job_seconds(plan, statistics, unequal) / equal_s, "x")
        shares = fitted.training.step_shares
        yield Row(f"  with the shares {shares}", _job_seconds(fitted, statistics, unequal) / equal_s, "x", 1.5)


def _job_seconds(plan: Plan, statistics: Mapping[str, Statistics], machines: Mapping[str, Machine]) -> float:
    sites = [estimate_site(plan, statistics[name], machines[name], name=name) for name in statistics]
    return sum(job_phases([site for site in sites if site]).values())


def measured(folder: Path) -> Iterator[Row]:
    data = folder / "north"
    run = Folder(folder / "run")
    write_volumes(data, 40, np.random.default_rng(0), side=40)
    # As in a CT, many windows cover a scan, so that scoring is a large part of the job.
    settings = ("training.patch=[16,16,16]", "training.batchSize=2", "training.localSteps=30", "evaluation.every=4")
    options = [f"--site=north={data}", "--effort=full", "--rounds=12", f"--test-fraction={_TEST_FRACTION}"]
    options += [f"--set={each}" for each in (*settings, "model.network={name: DynUNet, args: {filters: [8, 16, 32]}}")]
    subprocess.run([sys.executable, *FEDWARD, "run", *options, f"--out={run.out}"], check=True, stdout=sys.stderr)

    plan = run.read_plan()
    found = survey_sites(load_job(None, [], {"north": data}, spec=sourceless_spec()), lambda _: None)
    planned = estimate_site(plan, found.statistics["north"], ONE_CORE)
    assert planned is not None
    history = list(read_events(run.aggregator / "journal.db"))
    made = {each.model.round: index for index, each in enumerate(history) if isinstance(each, events.ModelMade)}
    until = history[: made[2] + 1]
    status = job_status(replay(plan, until), Connections(plan.sites, 0), until[-1].at)
    predicted_s, remaining_s = measured_seconds(status, {name: round(each) for name, each in planned.phases.items()})

    whole_s = history[-1].at - history[0].at
    yield Row("a small job: real duration", whole_s, "s")
    yield Row("  predicted after two rounds", predicted_s, "s")
    yield Row("  of which scoring to come", status.scoring_left_seconds, "s")
    yield Row("  error", 100 * abs(predicted_s / whole_s - 1), "%", 25)
    yield Row("  predicted to real remaining time", remaining_s / (history[-1].at - until[-1].at), "x")
