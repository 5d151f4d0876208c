"""Initial weights from files that torch.save wrote."""

import pytest
import torch

from fedward.weights import read_weights, without_wrapper
from fedward_protocol.reasons import RefusedError

pytestmark = pytest.mark.torch

STATE = {"fc.weight": torch.tensor([[1.5, -2], [3, 4]], dtype=torch.bfloat16).T, "fc.steps": torch.tensor(7)}
WRAPPED = {f"module._orig_mod.{name}": each for name, each in STATE.items()}


@pytest.mark.parametrize("is_zip", [True, False])
@pytest.mark.parametrize("saved", [STATE, {"epoch": 3, "state_dict": WRAPPED}, {"model": STATE, "optimizer": {}}])
def test_state_dicts_and_checkpoints_are_read(tmp_path, saved, is_zip):
    file = tmp_path / "weights.safetensors"  # the name under which a trainer receives any weights
    torch.save(saved, file, _use_new_zipfile_serialization=is_zip)
    found = without_wrapper(read_weights(file), ["fc.weight"])
    assert {name: each.tolist() for name, each in found.items()} == {"fc.weight": [[1.5, 3], [-2, 4]]}


@pytest.mark.parametrize(
    ("saved", "length", "message"),
    [(torch.nn.Linear(1, 1), None, "could run code"), ({"other": STATE}, None, "no weights"), (STATE, 99, "damaged")],
)
def test_other_files_are_refused(tmp_path, saved, length, message):
    file = tmp_path / "model.pt"
    torch.save(saved, file)
    file.write_bytes(file.read_bytes()[:length])
    with pytest.raises(RefusedError, match=message):
        read_weights(file)
