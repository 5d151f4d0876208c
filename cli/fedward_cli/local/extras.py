"""The steps after a local run's training: example slices, label pages and a MONAI checkpoint."""

from __future__ import annotations

import asyncio
import itertools
import json
import sys
from collections.abc import Awaitable, Callable, Mapping
from contextlib import nullcontext
from pathlib import Path

from fedward_cli.folders.run import Folder
from fedward_cli.folders.synthetic import is_synthetic
from fedward_cli.folders.trained_model import data_folders_of
from fedward_cli.jobs.machine import gpu_variables, takes_turns
from fedward_cli.local.cohorts import cohort_variables
from fedward_cli.local.processes import TRAINER, Command, Supervisor, environment, forked, tested_model_variable
from fedward_cli.records import EXAMPLES, Result, read_result
from fedward_cli.report.scoreboard import scoreboard
from fedward_cli.tasks import commands_of
from fedward_imaging.cpu import cores
from fedward_protocol.findings import Finding
from fedward_protocol.label_check.findings import findings_path
from fedward_protocol.plan import Plan

Train = Callable[..., Awaitable[bool]]
"""A function that runs the trainer, given a process name, a thread count and arguments, and returns its success."""
_MAX_EXAMPLE_SITES = 4


def trainer(
    folder: Folder, supervisor: Supervisor, say: Callable[[str], None], forkserver: Path | None = None
) -> Train:
    """Return a function that runs the trainer in a subprocess for a step after training.

    A failure is reported through `say` and not raised, because the run has already saved its final model.
    """
    plan = folder.read_plan()
    gpus = itertools.cycle(gpu_variables(plan).values())
    turn = asyncio.Lock() if takes_turns(plan) else None

    async def train(name: str, threads: int, *arguments: str) -> bool:
        variables = environment(threads) | cohort_variables(folder) | tested_model_variable(folder, plan) | next(gpus)
        command = Command(name, (*TRAINER, *arguments), folder.log(name), variables)
        async with turn or nullcontext():
            if await supervisor.keep(forked(command, forkserver), final=range(256)) == 0:
                return True
        say(f"{name} failed; see {folder.log(name)}")
        return False

    return train


async def draw_examples(folder: Folder, plan: Plan, sites: Mapping[str, Path], train: Train) -> None:
    """Apply the final model to a few held-out cases of some sites, if its task has examples."""
    if not ((commands := commands_of(plan)) and commands.has_examples):
        return
    if plan.model.local:  # the final model is incomplete, and its predictions are not those that were scored
        return
    (folder.out / EXAMPLES).mkdir(exist_ok=True)
    result = read_result(folder.out)
    outs = {site: folder.out / EXAMPLES / f"{site}.npz" for site in _example_sites(plan, result)}
    missing = {site: out for site, out in outs.items() if not out.exists()}
    threads = max(1, cores() // max(1, len(missing)))
    common = ["examples", "--plan", str(folder.plan), "--model", str(folder.model)]
    if rule := result.decision_rule:
        common += ["--thresholds", json.dumps(rule.thresholds())]
    if result.model:
        common += ["--digest", result.model.announced_digest or result.model.digest]
    drawings = []
    for site, out in missing.items():
        own = ["--data", str(sites[site]), "--state", str(folder.trainer(site)), "--out", str(out)]
        drawings.append(train(f"examples-{site}", threads, *common, *own))
    await asyncio.gather(*drawings)


def _example_sites(plan: Plan, result: Result) -> list[str]:
    """Choose the sites whose cases are pictured: the worst and the best by their main score, and some between them."""
    scores: dict[str, float] = {}
    pictured = "external" if plan.only_tests else "validation"
    for split in scoreboard(result):
        if split.split != pictured:
            continue
        for site in plan.quorum_sites:
            if score := split.get(site, *split.main):
                scores[site] = score.value
    ranked = sorted(scores, key=scores.__getitem__)
    if len(ranked) > _MAX_EXAMPLE_SITES:
        step = (len(ranked) - 1) / (_MAX_EXAMPLE_SITES - 1)
        return [ranked[round(position * step)] for position in range(_MAX_EXAMPLE_SITES)]

    # A site that is small for its minCases has no validation cases to show.
    validating = {site.name for site in result.sites if site.validation_cases}
    unscored = [site for site in plan.quorum_sites if site not in scores]
    unscored.sort(key=lambda site: site not in validating)
    return [*ranked, *unscored][:_MAX_EXAMPLE_SITES]


def write_label_pages(folder: Folder, plan: Plan) -> None:
    """Write the page of doubtful labels for each site that has checked them."""
    from fedward_cli.report.label_check import write_page

    sites = data_folders_of(folder)
    for site in plan.sites:
        state = folder.trainer(site)
        write_page(findings_path(state), plan, site, state, is_synthetic=site in sites and is_synthetic(sites[site]))


async def write_checkpoint(
    folder: Folder, supervisor: Supervisor, say: Callable[[str], None], forkserver: Path | None = None
) -> None:
    """Write the `models/model.pt` that MONAI's tools read.

    This runs the bundle's `load.py`, because the safetensors file lacks the network's integer buffers.
    """
    if (folder.bundle / "models" / "model.pt").exists():
        return
    log = folder.log("checkpoint")
    variables = environment(1) | {"PYTHONDONTWRITEBYTECODE": "1"}  # the bundle is passed on as it is
    command = Command("checkpoint", (sys.executable, str(folder.bundle / "load.py")), log, variables)
    if await supervisor.keep(forked(command, forkserver), final=range(256)):
        message = "bundle/models/model.pt was not written"
        say(Finding(code="CheckpointNotWritten", message=message, remedy=f"see {log}").line())
