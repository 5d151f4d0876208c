"""A program's site has no findings only if that is certain, and only the labels that the job trains count."""

import numpy as np
import pytest
from tests.unit.imaging.survey import sites

from fedward_imaging.programs.findings import has_no_findings
from fedward_protocol.plan import Data

NOTHING = np.zeros((16, 16, 16), np.uint8)


def is_healthy(root, min_cases=0, **data):
    return has_no_findings(root, Data(dataset="data", **data), min_cases)


@pytest.mark.parametrize("layout", ["auto", "files"])
@pytest.mark.parametrize(
    "write",
    [
        lambda root: sites.site(root, mask=NOTHING, missingMasks="empty"),
        lambda root: sites.site(root, mask=NOTHING),
        lambda root: sites.masks(root, {"liver": NOTHING, "tumour": NOTHING}),
    ],
)
def test_empty_masks_show_no_finding(write, layout, tmp_path):
    write(tmp_path)
    assert is_healthy(tmp_path, format=layout)


def test_one_finding_is_enough(tmp_path):
    sites.site(sites.site(tmp_path, mask=NOTHING), ["ill"])
    assert not is_healthy(tmp_path)


def test_a_site_with_a_file_for_each_label_has_findings(tmp_path):
    sites.masks(tmp_path)
    assert not is_healthy(tmp_path)


def test_a_mask_that_cannot_be_read_may_have_a_finding(tmp_path):
    sites.site(tmp_path, mask=NOTHING)
    (tmp_path / "labelsTr/case_0.nii.gz").write_bytes(b"damaged")
    assert not is_healthy(tmp_path)


def test_a_value_that_is_not_declared_may_be_a_finding(tmp_path):
    sites.site(tmp_path, mask=(sites.liver() > 0) * np.uint8(7))
    assert not is_healthy(tmp_path)


def test_only_the_labels_that_the_job_trains_count(tmp_path):
    sites.site(tmp_path, mask=sites.liver(tumour=1))
    assert not is_healthy(tmp_path)
    assert is_healthy(tmp_path, regions={"tumour": ["tumour"]})


def test_fewer_patients_than_min_cases_reveal_nothing(tmp_path):
    sites.site(tmp_path, mask=NOTHING)
    assert is_healthy(tmp_path, min_cases=len(sites.NAMES))
    assert not is_healthy(tmp_path, min_cases=len(sites.NAMES) + 1)


def test_a_folder_without_masks_is_not_called_healthy(tmp_path):
    (tmp_path / "values.csv").write_text("age\n61\n")
    assert not is_healthy(tmp_path)
