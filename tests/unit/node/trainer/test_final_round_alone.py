"""A site that trains alone chooses its final model by the hub's rules."""

from types import SimpleNamespace

import pytest
from tests.unit.node.factories import make_plan

from fedward_node.trainer.alone import train_and_select


@pytest.mark.parametrize(("keeps_last", "final"), [(False, 1), (True, 3)])
async def test_it_is_the_best_trained_or_the_last_one(tmp_path, keeps_last, final):
    scores = {"initial": 0.9, "1": 0.8, "2": 0.7, "3": 0.6}

    async def run(_program, task, _report):
        return SimpleNamespace(metrics={"dice": (scores[task.model.stem], 1)}, train_s=0)

    plan = make_plan().model_copy(update={"keeps_last_model": keeps_last})
    runner = SimpleNamespace(run=run, restarts=0)
    selected = await train_and_select(None, plan, tmp_path / "initial", tmp_path, runner=runner)
    assert selected.round == final
