"""Muon, against torch's optimisers."""

from copy import deepcopy
from types import SimpleNamespace

import pytest
from tests.unit.imaging.segmentation.factories import a_plan, two_organs, write_dataset

from fedward_protocol.plan import Model, Optimizer, Training
from fedward_protocol.reasons import RefusedError

pytestmark = pytest.mark.torch

RATE = 0.01
DECAY = 0.5
HIDDEN = ("1.weight", "3.weight")


def a_network():
    import torch
    from torch.nn import Conv2d

    torch.manual_seed(0)
    first = Conv2d(3, 16, 3, bias=False)
    widening = Conv2d(16, 48, 1, bias=False)
    depthwise = Conv2d(48, 48, 3, groups=48, bias=False)
    narrowing = Conv2d(48, 16, 3, bias=False).to(memory_format=torch.channels_last)
    return torch.nn.Sequential(first, widening, depthwise, narrowing, Conv2d(16, 2, 1))


def muon_for(network, *, is_fused=False):
    from fedward_imaging.training.stepping import build_optimizer

    groups = [{"params": list(network.parameters())}, {"params": []}]
    training = Training(optimizer=Optimizer(name="Muon", weightDecay=DECAY))
    return build_optimizer(network, groups, training, RATE, is_fused=is_fused)


def descend(parameters, optimizers, seeds):
    import torch

    for seed in seeds:
        torch.manual_seed(seed)
        for each in parameters:
            each.grad = torch.randn(each.shape)
        for optimizer in optimizers:
            optimizer.step()


@pytest.mark.parametrize("is_fused", [False, True])
def test_hidden_kernels_move_as_with_torchs_muon_and_the_others_as_with_its_adamw(is_fused):
    import torch

    network = a_network()
    first = {name: each.detach().reshape(len(each), -1).clone() for name, each in network.named_parameters()}
    wanted = deepcopy(first)
    kernels = [wanted[name] for name in HIDDEN]
    theirs = [
        torch.optim.Muon(kernels, 2 * RATE, DECAY / 2, momentum=0.9, adjust_lr_fn="match_rms_adamw"),
        torch.optim.AdamW([each for name, each in wanted.items() if name not in HIDDEN], RATE, weight_decay=DECAY),
    ]
    descend(wanted.values(), theirs, range(4))

    descend(list(network.parameters()), [muon_for(network, is_fused=is_fused)], range(4))

    for name, each in network.named_parameters():
        error = (each.reshape(len(each), -1) - wanted[name]).norm() / (wanted[name] - first[name]).norm()
        assert error < (0.04 if name in HIDDEN else 1e-4), name  # torch's Muon computes in bfloat16


def test_a_restored_optimiser_takes_the_same_steps():
    import torch

    network = a_network()
    optimizer = muon_for(network, is_fused=True)
    descend(list(network.parameters()), [optimizer], [0, 1])
    restarted = deepcopy(network)
    restored = muon_for(restarted, is_fused=True)
    restored.load_state_dict(deepcopy(optimizer.state_dict()))

    descend(list(network.parameters()), [optimizer], [2, 3])
    descend(list(restarted.parameters()), [restored], [2, 3])

    torch.testing.assert_close(restarted.state_dict(), network.state_dict(), rtol=0, atol=0)


def test_a_kernel_only_decays_with_a_gradient_of_zero_and_stays_without_one():
    import torch

    network = a_network()
    wanted = deepcopy(network.state_dict())
    wanted["1.weight"] *= 1 - RATE * DECAY
    network[1].weight.grad = torch.zeros_like(network[1].weight)
    muon_for(network).step()
    torch.testing.assert_close(network.state_dict(), wanted)


def test_a_network_of_which_muon_would_train_nothing_is_refused():
    with pytest.raises(RefusedError, match=r"set training\.optimizer\.name to AdamW"):
        muon_for(a_network()[-1:])


@pytest.mark.parametrize(("pretrained", "factor"), [("timm/mobilenetv3_large_100.ra_in1k", 2), (None, 1)])
def test_the_decoder_on_a_pretrained_mobilenet_has_twice_the_rate(pretrained, factor, tmp_path):
    from fedward_imaging.segmentation.cases import load_cases
    from fedward_imaging.segmentation.networks import build_network
    from fedward_imaging.segmentation.training import train
    from fedward_imaging.training.checkpoint import Checkpoint

    plan = a_plan(patch=[32, 32], optimizer={"name": "Muon"})
    plan = plan.model_copy(update={"model": Model(network={"name": "MobileNetUNet", "pretrained": pretrained})})
    cases = load_cases([write_dataset(tmp_path / "data", two_organs((32, 32, 1)))], plan, 1, tmp_path)
    network = build_network(plan)
    first = deepcopy(network)
    task = SimpleNamespace(learning_rate=RATE, steps=1, seed=1, stopped=False, round=1, rounds=2)
    task.progress = lambda *_, **__: None
    task.proximal_term = lambda _: 0.0

    train(network, cases.training, plan, task, Checkpoint(tmp_path / "absent", "key"))

    # The first step of AdamW is as long as its rate.
    assert (network.encoder.bn1.bias - first.encoder.bn1.bias).abs().max().item() == pytest.approx(RATE, rel=0.01)
    assert (network.head.bias - first.head.bias).abs().max().item() == pytest.approx(factor * RATE, rel=0.01)
