"""Batches are copied ahead of their use. tests/gpu does it with CUDA's streams."""

import pytest

pytestmark = pytest.mark.torch


@pytest.mark.parametrize(
    ("device", "ahead", "expected"), [("meta", 2, [3, 4, 4, 4]), ("meta", 9, [4, 4, 4, 4]), ("cpu", 2, [1, 2, 3, 4])]
)
def test_all_items_arrive_in_order_and_only_a_few_are_read_ahead(device, ahead, expected):
    import torch

    from fedward_imaging.training.transfer import copy_ahead

    read = []

    def items():
        for number in range(4):
            read.append(number)
            yield number, [torch.ones(number)]

    copied = copy_ahead(items(), torch.device(device), ahead)
    found = [(number, tensor.device.type, len(tensor), len(read)) for number, (tensor,) in copied]

    assert found == [(number, device, number, count) for number, count in enumerate(expected)]
