"""A hospital may have no finding at all, if it declares that. A training may not."""

import shutil

import numpy as np
import pytest
from tests.unit.imaging.datasets.found import find_cases
from tests.unit.imaging.survey import sites

from fedward_autoconfig.segmentation.healthy_cohorts import lack_of_findings
from fedward_imaging.datasets import Selection
from fedward_imaging.survey import survey
from fedward_protocol.datasets.comparison import compare_sites
from fedward_protocol.plan import Data
from fedward_protocol.reasons import RefusedError
from fedward_protocol.splits import Split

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


def listed_without_masks(root):
    scans = [{"image": f"imagesTr/{name}.nii.gz"} for name in sites.NAMES]
    sites.describe(nnunet_without_masks(root), training=scans)
    return root


def healthy(root, write=empty_masks):
    sites.describe(write(root), missingMasks="empty")
    return survey(root)


@pytest.mark.parametrize(
    "write", [empty_masks, nnunet_without_masks, listed_without_masks, only_scans, described_scans]
)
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


@pytest.mark.parametrize(
    ("write", "name"),
    [
        (nnunet_without_masks, "outlines/case_0.nii.gz"),
        (nnunet_without_masks, "labelsTr.zip"),
        (only_scans, "masks.zip"),
        (only_scans, "masks/case_0.mat"),
    ],
)
def test_masks_that_are_not_read_do_not_make_a_cohort_healthy(write, name, tmp_path):
    sites.save(tmp_path / "mask.nii.gz", sites.liver())
    root = write(tmp_path / "site")
    (root / name).parent.mkdir(exist_ok=True)
    (tmp_path / "mask.nii.gz").replace(root / name)
    sites.describe(root, missingMasks="empty")
    assert survey(root).inspection.problems == {"LabelMissing": len(sites.NAMES)}


def test_a_misnamed_mask_stops_a_cohort_that_would_count_as_healthy(tmp_path):
    root = nnunet_without_masks(tmp_path)
    sites.save(root / "labelsTr/case_0_seg.nii.gz", sites.liver())
    sites.describe(root, missingMasks="empty")
    with pytest.raises(RefusedError, match="named after no scan"):
        survey(root)


@pytest.mark.parametrize("write", [nnunet_without_masks, only_scans])
def test_a_broken_link_to_the_masks_does_not_make_a_cohort_healthy(write, tmp_path):
    (tmp_path / "masks").symlink_to(tmp_path / "unmounted")
    assert healthy(tmp_path, write).inspection.complete == 0


@pytest.mark.parametrize(("masks", "tested"), [([], []), (["ill"], ["control", "ill"])])
def test_a_test_split_with_masks_keeps_its_healthy_patients(masks, tested, tmp_path):
    sites.site(tmp_path, missingMasks="empty")
    for name in ("control", "ill"):
        sites.save(tmp_path / f"imagesTs/{name}_0000.nii.gz", sites.ct(name, NOTHING))
    for name in masks:
        sites.save(tmp_path / f"labelsTs/{name}.nii.gz", sites.liver())
    assert sorted(case.name for case in find_cases(tmp_path).cases if case.split == Split.TEST) == tested


def test_a_listed_mask_that_is_missing_is_no_sign_of_health(tmp_path):
    scans = [{"image": f"imagesTr/{name}.nii.gz", "label": f"labelsTr/{name}.nii.gz"} for name in sites.NAMES]
    sites.describe(nnunet_without_masks(tmp_path), training=scans, missingMasks="empty")
    assert survey(tmp_path).inspection.complete == 0


def test_a_mask_that_the_list_leaves_out_is_no_sign_of_health(tmp_path):
    scans = [{"image": f"imagesTr/{name}.nii.gz"} for name in sites.NAMES]
    scans[0]["label"] = f"labelsTr/{sites.NAMES[0]}.nii.gz"
    sites.site(tmp_path, training=scans, missingMasks="empty")
    assert survey(tmp_path).inspection.complete == 1


def test_a_table_and_scans_to_predict_are_no_masks(tmp_path):
    sites.save(tmp_path / "imagesTs/new_0000.nii.gz", sites.ct("new", NOTHING))
    (tmp_path / "labels.csv").write_text("case,patient\n" + "".join(f"{name},p{name}\n" for name in sites.NAMES))
    assert healthy(tmp_path, nnunet_without_masks).inspection.complete == len(sites.NAMES)


def test_a_healthy_cohort_does_not_differ_from_the_other_sites(tmp_path):
    ill = survey(sites.site(tmp_path / "ill")).statistics
    assert compare_sites({"ill": ill, "controls": healthy(tmp_path / "controls").statistics}) == []


def test_a_training_needs_a_site_that_may_have_a_finding(tmp_path):
    data = Data(dataset="data")
    few = survey(sites.site(empty_masks(tmp_path / "few"), ["ill"]), Selection(min_cases=3)).statistics
    statistics = {"controls": healthy(tmp_path / "controls").statistics, "few": few}

    assert "no case at controls has liver" in lack_of_findings(["controls"], statistics, data)
    assert not lack_of_findings(["controls", "few"], statistics, data)
    assert not lack_of_findings(["controls", "silent"], statistics, data)


@pytest.mark.parametrize("layout", ["unlabelled", "files"])
def test_a_program_that_reads_no_masks_may_train_on_healthy_patients(layout, tmp_path):
    statistics = {"controls": healthy(tmp_path).statistics}
    assert not lack_of_findings(["controls"], statistics, Data(dataset="data", format=layout))
