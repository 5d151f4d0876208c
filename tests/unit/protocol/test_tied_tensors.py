"""Tied tensors are known from a model's header."""

import copy

import pytest

from fedward.models import arrays_of, tied_parameters
from fedward_protocol.plan import Model
from fedward_protocol.tensors import Layout, TensorSpec
from fedward_protocol.tied_tensors import count_parameters, header_with_aliases, read_aliases, unsent_aliases

SPECS = [TensorSpec("a", "F32", (3,)), TensorSpec("b", "F32", (3,)), TensorSpec("c", "F32", (4,))]


@pytest.mark.torch
@pytest.mark.parametrize("lists_aliases", [True, False])
def test_a_dynunet_has_the_parameters_that_pytorch_counts(lists_aliases):
    from monai.networks.nets import DynUNet

    network = DynUNet(3, 1, 3, [3] * 4, [1, 2, 2, 2], [2] * 3, [4] * 4, norm_name="batch", deep_supervision=True)
    specs = [TensorSpec(name, "F32", values.shape) for name, values in arrays_of(network).items()]
    header = header_with_aliases(tied_parameters(network)) if lists_aliases else None
    assert count_parameters(Layout.of(specs, header)) == sum(each.numel() for each in network.parameters())


@pytest.mark.torch
def test_copies_and_tensors_that_only_share_memory_are_not_tied():
    import torch

    layer = torch.nn.Linear(2, 2, bias=False)
    teacher = copy.deepcopy(layer)
    teacher.weight.data = layer.weight.data
    model = torch.nn.ModuleDict({"teacher": teacher, "copied": copy.deepcopy(layer), "first": layer, "last": layer})
    assert tied_parameters(model) == {"first.weight": "last.weight"}


@pytest.mark.parametrize("text", ["", "[]", '{"a": 1}', '{"a": "x"}', '{"a": "c"}', '{"a": "b", "b": "a"}'])
def test_aliases_that_do_not_fit_the_model_are_ignored(text):
    assert read_aliases(Layout.of(SPECS, {"fedward.tied": text})) == {}


@pytest.mark.parametrize(("trainable", "unsent"), [(None, {"a": "b"}), (("a",), {})])
def test_an_alias_is_omitted_only_if_its_tensor_is_sent(trainable, unsent):
    layout = Layout.of(SPECS, header_with_aliases({"a": "b"}))
    assert unsent_aliases(layout, Model(trainable=trainable)) == unsent
