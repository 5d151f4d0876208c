"""A site that trains alone chooses its final model by the hub's rules."""

from types import SimpleNamespace

import pytest
from tests.unit.node.factories import make_plan

from fedward_node.trainer.alone import train_and_select
from fedward_protocol.plan import Model, Training


@pytest.mark.parametrize(("keeps_last", "final"), [(False, 1), (True, 3)])
async def test_it_is_the_best_trained_or_the_last_one(tmp_path, keeps_last, final):
    scores = {"initial": 0.9, "1": 0.8, "2": 0.7, "3": 0.6}

    async def run(_program, task, _report):
        return SimpleNamespace(metrics={"dice": (scores[task.model.stem], 1)}, train_s=0)

    plan = make_plan().model_copy(update={"keeps_last_model": keeps_last})
    runner = SimpleNamespace(run=run, restarts=0)
    selected = await train_and_select(None, plan, tmp_path / "initial", tmp_path, runner=runner)
    assert selected.round == final


@pytest.mark.parametrize(("penalties", "final"), [((10, 1, 0.1), 6), (None, 0)], ids=["head", "network"])
async def test_patience_begins_once_a_linear_head_has_reached_its_initial_model(tmp_path, penalties, final):
    scores = dict(zip(["initial", *"123456789"], [0.8, 0.5, 0.5, 0.6, 0.7, 0.8, 0.9, 0.7, 0.6, 0.5], strict=True))

    async def run(_program, task, _report):
        return SimpleNamespace(metrics={"dice": (scores[task.model.stem], 1)}, train_s=0)

    plan = make_plan()
    rounds = plan.rounds.model_copy(update={"count": 9, "patience": 2})
    model = Model(task="classification", initial="ab" * 32)
    plan = plan.model_copy(update={"rounds": rounds, "model": model, "training": Training(penalties=penalties)})
    runner = SimpleNamespace(run=run, restarts=0)
    selected = await train_and_select(None, plan, tmp_path / "initial", tmp_path, runner=runner)
    assert selected.round == final
