"""A prediction gives each scan the mask that training gives it."""

import nibabel
import numpy as np
import pytest
from scipy import ndimage
from tests.unit.cli.small_datasets import GRID, scan_and_mask, write, write_pairs
from tests.unit.imaging.datasets.found import find_cases

from fedward_cli.errors import InputError
from fedward_cli.prediction.lesion_masks import LesionMasks
from fedward_imaging.datasets.checking import read_case
from fedward_imaging.datasets.guessing.scan_groups import group_scans
from fedward_protocol.reasons import RefusedError


def files_in_prediction(root, paths):
    scans = group_scans(sorted(paths), ("image",))
    masks = LesionMasks(root / "masks", "foreground", scans, ())
    return {masks.attach(scan, scan)[0].files for scan in scans}


@pytest.mark.parametrize(
    ("scan", "mask"),
    [
        ("lung{}_image", "lung{}_label"),
        ("volume-{}", "segmentation-{}"),
        ("img{:04}", "label{:04}"),
        ("ISIC_{:03}", "ISIC_{:03}_Segmentation"),
        ("case{}_0000", "case{}"),
        ("{}_training", "{}_manual1"),
        ("p{}", "mask_p{}"),
        ("p{}", "p{}_tumour"),
        ("p{}/scan", "p{}/seg"),
    ],
)
def test_each_scan_gets_its_own_mask_and_never_that_of_another(tmp_path, scan, mask):
    patterns = (f"images/{scan}.png", f"masks/{mask}.png")
    root = write_pairs(tmp_path, *patterns, count=12)
    pairs = [tuple(root / each.format(number) for each in patterns) for number in range(12)]
    undrawn, missing = pairs.pop(1)
    missing.unlink()

    assert {case.files for case in find_cases(root, "auto").cases if case.label} == set(pairs)
    assert files_in_prediction(root, root.glob("images/**/*.png")) == {*pairs, (undrawn,)}
    assert files_in_prediction(root, [pairs[0][0]]) == {pairs[0]}
    with pytest.raises(InputError):
        files_in_prediction(root, [undrawn])


def test_new_scans_do_not_get_the_masks_of_training_scans_with_their_numbers(tmp_path):
    root = write_pairs(tmp_path / "north", "images/train_{}.png", "masks/train_{}_mask.png")
    new = write_pairs(tmp_path / "new", "test_{}.png", None)
    with pytest.raises(InputError):
        files_in_prediction(root, new.glob("*.png"))


@pytest.mark.parametrize(("mask", "is_shown"), [("baseline_{}.png", True), ("followup_{}_mask.png", False)])
def test_a_pair_is_shown_if_only_a_part_of_the_names_agrees(tmp_path, mask, is_shown):
    root = write_pairs(tmp_path, "images/followup_{}.png", f"masks/{mask}")
    scans = group_scans(sorted(root.glob("images/*")), ("image",))
    warnings = LesionMasks(root / "masks", "foreground", scans, ()).warnings
    assert (mask.format(0) in " ".join(warnings)) == is_shown


def test_a_second_numbered_mask_is_joined_as_in_training(tmp_path):
    root = write_pairs(tmp_path, masks="masks/p{}_mask.png")
    write(root / "masks/p0_mask_1.png", scan_and_mask(9)[1])
    expected = {case.files for case in find_cases(root, "auto").cases}
    assert max(map(len, expected)) == 3
    assert files_in_prediction(root, root.glob("images/*")) == expected


def test_a_declared_table_outranks_equal_names(tmp_path):
    root = write_pairs(tmp_path, caseTable="cases.csv")
    rows = [(f"images/p{number}.png", f"masks/p{5 - number}.png") for number in range(6)]
    write(root / "cases.csv", ["image,mask", *map(",".join, rows)])
    assert files_in_prediction(root, root.glob("images/*")) == {(root / scan, root / mask) for scan, mask in rows}


def write_cropped(path, mask):
    (box,) = ndimage.find_objects(mask)
    write(path, mask[box], nibabel.Nifti1Image(mask, GRID).slicer[box].affine)


def first_scan(root):
    folder = find_cases(root, "auto")
    return read_case(folder, folder.cases[0], folder.channels)


def test_a_label_map_that_is_cropped_to_its_lesion_is_put_back(tmp_path):
    root = write_pairs(tmp_path, "images/p{}.nii", None)
    for number in range(6):
        write_cropped(root / f"masks/p{number}.nii", scan_and_mask(number, 3)[1])
    assert np.array_equal(first_scan(root).labels, scan_and_mask(0, 3)[1])


def test_masks_that_are_each_cropped_to_their_structure_are_put_back(tmp_path):
    root = write_pairs(tmp_path, "p{}/ct.nii", None, count=1)
    _, liver = scan_and_mask(0, 3)
    masks = {"liver": liver, "spleen": np.roll(liver, 10, axis=0)}
    for name, mask in masks.items():
        write_cropped(root / f"p0/segmentations/{name}.nii", mask)
    scan = first_scan(root)
    for name, mask in masks.items():
        assert np.array_equal(np.isin(scan.labels, list(scan.legend[name])), mask)


@pytest.mark.parametrize(("start", "offset"), [(2, 0), (0, 2), (2, 40)], ids=["offset lost", "shifted", "outside"])
def test_a_mask_with_a_wrong_header_is_not_taken_for_a_cropped_one(tmp_path, start, offset):
    root = write_pairs(tmp_path, "images/p{}.nii", "masks/p{}.nii")
    affine = GRID @ nibabel.affines.from_matvec(np.eye(3), [offset, 0, 0])
    write(root / "masks/p0.nii", scan_and_mask(0, 3)[1][start:], affine)
    with pytest.raises(RefusedError) as refused:
        first_scan(root)
    assert refused.value.reason == "AffineMismatch"
