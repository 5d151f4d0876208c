import numpy as np
import pytest
from tests.unit.node.trainer import brats_folders as folders
from tests.unit.node.trainer import program_agent as agent

from fedward_imaging.cpu import cpu_has_bfloat16
from fedward_protocol.tensors import read_tensors

pytestmark = pytest.mark.torch

ARGUMENTS = {"filters": [4, 8, 8], "kernel_size": [3, 3, 3], "strides": [1, 2, 2], "upsample_kernel_size": [2, 2]}


def plan_with(**settings):
    training = {"localSteps": 3, "optimizer": {"name": "SGD", "lr": 0.02}, "patch": [16, 16, 16]}
    return folders.a_plan(model={"network": {"name": "DynUNet", "args": ARGUMENTS}}, training=training | settings)


def weights(path):
    return np.concatenate([values.ravel() for _, values in sorted(read_tensors(path).items())])


def test_mixed_precision_on_a_cpu_gives_nearly_the_update_of_single_precision(tmp_path_factory):
    data = folders.brats(tmp_path_factory.mktemp("data"), 3)
    model = agent.create_model(plan_with(), tmp_path_factory.mktemp("model"))

    def update(**settings):
        folder = tmp_path_factory.mktemp("round")
        agent.run(plan_with(**settings), data, model, folder)
        return weights(folder / "1.safetensors") - weights(model)

    single = update()
    mixed = update(cpuAmp=True)

    assert np.linalg.norm(mixed - single) < 0.15 * np.linalg.norm(single)
    assert np.array_equal(mixed, single) != cpu_has_bfloat16()
