"""`fedward run --baselines`: compare a completed run with pooled training, and with each site alone."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from math import isfinite
from pathlib import Path

from fedward_cli.folders.run import BASELINE_RUNS, Folder
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.local.compare.sequence import Run, train_all
from fedward_cli.local.compare.trainings import Design
from fedward_cli.local.compare.variants import DEFAULT_VARIANTS, FEDERATED, POOLED
from fedward_cli.records import BASELINES, BaselineRun, Baselines, Mean, Metrics, Result, read_baselines, write_record
from fedward_cli.report.paired.cases import validation_cases
from fedward_cli.report.paired.scores import PairedScores, Trained, pooled_auc_of
from fedward_cli.terminal.view import View
from fedward_protocol.plan.evaluation import AUC


def add_baselines(job: JobFile, out: Path, result: Result, run: Run, new_view: Callable[[], View]) -> bool:
    """Train the baselines of the completed run in `out`, and store their scores in `baselines.json`.

    Args:
        job: the run's job before its automatic configuration, which each baseline gets for its own data.

    Returns:
        Whether the user has interrupted the trainings.
    """
    stored = read_baselines(out)
    if stored and not (out / BASELINE_RUNS).exists():  # an earlier release has trained them, or the user has tidied up
        return False
    design = Design(job, out / BASELINE_RUNS, Folder(out).read_plan, reference=out)
    trainings = design.trainings([each for each in DEFAULT_VARIANTS if each.kind != FEDERATED], seeds=1)
    outcome = train_all(design, trainings, run, new_view)
    if outcome.is_stopped:
        return True
    for training, cause in outcome.failures.items():  # a cause may name a patient, so the report does not get it
        new_view().say(f"warning: {training}: {cause}")
    paired = PairedScores([Trained(FEDERATED, out, result), *outcome.completed], FEDERATED)
    sites = {each.variant.name: each.variant.site for each in trainings}
    baselines = Baselines(
        local={str(sites[each.variant]): _record(each) for each in outcome.completed if each.variant != POOLED},
        central=next((_record(each) for each in outcome.completed if each.variant == POOLED), None),
        scores=paired.scores,
        healthy=paired.healthy,
        warnings=(*(f"The baseline {name} has failed." for name in outcome.failures), *paired.warnings),
    )
    write_record(out / BASELINES, baselines)
    return False


def _record(run: Trained) -> BaselineRun:
    model = run.result.model
    return BaselineRun(sites=_validation_by_site(run), seconds=run.result.seconds or 0, round=model and model.round)


def _validation_by_site(run: Trained) -> dict[str, Metrics]:
    """Return the means over each site's validation cases."""
    by_site = defaultdict(list)
    for case in validation_cases(run.folder, run.result).values():
        by_site[case.site].append(case)
    found: dict[str, Metrics] = {}
    for site, cases in by_site.items():
        known = {name: [case.values[name] for case in cases if isfinite(case.values[name])] for name in cases[0].values}
        found[site] = {name: Mean(sum=sum(values), count=len(values)) for name, values in known.items()}
        if (auc := pooled_auc_of(cases)) is not None:
            found[site][AUC] = Mean(sum=auc * len(cases), count=len(cases))
    return found
