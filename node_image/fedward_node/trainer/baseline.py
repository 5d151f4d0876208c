"""Train baselines for the federated model, on one site's data or on the pooled data of several."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from fedward_node.trainer.alone import plan_without_federation, train_and_select
from fedward_node.trainer.opt_outs import OptOutWatcher
from fedward_node.trainer.program import ProgramProcess, Result, Task
from fedward_node.trainer.task_runner import TaskRunner
from fedward_protocol.files import write_file
from fedward_protocol.plan import Plan


def compare_with_baselines(plan: Plan, model: Path, data: Mapping[str, Path], out: Path) -> None:
    """Train for as many rounds as the federation, select the best model as it does, and write the scores as JSON.

    The file has `sites`, each site's metrics on its held-out cases (name → metric → sum and count), `seconds` of
    training, and the `round` of the model.

    Args:
        plan: the job.
        model: the job's first model.
        data: each site's folder; the training cases of all are pooled.
        out: the file to write.

    Raises:
        RefusedError: a dataset cannot be used.
    """
    plan = plan_without_federation(plan)
    # Every site takes so many steps in a round, so pooled training takes the sum.
    steps = plan.training.local_steps and plan.training.local_steps * len(data)
    pooled = plan.model_copy(update={"training": plan.training.model_copy(update={"local_steps": steps})})
    with TemporaryDirectory(prefix="fedward-") as folder:
        result = asyncio.run(_compare(pooled, model, data, Path(folder)))
    write_file(out, json.dumps(result, indent=1))


async def _compare(plan: Plan, initial: Path, data: Mapping[str, Path], folder: Path) -> dict[str, object]:
    results: dict[str, Result] = {}
    async with _program(plan, list(data.values()), folder / "state") as (program, runner):
        best = await train_and_select(program, plan, initial, folder, runner=runner)
        evaluation = Task(best.round, best.model, None, evaluates=True)
        if len(data) == 1:  # this process has the site's cases already
            results[next(iter(data))] = await runner.run(program, evaluation, lambda _: None)
    for site in sorted(data.keys() - results.keys()):
        async with _program(plan, [data[site]], folder / "sites" / site) as (program, runner):
            results[site] = await runner.run(program, evaluation, lambda _: None)
    sites = {
        site: {name: {"sum": total, "count": count} for name, (total, count) in result.metrics.items()}
        for site, result in results.items()
    }
    return {"sites": sites, "seconds": best.train_s, "round": best.round}


@asynccontextmanager
async def _program(
    plan: Plan, folders: Sequence[Path], state: Path
) -> AsyncIterator[tuple[ProgramProcess, TaskRunner]]:
    program = ProgramProcess(plan, "baseline", folders, state)
    opt_outs = OptOutWatcher(*folders)
    await opt_outs.has_changed()  # the program reads the same lists when it starts
    runner = TaskRunner(opt_outs.has_changed)
    is_finished = False
    try:
        await runner.start(program)
        yield program, runner
        is_finished = True
    finally:
        await program.close(finished=is_finished)
