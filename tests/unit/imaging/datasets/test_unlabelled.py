"""Grouping files into scans for prediction."""

import numpy as np
import pytest
from tests.unit.imaging.datasets.sites import declare, save

from fedward_imaging.datasets.discovery.unlabelled import find_scans, read_images
from fedward_protocol.reasons import RefusedError


def scans(root, files, channels):
    """Fill each file with its position from 1, and return these numbers for each scan's channels."""
    for number, name in enumerate(files.split(), 1):
        save(root / (name if "." in name else f"{name}.nii.gz"), np.full((2, 2, 2), number, np.uint8))
    found = find_scans([root, root], channels.split())
    return {case.name: read_images(case, channels.split()).image[:, 0, 0, 0].tolist() for case in found}


@pytest.mark.parametrize(
    ("files", "channels", "expected"),
    [
        ("a a.nii b_0000 labelsTr/b a_seg", "ct", {"a": [1], "b": [3]}),
        ("IMG_0000 IMG_0001 x_2024", "ct", {"IMG_0000": [1], "IMG_0001": [2], "x_2024": [3]}),
        ("a_0001 a_0000", "ct pet", {"a": [2, 1]}),
        ("a_flair a_t1ce a_t2 a_seg", "t1c t2f", {"a": [2, 1]}),
        ("s1/ct s1/segmentations/liver s2/CT", "ct", {"s1": [1], "s2": [3]}),
        ("p/scan q/scan p_scan", "ct", {"p_scan_2": [1], "q_scan": [2], "p_scan": [3]}),
        ("a_t1", "mri", {"a_t1": [1]}),
    ],
)
def test_files_are_grouped_into_scans(files, channels, expected, tmp_path):
    assert scans(tmp_path, files, channels) == expected


def test_a_dataset_json_numbers_the_channels(tmp_path):
    declare(tmp_path, modality={0: "FLAIR", 1: "T2", 2: "T1gd"})
    save(tmp_path / "imagesTs/b.nii", np.tile(np.uint8([7, 8, 9]), (2, 2, 2, 1)))
    assert scans(tmp_path / "imagesTs", "a_0000 a_0001 a_0002", "t1c t2f") == {"a": [3, 1], "b": [9, 7]}


@pytest.mark.parametrize(
    ("files", "detail"),
    [("a_0000", "too few"), ("a_0001", "no ct"), ("a_0000 a_0001 a_0002", "more files"), ("a_seg", "no scan")],
)
def test_channels_are_not_guessed(files, detail, tmp_path):
    with pytest.raises(RefusedError, match=detail):
        scans(tmp_path, files, "ct pet")
