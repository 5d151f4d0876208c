import numpy as np
import pytest
from tests.unit.protocol.configuration.factories import plan_for, site

from fedward_imaging.segmentation.prediction.plausibility import unlike_training


@pytest.mark.parametrize(("step", "warnings"), [(1, 0), (0.001, 1), (1000, 1)])
def test_a_scan_like_those_that_a_quick_job_coarsened_gets_no_warning(step, warnings):
    shape = (4000, 3000)
    plan = plan_for(site(shape), effort="quick")
    image = np.broadcast_to(np.arange(3000, dtype=np.float32)[:, None], (1, *shape, 1))
    assert len(unlike_training(image, np.full(2, step), plan)) == warnings
