"""Loading, scoring and saving beside the device give the same results as in turn. `make gpu` repeats these tests."""

import pytest
from tests.unit.imaging.segmentation.device_checks import MARKS, DeviceChecks

pytestmark = MARKS


@pytest.fixture
def device():
    import torch

    return torch.device("cpu")


class TestBesideTheDevice(DeviceChecks):
    """Run the checks on a CPU."""


def test_a_checkpoint_that_cannot_be_written_is_an_error(tmp_path):
    from fedward_imaging.training.checkpoint import Checkpoint

    checkpoint = Checkpoint(tmp_path / "round.pt", "key")
    (tmp_path / "round.pt").mkdir()
    checkpoint.save_in_background(steps=3)
    with pytest.raises(IsADirectoryError):
        checkpoint.wait()
