"""A covariance of the training scans does not leave a site, whatever its trainer submits."""

import numpy as np
import pytest

from fedward_protocol.reasons import Reason
from fedward_protocol.tensors import write_tensors


@pytest.fixture
def model(tmp_path, length):
    path = tmp_path / "model.safetensors"
    return path, write_tensors(path, {"bias": np.zeros(7), "scan_profile": np.zeros(length)}).digest


@pytest.mark.parametrize(("length", "value", "leaves"), [(468, 1, True), (27_264, 0, True), (27_264, 1, False)])
async def test_a_profile_with_room_for_a_covariance_must_stay_unchanged(site, hub, make_update, length, value, leaves):
    training = site.plan.training.model_copy(update={"prediction_checks": True})
    site.plan = site.plan.model_copy(update={"training": training})
    (await site.connect()).cancel()
    update = make_update()
    profile = np.zeros(length)
    profile[-1] = value
    written = write_tensors(update.path, {"bias": np.ones(7), "scan_profile": profile})
    update.header.digest, update.header.nbytes = written.digest, written.nbytes

    reply = await site.submit(update)

    assert reply.refusal.reason == ("" if leaves else Reason.FILTER_FAILED)
    assert bool(hub.stored) == bool(site.audit.of("update")) == leaves
