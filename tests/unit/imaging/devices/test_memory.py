"""The tensors of a training step fit the memory that an automatic plan was made for."""

import weakref

import pytest
from tests.unit.autoconfig.classification import factories as classification
from tests.unit.autoconfig.factories import plan_for, site

from fedward_autoconfig.model_size import most_weights
from fedward_protocol import classifier
from fedward_protocol.dinov2_sizes import DEPTH

pytestmark = pytest.mark.torch

GIB = 2**30


def traced_peak(plan):
    """Return the most bytes that a step holds, from tensors without values.

    The network runs in half precision, but CUDA's autocast computes some layers in single precision.
    """
    import torch
    from monai.networks.blocks import UpSample
    from torch.utils._python_dispatch import TorchDispatchMode
    from torch.utils._pytree import tree_leaves

    from fedward_imaging.segmentation.losses import supervised_loss
    from fedward_imaging.segmentation.networks import build_network, supervised_logits
    from fedward_imaging.segmentation.specification import volume_patch

    seen = weakref.WeakSet()

    class Tracer(TorchDispatchMode):
        held = peak = 0

        def __torch_dispatch__(self, operation, _types, arguments=(), options=None):
            result = operation(*arguments, **(options or {}))
            for storage in (each.untyped_storage() for each in tree_leaves(result) if torch.is_tensor(each)):
                if storage not in seen:
                    seen.add(storage)
                    self.count(storage.nbytes())
                    weakref.finalize(storage, self.count, -storage.nbytes())
            return result

        def count(self, nbytes):
            self.held += nbytes
            self.peak = max(self.peak, self.held)

    with torch.device("meta"):
        network = build_network(plan).bfloat16()
    for layer in network.modules():
        is_single = isinstance(layer, torch.nn.GroupNorm) or (isinstance(layer, UpSample) and not [*layer.parameters()])
        if is_single or isinstance(layer, torch.nn.modules.conv._ConvNd):
            dtype = torch.float32 if is_single else torch.bfloat16
            layer.to(dtype).register_forward_pre_hook(lambda _, inputs, dtype=dtype: inputs[0].to(dtype))
    size = plan.training.batch_size
    with Tracer() as tracer:
        images = torch.empty(size, len(plan.data.modalities), *volume_patch(plan), device="meta")
        regions = torch.empty(size, len(plan.data.regions), *volume_patch(plan), dtype=torch.uint8, device="meta")
        supervised_loss(supervised_logits(network, images, plan), regions, plan.training).backward()
    # Weights, gradients and Adam's two moments are in single precision.
    return tracer.peak + 16 * sum(each.numel() for each in network.parameters())


def organs(count, shape=(512, 512, 300), spacing=(0.8, 0.8, 1.5), **changes):
    return site(shape, spacing, 500, [f"organ{number}" for number in range(count)], ["ct"], **changes)


@pytest.mark.parametrize(
    ("data", "network", "memory_gib"),
    [
        pytest.param(organs(2), "DynUNet", 8, marks=pytest.mark.thorough),
        pytest.param(organs(35), "DynUNet", 8, marks=pytest.mark.thorough),
        pytest.param(organs(117), "DynUNet", 8, marks=pytest.mark.thorough),
        (organs(117, overlapping=True), "DynUNet", 16),
        pytest.param(organs(3), "SegResNet", 8, marks=pytest.mark.thorough),
        (organs(117), "SegResNet", 8),
        (organs(13), "BasicUNet", 8),
        pytest.param(organs(13, (2000, 1500), (1, 1)), "DynUNet", 8, marks=pytest.mark.thorough),
        (organs(13, (2000, 1500), (1, 1)), "ResNetUNet", 2),
        (organs(13, (2000, 1500), (1, 1)), "MobileNetUNet", 2),
    ],
)
def test_a_step_leaves_room_for_the_driver(data, network, memory_gib):
    plan = plan_for(data, memory_gib=memory_gib, model={"network": {"name": network}})
    share = traced_peak(plan) / (memory_gib * GIB)
    assert 0.25 < share <= 0.85


@pytest.mark.parametrize(
    ("data", "network"),
    [
        (organs(117), {"name": "DynUNet"}),
        (organs(2), {"name": "DynUNet", "args": {"res_block": True}}),
        (organs(13, (2000, 1500), (1, 1)), {"name": "DynUNet"}),
        (organs(117), {"name": "ResNetUNet"}),
        (organs(117), {"name": "MobileNetUNet"}),
    ],
)
def test_a_model_is_no_larger_than_the_hub_assumes_for_its_volume(data, network):
    import torch

    from fedward_imaging.segmentation.networks import build_network

    plan = plan_for(data, model={"network": network})
    with torch.device("meta"):
        weights = sum(each.numel() for each in build_network(plan).state_dict().values())
    assert weights <= most_weights(plan) < 4 * weights


def test_a_classifier_is_no_larger_than_the_hub_assumes_for_its_volume():
    import torch

    from fedward_imaging.classification.exact_fit import first_tensors
    from fedward_imaging.classification.layers import Layers

    plan = classification.plan_for(classification.hospital(*"abcdefghijklmnop", shape=(200, 200, 100)))
    features, logits = classifier.head_inputs(plan), sum(classifier.logit_counts(plan.data))
    with torch.device("meta"):
        network = Layers(plan.training.patch, DEPTH, features, logits)
    head = sum(each.size for each in first_tensors(features, logits).values())
    assert head + sum(each.numel() for each in network.state_dict().values()) <= most_weights(plan)


def test_inference_tries_again_in_main_memory_after_any_error_of_torch():
    import torch
    from tests.unit.imaging.segmentation.factories import a_plan
    from tests.unit.imaging.segmentation.predicted_masks import predict

    plan = a_plan(patch=[8, 8, 8])
    torch.manual_seed(0)
    network = torch.nn.Conv3d(1, 2, 1)
    image = torch.randn(1, 8, 8, 8)
    expected = predict(network, image, plan)

    def fail_once(*_):
        hook.remove()
        raise RuntimeError("GET was unable to find an engine to execute this computation")

    hook = network.register_forward_pre_hook(fail_once)
    assert (predict(network, image, plan) == expected).all()
