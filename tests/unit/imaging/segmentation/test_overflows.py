"""Training in float16, as on a T4 or V100, where an activation can overflow. A CPU computes in their place."""

import copy
import math
from types import SimpleNamespace

import pytest
from tests.unit.imaging.segmentation.factories import a_plan, two_organs, write_dataset

from fedward_protocol.reasons import RefusedError

pytestmark = pytest.mark.torch


@pytest.fixture
def train(tmp_path, monkeypatch):
    """Return a function that trains with overflows in some steps; it returns each step's loss and tensors."""
    import torch

    from fedward_imaging.segmentation import training
    from fedward_imaging.segmentation.cases import load_cases
    from fedward_imaging.training import stepping
    from fedward_imaging.training.checkpoint import Checkpoint

    monkeypatch.setattr(stepping, "half_precision", lambda _: torch.float16)
    plan = a_plan(patch=[8, 8, 8])
    cases = load_cases([write_dataset(tmp_path / "data", two_organs())], plan, 1).training

    def train(steps, overflows):
        torch.manual_seed(0)
        network = torch.nn.Sequential(torch.nn.Conv3d(1, 4, 1), torch.nn.BatchNorm3d(4), torch.nn.Conv3d(4, 2, 1))
        done = []
        network.register_forward_pre_hook(lambda _, images: images[0] + 1e6 * (len(done) + 1 in overflows))
        task = SimpleNamespace(steps=steps, epochs=0, learning_rate=0.03, seed=0, stopped=False)
        task.proximal_term = lambda _: 0.0
        task.progress = lambda _, loss, **__: done.append((loss, copy.deepcopy(network.state_dict())))
        training.train(network, cases, plan, task, Checkpoint(tmp_path / "round.pt", ""))
        return done

    return train


def test_a_step_that_overflows_changes_nothing_and_training_continues(train):
    steps = train(16, overflows={*range(3, 13), 14})

    _, before = steps[1]
    for _, tensors in steps[2:12]:
        assert all(tensors[name].equal(before[name]) for name in before)
    _, last = steps[-1]
    assert all(each.isfinite().all() for each in last.values())
    assert not last["2.weight"].equal(before["2.weight"])
    assert all(math.isfinite(loss) for loss, _ in steps)


@pytest.mark.parametrize(("steps", "overflows"), [(16, range(3, 14)), (3, range(1, 4))], ids=["eleven", "all"])
def test_too_many_overflows_in_a_row_end_the_training(train, steps, overflows):
    with pytest.raises(RefusedError, match=r"set training\.amp to false"):
        train(steps, overflows)
