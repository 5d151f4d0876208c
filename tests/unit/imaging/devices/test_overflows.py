"""Training in float16, as on a T4 or V100, where activations and gradients can overflow. A CPU takes their place."""

import math

import pytest
from tests.unit.imaging.devices.overflowing_sites import Site, classification, segmentation
from tests.unit.imaging.segmentation.factories import a_plan

from fedward_protocol.reasons import RefusedError

pytestmark = pytest.mark.torch

FIRST_SCALE = 2**16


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
