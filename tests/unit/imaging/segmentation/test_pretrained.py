"""Pretrained weights, and training a part of a network."""

import itertools

import numpy as np
import pytest
from tests.unit.imaging.segmentation import factories
from tests.unit.imaging.segmentation.factories import two_organs, write_dataset
from tests.unit.node.trainer import brats_folders as folders
from tests.unit.node.trainer import program_agent as agent

from fedward_imaging.training.pretrained import VARIABLE, copy_weights, find_weights
from fedward_protocol.pretrained import RESNET_18
from fedward_protocol.reasons import RefusedError
from fedward_protocol.tensors import read_tensors, write_tensors

pytestmark = pytest.mark.torch


@pytest.fixture(scope="module")
def published():
    return factories.published(RESNET_18)


def resnet_plan(channels=("MR",), pretrained=None, trainable=None, args=None, **training):
    return folders.a_plan(
        model={"network": {"name": "ResNetUNet", "pretrained": pretrained, "args": args or {}}, "trainable": trainable},
        data={"dataset": "organs", "modalities": channels, "regions": {"liver": ["liver"], "spleen": ["spleen"]}},
        training={"patch": [32, 32, 1], "localSteps": 2, "batchSize": 2} | training,
    )


@pytest.mark.parametrize("channels", [1, 3, 4])
def test_the_encoder_computes_what_torchvisions_resnet_does(published, channels, tmp_path):
    import torch
    from safetensors.torch import load_file
    from torchvision.models import resnet18

    from fedward_imaging.segmentation.networks import load_network

    plan = resnet_plan([f"c{number}" for number in range(channels)], RESNET_18.name)
    network = load_network(plan, agent.create_model(plan, tmp_path))
    reference = resnet18().eval()
    reference.load_state_dict(load_file(published))
    features = []
    for layer in (network.encoder.layer3, reference.layer3):
        layer.register_forward_hook(lambda _layer, _input, output: features.append(output.detach()))
    grey = torch.randn(1, 1, 32, 32, generator=torch.Generator().manual_seed(0))

    network(grey.repeat(1, channels, 1, 1)[..., None])
    reference(grey.repeat(1, 3, 1, 1))

    assert features[0].abs().max() > 0
    torch.testing.assert_close(*features, atol=1e-3, rtol=1e-3)


@pytest.mark.parametrize("channels", [1, 3])
def test_the_convolutions_run_with_the_channels_last(channels):
    import torch

    from fedward_imaging.segmentation.resnet_unet import ResNetUNet

    network = ResNetUNet(2, channels, 2)
    features = []
    network.encoder.layer3.register_forward_hook(lambda _layer, _input, output: features.append(output))

    network(torch.zeros(2, channels, 32, 32))

    assert features[0].is_contiguous(memory_format=torch.channels_last)


def test_a_folder_replaces_the_download_and_its_file_is_checked(published, tmp_path, monkeypatch):
    copy_weights(tmp_path)
    monkeypatch.setenv(VARIABLE, str(tmp_path))
    copy = find_weights(RESNET_18)
    assert copy.is_relative_to(tmp_path)

    copy.write_bytes(b"other")
    with pytest.raises(RefusedError, match="SHA-256 differs"):
        find_weights(RESNET_18)
    copy.unlink()
    with pytest.raises(RefusedError, match=f"set {VARIABLE}"):
        agent.create_model(resnet_plan(pretrained=RESNET_18.name), tmp_path)


@pytest.mark.parametrize("privacy", [None, {"noiseMultiplier": 1}])
def test_only_trainable_tensors_change_also_with_batch_normalisation(privacy, tmp_path):
    plan = resnet_plan(trainable=["decoder.*", "head.*"], differentialPrivacy=privacy)
    first = agent.create_model(plan, tmp_path)

    agent.run(plan, write_dataset(tmp_path / "data", two_organs()), first, tmp_path / "s", [{"evaluates": False}])

    before, after = read_tensors(first), read_tensors(tmp_path / "s/1.safetensors")
    changed = {name.split(".")[0] for name in before if not np.array_equal(before[name], after[name])}
    assert changed == {"decoder", "head"}


