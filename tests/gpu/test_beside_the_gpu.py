"""Loading, scoring and saving beside a real GPU: `make gpu`."""

import pytest
from tests.unit.imaging.segmentation.device_checks import MARKS, DeviceChecks
from tests.unit.imaging.segmentation.factories import a_plan, constant_network, two_organs, write_dataset

pytestmark = [pytest.mark.gpu, *MARKS]


class TestBesideTheGpu(DeviceChecks):
    def test_labels_are_checked_as_on_a_cpu(self, device, tmp_path):
        from fedward_imaging.segmentation.cases import load_cases
        from fedward_imaging.segmentation.label_check.masks import check_masks

        plan = a_plan(amp=False)
        cases = load_cases([write_dataset(tmp_path, two_organs())], plan, 1, tmp_path).listed
        expected, _ = check_masks(constant_network(5, -5), plan, cases)
        found, _ = check_masks(constant_network(5, -5).to(device), plan, cases)
        assert len(found) == len(cases)
        assert [each.value for each in found] == pytest.approx([each.value for each in expected], abs=1e-3)
