"""The covariance of version 0.5 does not leave a site, whatever its trainer submits."""

import numpy as np
import pytest

from fedward_protocol.tensors import read_tensors, write_tensors


@pytest.fixture
def model(tmp_path, length):
    path = tmp_path / "model.safetensors"
    return path, write_tensors(path, {"bias": np.zeros(7), "scan_profile": np.zeros(length)}).digest


@pytest.mark.parametrize(("length", "leaves"), [(468, True), (27_264, False)])
async def test_only_a_profile_without_room_for_a_covariance_leaves(site, hub, make_update, tmp_path, leaves):
    training = site.plan.training.model_copy(update={"prediction_checks": True})
    site.plan = site.plan.model_copy(update={"training": training})
    (await site.connect()).cancel()
    update = make_update()

    reply = await site.submit(update)

    (tmp_path / "arrived").write_bytes(hub.stored[reply.receipt.digest])
    arrived = read_tensors(tmp_path / "arrived")
    assert arrived["scan_profile"].any() == leaves
    assert np.array_equal(arrived["bias"], read_tensors(update.path)["bias"])
    assert site.audit.of("update")[0]["filters"] == ([] if leaves else ["exclude"])
