"""Headers that state the size of a voxel twice."""

import nibabel
import nrrd
import numpy as np
import pytest
import SimpleITK
from nibabel.affines import from_matvec, voxel_sizes

from fedward_imaging.io.alignment import align
from fedward_imaging.io.reading import read_file, read_grid
from fedward_protocol.reasons import RefusedError

VALUES = np.arange(120, dtype=np.int16).reshape(4, 5, 6)
SIZE = (1.5, 1.5, 10)
PLACED = from_matvec(np.diag([-2.0, 2, 3]), (7, 8, 9))
TILTED = PLACED @ from_matvec(np.array([[1, 0, 0], [0, 1, 0.7], [0, 0, 1]]))


def write(path, sform, pixdim=None, qform=None):
    image = nibabel.Nifti1Image(VALUES, sform)
    if qform is not None:
        image.set_qform(qform, "scanner")
    if pixdim:
        image.header.set_zooms(pixdim)
    nibabel.save(image, path)
    return path


@pytest.mark.parametrize(
    ("sform", "qform", "has_position", "warning"),
    [
        (np.eye(4), None, False, "VoxelSizeAssumed"),
        (np.diag([-1.0, -1, 1, 1]), np.diag([-1.0, -1, 1, 1]), False, "VoxelSizeAssumed"),
        (from_matvec(np.eye(3)[[1, 2, 0]], (4, 5, 6)), None, True, "VoxelSizeAssumed"),
        (np.eye(4), PLACED, True, "QformUsed"),
        (PLACED, PLACED, True, "QformUsed"),
    ],
)
def test_a_contradiction_is_read_as_simpleitk_reads_it(tmp_path, sform, qform, has_position, warning):
    path = write(tmp_path / "scan.nii", sform, SIZE, qform)
    expected = np.multiply(SimpleITK.ReadImage(path).TransformIndexToPhysicalPoint((1, 2, 3)), (-1, -1, 1))
    scan = read_file(path)
    for grid in (scan.grid, read_grid(path)):
        np.testing.assert_allclose(grid.affine[:3] @ (1, 2, 3, 1), expected, atol=1e-4)
        assert grid.has_position == has_position
    assert scan.findings == {warning}
    for pixdim in (None, SIZE) if sform is not PLACED else (None,):
        mask = read_file(write(tmp_path / "mask.nii", sform, pixdim))
        assert np.array_equal(align(mask, scan, ("mask", "scan"), set())[..., 0], VALUES)


@pytest.mark.parametrize(
    ("sform", "pixdim", "warnings"),
    [(PLACED, (2.01, 2, 3), set()), (TILTED, (2, 2, 3), set()), (PLACED, (1, 1, 1), {"VoxelSizeAssumed"})],
    ids=["rounded", "between tilted planes", "not filled in"],
)
def test_the_sform_counts_if_pixdim_has_no_other_size(tmp_path, sform, pixdim, warnings):
    scan = read_file(write(tmp_path / "scan.nii", sform, pixdim))
    np.testing.assert_allclose(voxel_sizes(scan.grid.affine), voxel_sizes(sform))
    assert scan.findings == warnings


def test_two_sizes_that_may_both_be_meant_are_refused(tmp_path):
    write(tmp_path / "scan.nii", PLACED, SIZE)
    nrrd.write(str(tmp_path / "scan.nrrd"), VALUES, {"space": "LPS", "space directions": np.eye(3), "spacings": SIZE})
    for path in tmp_path.iterdir():
        assert read_grid(path) is None
        with pytest.raises(RefusedError, match="voxel size"):
            read_file(path)
