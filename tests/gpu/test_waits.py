"""A training step does not make the host wait until the card has run out of work."""

import warnings
from types import SimpleNamespace

import numpy as np
import pytest
from tests.gpu.plans import EVERY_CHANGE, with_network
from tests.unit.cli import trained_models as models
from tests.unit.imaging.classification.factories import DIAGNOSIS, SHAPE, classifier_plan
from tests.unit.imaging.classification.fine_tuning import volumes_with_a_finding
from tests.unit.node.trainer import brats_folders as folders

pytestmark = [pytest.mark.gpu, pytest.mark.torch]

CHANGES = EVERY_CHANGE | {"blur": 1}


@pytest.fixture
def count_waits(cuda, recwarn):
    """Return a function that returns how often the host has waited for the card so far."""
    warnings.simplefilter("always")
    cuda.set_sync_debug_mode("warn")
    yield lambda: sum("called a synchronizing" in str(each.message) for each in recwarn)
    cuda.set_sync_debug_mode("default")


def test_reading_a_value_and_an_ordinary_copy_count_as_waits(count_waits):
    import torch

    moved = torch.ones(2).cuda()
    assert count_waits() == 1
    total = moved.sum()
    assert count_waits() == 1
    assert float(total) == 2
    assert count_waits() == 2


def segment(plan, task, precision, folder):
    from fedward_imaging.segmentation.cases import load_cases
    from fedward_imaging.segmentation.networks import build_network
    from fedward_imaging.segmentation.training import train
    from fedward_imaging.training.checkpoint import Checkpoint

    cases = load_cases([models.organ_dataset(folder / "data")], plan, 1, folder).training
    # The round stays within one epoch, because the checkpoint after an epoch reads the weights.
    train(build_network(plan).cuda(), cases * 10, plan, task, Checkpoint(folder / "absent", ""), None, precision)


def volumes(*arguments):
    plan = models.organ_plan(batchSize=2, augmentation=CHANGES)
    layers = {"kernel_size": [3] * 3, "strides": [1, 2, 2], "upsample_kernel_size": [2, 2], "filters": [4] * 3}
    network = {"name": "DynUNet", "args": layers | {"deep_supervision": True}}
    segment(folders.a_plan(model={"network": network}, data=plan.data, training=plan.training), *arguments)


def slices(*arguments):
    plan = models.organ_plan(patch=[32, 32, 1], batchSize=2, optimizer={"name": "Muon"}, augmentation=CHANGES)
    segment(with_network("MobileNetUNet", plan), *arguments)


def classes(task, precision, _):
    from fedward_imaging.classification.fine_tuning import fine_tune
    from fedward_imaging.classification.network import Network

    settings = {"args": {"trained_blocks": 1}, "patch": [14, 14, 4], "batchSize": 2, "augmentation": EVERY_CHANGE}
    plan = classifier_plan((DIAGNOSIS, SHAPE), list("abcd"), **settings)
    fine_tune(Network(plan).cuda(), volumes_with_a_finding(2), plan, task, precision)


@pytest.mark.parametrize("take_round", [volumes, slices, classes])
@pytest.mark.parametrize(("half", "waits"), [("bfloat16", 0), ("float16", 1)])
def test_a_step_waits_only_to_learn_of_an_overflow(take_round, half, waits, count_waits, device, tmp_path):
    import torch

    from fedward_imaging.training.stepping import Precision

    torch.manual_seed(0)
    precision = Precision(device, getattr(torch, half))
    precision.scaler.load_state_dict(precision.scaler.state_dict() | {"scale": 1.0})  # so that no step is repeated
    steps = []
    task = SimpleNamespace(learning_rate=1e-3, steps=3, seed=1, stopped=False, proximal_term=lambda _: 0.0)
    task.progress = lambda _, **reported: steps.append({"waits": count_waits(), **reported})

    take_round(task, precision, tmp_path)

    assert np.diff([each["waits"] for each in steps]).tolist() == [waits, waits]
    assert all(each["loss"] > 0 for each in steps)
    assert sum(each["data_wait"] for each in steps) > 0
