"""Shortcuts from files to stacks, volumes and structures."""

import numpy as np
from scipy.spatial.transform import Rotation

from fedward_import.dicom.headers import read_header
from fedward_import.dicom.series import group_series
from fedward_import.dicom.stacks import select_stack
from fedward_import.dicom.structures import read_structures
from fedward_import.dicom.volumes import read_volume

OBLIQUE = np.eye(4)
OBLIQUE[:3, :3] = Rotation.from_euler("xyz", (20, -10, 170), degrees=True).as_matrix() * (0.8, 1.1, 2.5)
OBLIQUE[:3, 3] = (31, -12, 140)


def series_in(path):
    (series,) = group_series(filter(None, map(read_header, path.rglob("*") if path.is_dir() else [path])))
    return series


def stack_in(path, **select):
    return select_stack(series_in(path), select)


def volume_in(path, **select):
    return read_volume(stack_in(path, **select))


def structures_in(path):
    return read_structures(read_header(path))
