"""A hospital may have no finding at all, if it declares that. A training may not."""

import shutil

import numpy as np
import pytest
from tests.unit.imaging.survey import sites

from fedward_autoconfig.segmentation.healthy_cohorts import lack_of_findings
from fedward_imaging.survey import survey
from fedward_protocol.datasets.comparison import compare_sites
from fedward_protocol.plan import Data
from fedward_protocol.reasons import RefusedError

NOTHING = np.zeros((16, 16, 16), np.uint8)


def empty_masks(root):
    return sites.site(root, mask=NOTHING)


def nnunet_without_masks(root):
    shutil.rmtree(empty_masks(root) / "labelsTr")
    return root


def only_scans(root):
    for name in sites.NAMES:
        sites.save(root / f"images/{name}.nii.gz", sites.ct(name, NOTHING))
    sites.describe(root, labels={"liver": 1, "tumour": 2})
    return root


def described_scans(root):
    sites.describe(only_scans(root), scanPath="images/{case}.nii.gz", maskPath="masks/{case}.nii.gz")
    return root


def healthy(root, write=empty_masks):
    sites.describe(write(root), missingMasks="empty")
    return survey(root)


@pytest.mark.parametrize("write", [empty_masks, nnunet_without_masks, only_scans, described_scans])
def test_a_cohort_without_findings_is_usable_once_it_is_declared(write, tmp_path):
    try:
        undeclared = survey(write(tmp_path / "undeclared")).statistics
    except RefusedError:
        undeclared = None
    assert undeclared is None

    found = healthy(tmp_path / "declared", write)

    assert found.statistics.cases == len(sites.NAMES)
    assert [label.cases for label in found.statistics.labels] == [0, 0]
    assert not [notice.code for notice in found.notices if notice.code.startswith("Label")]


def test_masks_that_the_pattern_misses_do_not_make_a_cohort_healthy(tmp_path):
    sites.save(tmp_path / "outlines/case_0.nii.gz", sites.liver())
    with pytest.raises(RefusedError, match="maskPath"):
        healthy(tmp_path, described_scans)


def test_a_healthy_cohort_does_not_differ_from_the_other_sites(tmp_path):
    ill = survey(sites.site(tmp_path / "ill")).statistics
    assert compare_sites({"ill": ill, "controls": healthy(tmp_path / "controls").statistics}) == []


def test_a_training_needs_a_site_that_may_have_a_finding(tmp_path):
    data = Data(dataset="data")
    few = survey(sites.site(empty_masks(tmp_path / "few"), ["ill"]), min_cases=3).statistics
    statistics = {"controls": healthy(tmp_path / "controls").statistics, "few": few}

    assert "no case at controls has liver" in lack_of_findings(["controls"], statistics, data)
    assert not lack_of_findings(["controls", "few"], statistics, data)
    assert not lack_of_findings(["controls", "silent"], statistics, data)
