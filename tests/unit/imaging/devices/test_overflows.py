"""Training in float16, as on a T4 or V100, where activations and gradients can overflow. A CPU takes their place."""

import copy
import math
from types import SimpleNamespace
from typing import NamedTuple

import pytest
from tests.unit.imaging.classification.factories import DIAGNOSIS, SHAPE, classifier_plan
from tests.unit.imaging.classification.test_networks import volumes_with_a_finding
from tests.unit.imaging.segmentation.factories import a_plan, two_organs, write_dataset

from fedward_protocol.reasons import RefusedError

pytestmark = pytest.mark.torch

FIRST_SCALE = 2**16


class Step(NamedTuple):
    loss: float
    scale: float | None
    tensors: dict


def segmentation(folder):
    """Return a network, its first and last layer, and a function that trains it and returns the steps that count."""
    import torch

    from fedward_imaging.segmentation.cases import load_cases
    from fedward_imaging.segmentation.training import train
    from fedward_imaging.training.checkpoint import Checkpoint

    plan = a_plan(patch=[8, 8, 8])
    cases = load_cases([write_dataset(folder / "data", two_organs())], plan, 1).training
    network = torch.nn.Sequential(torch.nn.Conv3d(1, 4, 1), torch.nn.BatchNorm3d(4), torch.nn.Conv3d(4, 2, 1))

    def take_round(task, precision):
        checkpoint = Checkpoint(folder / "absent", "")
        train(network, cases, plan, task, checkpoint, None, precision)
        return checkpoint.state["steps"] - checkpoint.state["skipped"]

    return network, network[0], network[2], take_round


def classification(_):
    from fedward_imaging.classification.fine_tuning import fine_tune
    from fedward_imaging.classification.network import Network

    settings = {"args": {"trained_blocks": 1}, "patch": [14, 14, 4], "batchSize": 1}
    plan = classifier_plan((DIAGNOSIS, SHAPE), list("abcd"), **settings)
    network = Network(plan)
    network.backbone.requires_grad_(False)  # a CPU is slow in float16

    def take_round(task, precision):
        return fine_tune(network, volumes_with_a_finding(2), plan, task, precision)[0]

    return network, network.attention.content, network.head, take_round


class Site:
    """Trains with overflows: of an activation in some steps, and of the gradient where `is_too_large` says so."""

    def __init__(self, task, folder, device="cpu"):
        import torch

        from fedward_imaging.training.stepping import Precision

        torch.manual_seed(0)
        self.network, first, last, self._take_round = task(folder)
        self.network.to(device)
        self.precision = Precision(torch.device(device), torch.float16)
        self.steps = []
        self.passes = 0
        self.overflows = ()
        self.is_too_large = lambda: False
        first.register_forward_hook(lambda _, __, output: self._activation(output))
        last.bias.register_hook(lambda gradient: gradient + (math.inf if self.is_too_large() else 0))

    def _activation(self, output):
        self.passes += 1
        return output * (math.nan if len(self.steps) + 1 in self.overflows else 1)

    def take_round(self, steps):
        def note(_, loss, amp_scale, **__):
            tensors = {name: each for name, each in self.network.state_dict().items() if "backbone" not in name}
            self.steps.append(Step(loss, amp_scale, copy.deepcopy(tensors)))

        task = SimpleNamespace(steps=steps, epochs=0, learning_rate=1e-3, seed=0, stopped=False, progress=note)
        task.proximal_term = lambda _: 0.0
        return self._take_round(task, self.precision)


@pytest.fixture(params=[segmentation, classification])
def new_site(request, tmp_path_factory):
    return lambda: Site(request.param, tmp_path_factory.mktemp("site"))


def are_equal(one, other):
    return all(one.tensors[name].equal(other.tensors[name]) for name in one.tensors)


def test_a_step_that_overflows_changes_nothing_and_training_continues(new_site):
    site = new_site()
    site.overflows = {*range(3, 13), 14}

    assert site.take_round(16) == 5

    before = site.steps[1]
    assert all(are_equal(each, before) and each.scale == before.scale for each in site.steps[2:12])
    assert all(each.isfinite().all() for each in site.steps[-1].tensors.values())
    assert not are_equal(site.steps[-1], before)
    assert {number for number, each in enumerate(site.steps, 1) if not math.isfinite(each.loss)} == site.overflows


@pytest.mark.parametrize(("steps", "overflows"), [(16, range(3, 14)), (3, range(1, 4))], ids=["eleven", "all"])
def test_too_many_overflows_in_a_row_end_the_training(new_site, steps, overflows):
    site = new_site()
    site.overflows = overflows
    with pytest.raises(RefusedError, match=r"set training\.amp to false"):
        site.take_round(steps)


def test_finding_the_loss_scale_costs_no_step_and_is_not_repeated_in_the_next_round(new_site):
    searching, knowing = new_site(), new_site()
    searching.is_too_large = lambda: searching.precision.loss_scale() > 1024
    knowing.precision.scaler.load_state_dict(knowing.precision.scaler.state_dict() | {"scale": 1024.0})

    for site in (searching, knowing):
        assert [site.take_round(1), site.take_round(1)] == [1, 1]

    assert [each.scale for each in searching.steps] == [1024, 1024]
    assert all(map(are_equal, searching.steps, knowing.steps))
    assert not are_equal(*searching.steps)
    assert searching.passes == knowing.passes + math.log2(FIRST_SCALE / 1024)


def test_a_gradient_that_overflows_at_every_scale_skips_its_step_and_leaves_the_scale(new_site):
    site = new_site()
    site.is_too_large = lambda: len(site.steps) == 1

    assert site.take_round(3) == 2

    first, skipped, last = site.steps
    assert are_equal(first, skipped)
    assert skipped.scale == first.scale
    assert not are_equal(skipped, last)


def test_without_float16_the_first_loss_that_is_not_finite_ends_the_training(new_site):
    from fedward_imaging.training.stepping import Precision

    site = new_site()
    site.precision = Precision(site.precision.device, None)
    site.overflows = {2}
    with pytest.raises(RefusedError, match="the loss became nan"):
        site.take_round(16)
    assert len(site.steps) == 1


def test_a_round_that_began_without_float16_continues_on_another_card_with_it():
    import torch

    from fedward_imaging.training.stepping import Precision, Stepper

    network = torch.nn.Linear(1, 1)
    training = a_plan().training
    before, after = (Precision(torch.device("cpu"), half) for half in (torch.bfloat16, torch.float16))
    saved = Stepper(network, torch.optim.SGD(network.parameters()), before, training, 2).state()

    Stepper(network, torch.optim.SGD(network.parameters()), after, training, 1).restore(saved)

    assert after.loss_scale() == FIRST_SCALE
