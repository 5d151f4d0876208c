"""Small exports, and the dataset as training reads it."""

import nibabel
import numpy as np
from hack.dicom_files import write_rtstruct, write_series
from tests.unit.imaging.datasets.found import find_cases

from fedward_imaging.datasets.checking import read_case

SHAPE = (12, 10, 5)
AFFINE = np.array([[1.5, 0, 0, -7], [0, 2, 0, 3], [0, 0, 3, 40], [0, 0, 0, 1]])
RULES = "channels: {CT: {modality: CT}}\nlabels: {liver: [Liver, Leber], tumour: ['Lesion*']}\n"


def box(start, stop):
    mask = np.zeros(SHAPE, bool)
    mask[start:stop, 2:7, 1:4] = True
    return mask


LIVER = box(1, 7)
INSIDE = box(2, 4)
BESIDE = box(8, 11)


def voxels(number):
    """Return noise whose first voxel is its number."""
    values = np.random.default_rng(number).integers(-1000, 1000, SHAPE)
    values[0, 0, 0] = number
    return values


def write_study(source, number, masks=None, write=write_rtstruct, **attributes):
    folder = source / str(number)
    series = write_series(folder, voxels(number), AFFINE, **{"PatientID": f"id-{number}", **attributes})
    if masks:
        write(folder / "drawing", series, masks)
    return series


def same_study(series):
    return {key: series[0].get(key) for key in ("PatientID", "StudyInstanceUID", "FrameOfReferenceUID")}


def scans(out):
    folder = find_cases(out)
    found = [read_case(folder, case, folder.channels) for case in folder.cases]
    return {int(scan.image[0, 0, 0, 0]): scan for scan in found}


def assert_labels(out, expected):
    """Compare all training cases with masks by number and label."""
    found = scans(out)
    assert found.keys() == expected.keys()
    for number, scan in found.items():
        assert np.array_equal(scan.image[0], voxels(number))
        assert np.allclose(scan.affine, AFFINE)
        assert scan.legend.keys() == expected[number].keys()
        for label, values in scan.legend.items():
            assert (np.isin(scan.labels, list(values)) == expected[number][label]).all(), (number, label)


def contents(folder):
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("[!.]*") if path.is_file()}


def draw(path, mask):
    """Change a file of the dataset, as a person would in an editor."""
    nibabel.save(nibabel.Nifti1Image(mask.astype("u1"), AFFINE), path)
