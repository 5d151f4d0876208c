import numpy as np
import pytest
from tests.unit.protocol.configuration.factories import plan_for, site

from fedward_imaging.training.plausibility import unlike_training

SHAPE = (4000, 3000)
IMAGE = np.broadcast_to(np.arange(3000, dtype=np.float32)[:, None], (1, *SHAPE, 1))


@pytest.mark.parametrize(("step", "warnings"), [(0.1, 0), (0.0001, 1), (100, 1)])
def test_a_scan_like_those_that_a_quick_job_coarsened_gets_no_warning(step, warnings):
    plan = plan_for(site(SHAPE, spacing=(0.1, 0.1)), effort="quick")
    assert len(unlike_training(IMAGE, np.full(2, step), plan)) == warnings


@pytest.mark.parametrize("step", [1, 0.001, 1000])
def test_a_model_that_resizes_its_pictures_ignores_their_spacing(step):
    plan = plan_for(site(SHAPE), effort="quick")
    assert plan.training.resize
    assert unlike_training(IMAGE, np.full(2, step), plan) == []
