"""Train without a federation, on one site's data or on the pooled data of several, to compare with."""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from fedward_node.trainer.program import ProgramProcess, Result, Task
from fedward_protocol.files import write_file
from fedward_protocol.plan import Plan

_log = logging.getLogger(__name__)


def compare_with_baselines(plan: Plan, model: Path, data: Mapping[str, Path], out: Path) -> None:
    """Train for as many rounds as the federation and write the scores as JSON.

    The file has `sites`, each site's metrics on its held-out cases (name → metric → sum and count), and `seconds` of
    training.

    Args:
        plan: the job.
        model: the job's first model.
        data: each site's folder; the training cases of all are pooled.
        out: the file to write.

    Raises:
        RefusedError: a data set cannot be used.
    """
    # Every site takes so many steps in a round, so pooled training takes the sum.
    steps = plan.training.local_steps and plan.training.local_steps * len(data)
    pooled = plan.model_copy(update={"training": plan.training.model_copy(update={"local_steps": steps})})
    with TemporaryDirectory(prefix="fedward-") as folder:
        result = asyncio.run(_compare(pooled, model, data, Path(folder)))
    write_file(out, json.dumps(result, indent=1))


async def _compare(plan: Plan, model: Path, data: Mapping[str, Path], folder: Path) -> dict[str, object]:
    tasks = []
    for number in range(1, plan.rounds.count + 1):
        tasks.append(Task(number, model, folder / f"{number % 2}.safetensors", evaluates=False))
        model = tasks[-1].output or model
    evaluation = Task(plan.rounds.count, model, None, evaluates=True)
    if len(data) == 1:
        *trained, evaluated = await _run_baseline(plan, list(data.values()), folder / "state", [*tasks, evaluation])
        results = {next(iter(data)): evaluated}
    else:
        trained = await _run_baseline(plan, list(data.values()), folder / "state", tasks)
        results = {
            site: (await _run_baseline(plan, [path], folder / site, [evaluation]))[0] for site, path in data.items()
        }
    sites = {
        site: {name: {"sum": total, "count": count} for name, (total, count) in result.metrics.items()}
        for site, result in results.items()
    }
    return {"sites": sites, "seconds": sum(result.train_s for result in trained)}


async def _run_baseline(plan: Plan, folders: Sequence[Path], state: Path, tasks: Sequence[Task]) -> list[Result]:
    """Run tasks one after the other in one process of the program."""
    program = ProgramProcess(plan, "baseline", folders, state)
    results = []
    try:
        await program.start()
        for task in tasks:
            results.append(await program.run(task, lambda _: None))
            _log.info("round %d of %d is done", task.round, plan.rounds.count)
    finally:
        await program.close(finished=len(results) == len(tasks))
    return results