def test_a_linear_head_trains_privately_and_loads_from_its_bundle(tmp_path):
    from fedward_imaging.segmentation.networks import load_network
    from fedward_imaging.training.description import describe

    plan = resnet_plan(trainable=["head.*"], args={"linear": True}, differentialPrivacy={"noiseMultiplier": 1})
    first = agent.create_model(plan, tmp_path)

    agent.run(plan, write_dataset(tmp_path / "data", two_organs()), first, tmp_path / "s", [{"evaluates": False}])

    before, after = read_tensors(first), read_tensors(tmp_path / "s/1.safetensors")
    assert sum(after[name].size for name in before if not np.array_equal(before[name], after[name])) == 2 * 449
    assert load_network(describe(plan, None).plan(), tmp_path / "s/1.safetensors").linear


def test_the_statistics_of_a_pretrained_encoder_change_only_in_the_first_rounds(published, tmp_path):
    plan = resnet_plan(pretrained=RESNET_18.name, localSteps=1)
    first = agent.create_model(plan, tmp_path)
    tasks = [{"evaluates": False, "round": number, "rounds": 10} for number in (3, 4)]

    agent.run(plan, write_dataset(tmp_path / "data", two_organs()), first, tmp_path / "s", tasks)

    models = [read_tensors(path) for path in (first, tmp_path / "s/1.safetensors", tmp_path / "s/2.safetensors")]
    for name, changes in (("encoder.bn1.running_mean", [True, False]), ("encoder.bn1.weight", [True, True])):
        assert [not np.array_equal(old[name], new[name]) for old, new in itertools.pairwise(models)] == changes


def test_differential_privacy_refuses_an_encoder_that_would_learn_statistics(tmp_path):
    with pytest.raises(RefusedError, match=r"BatchNorm2d .* leave the layer out of model\.trainable"):
        agent.create_model(resnet_plan(differentialPrivacy={"noiseMultiplier": 1}), tmp_path)


def test_a_variance_that_noise_made_negative_does_not_end_the_job(tmp_path):
    plan = resnet_plan()
    weights = read_tensors(agent.create_model(plan, tmp_path))
    weights["encoder.bn1.running_var"][0] = -0.01
    write_tensors(tmp_path / "noisy", weights)

    data = write_dataset(tmp_path / "data", two_organs())
    *_, evaluated = agent.run(plan, data, tmp_path / "noisy", tmp_path / "s", [{"trains": False}])

    assert evaluated["metrics"]["dice"][1] == 1


def test_running_statistics_follow_torch_and_do_not_dominate_the_norm_of_an_update(published, tmp_path):
    import torch
    from safetensors.torch import load_file
    from torchvision.models import resnet18

    from fedward_imaging.segmentation.networks import load_network

    plan = resnet_plan(["r", "g", "b"], RESNET_18.name)
    first = agent.create_model(plan, tmp_path)
    network = load_network(plan, first).train()
    reference = resnet18()
    reference.load_state_dict(load_file(published))
    pictures = torch.randn(4, 3, 32, 32, generator=torch.Generator().manual_seed(0))
    for _ in range(20):
        network(pictures[..., None])
        reference(pictures)

    layer = network.encoder.bn1
    torch.testing.assert_close(layer.running_var * layer.unit**2, reference.bn1.running_var, rtol=1e-3, atol=1e-6)
    changes = [network.state_dict()[name].numpy() - values for name, values in read_tensors(first).items()]
    assert np.sqrt(sum(np.square(each).sum() for each in changes)) < 20


def test_a_mirrored_prediction_is_refused_for_labels_with_sides(tmp_path):
    plan = folders.a_plan(
        model={"network": {"name": "ResNetUNet", "args": {"mirror_axis": 0}}},
        data={"dataset": "organs", "modalities": ["MR"], "regions": {"kidney_left": ["kidney_left"]}},
        training={"patch": [32, 32, 1]},
    )
    with pytest.raises(RefusedError, match="mirror_axis is 0"):
        agent.create_model(plan, tmp_path)


def test_the_bundle_of_a_private_job_with_a_frozen_encoder_can_be_loaded(tmp_path):
    from fedward_imaging.segmentation.networks import load_network
    from fedward_imaging.training.description import describe

    plan = resnet_plan(trainable=["decoder.*", "head.*"], differentialPrivacy={"noiseMultiplier": 1})
    assert not load_network(describe(plan, None).plan(), agent.create_model(plan, tmp_path)).training
