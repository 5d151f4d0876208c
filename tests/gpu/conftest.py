"""The device under test. FEDWARD_TEST_DEVICE=cpu rehearses on a CPU all that does not need CUDA itself."""

import os

import pytest


@pytest.fixture(autouse=True)
def device():
    import torch

    if os.environ.get("FEDWARD_TEST_DEVICE") == "cpu":
        return torch.device("cpu")
    if not torch.cuda.is_available():
        pytest.skip("needs a GPU: run `make gpu` on a machine with one")
    torch.cuda.init()
    torch.backends.cudnn.allow_tf32 = False  # as in the built-in tasks
    return torch.device("cuda")


@pytest.fixture
def cuda(device):
    import torch

    if device.type != "cuda":
        pytest.skip("needs a GPU")
    return torch.cuda


@pytest.fixture
def has_computed(device):
    """Return a function that returns whether this test has used the device so far."""
    import torch

    if device.type != "cuda":
        return lambda: True
    before = torch.cuda.memory_stats()["allocation.all.allocated"]
    return lambda: torch.cuda.memory_stats()["allocation.all.allocated"] > before
