"""Lay out images and masks in folders, and read how they are paired."""

import numpy as np
import pytest
from tests.unit.imaging.datasets.found import find_cases
from tests.unit.imaging.datasets.sites import declare, write

from fedward_imaging.datasets import UndescribedError
from fedward_imaging.survey import survey

NUMBERS = range(10, 22)
NAMED_PAIRS = [
    ("Bilder/{n}.jpg", "Umrisse/{n}.jpg"),
    ("Original/{n}.tif", "Ground Truth/{n}.gif"),
    ("{n}_HC.png", "{n}_HC_Annotation.png"),
    ("all/{n}.jpg", "all/{n}.png"),
    ("Task1-2_Input/SKIN_{n}.jpg", "Task1_Truth/SKIN_{n}_outline.png"),
    ("Images/us_{n}-l.png", "Drawn/roi_{n}-l.png"),
    ("A{n}/A{n}_Photo/A{n}.bmp", "A{n}/A{n}_lesion/A{n}_lesion.bmp"),
    ("P{p}/slices/{n}.png", "P{p}/masks/{n}.png"),
    ("P{p}/x{n}.png", "outlines/x{n}.png"),
    ("case{n}/photo{n}.png", "case{n}/masks/photo{n}.png"),
    ("volume-{n}.nii", "drawn-{n}.nii"),
    ("img/img00{n}.nii.gz", "lab/lab00{n}.nii.gz"),
    ("case_{n}/imaging.nii.gz", "case_{n}/kidney.nii.gz"),
    ("imagesTr/c{n}_0000.nii.gz", "labelsTr/c{n}.nii.gz"),
    ("frames/v{p}_00{n}.png", "truth/v{p}_00{n}.png"),
]


def drawing(number, value=255):
    """Return a mask of 24 × 32 pixels, of which 4 × number are set."""
    mask = np.zeros((24, 32), np.uint8)
    mask[8:12, 4 : 4 + number] = value
    return mask


def lay_out(root, scans, masks, numbers=NUMBERS, value=255):
    for number in numbers:
        for pattern in scans.split("|"):
            write(root / pattern.format(n=number, p=number // 2))
        for pattern in filter(None, masks.split("|")):
            write(root / pattern.format(n=number, p=number // 2), drawing(number, value))
    return root


def pairs_of(root):
    found = find_cases(root).cases
    return {tuple(str(path.relative_to(root)) for path in (case.files[0], case.label.path)) for case in found}


def warnings_of(root, **options):
    found = survey(root, **options)
    return {each.code: each for each in found.notices + found.problems}


def offers(root):
    """Return the dataset that each offered description gives, by its meaning. Each must keep its promise."""
    with pytest.raises(UndescribedError) as refused:
        find_cases(root)
    folders = {}
    for choice in refused.value.choices:
        declare(root, **choice.fields)
        folder = folders[choice.meaning] = find_cases(root)
        drawn = sum(bool(case.label or case.masks) for case in folder.cases)
        assert (drawn, len(folder.cases) - drawn) == (choice.cases, choice.unlabelled)
        (root / "dataset.json").unlink()
    return folders
