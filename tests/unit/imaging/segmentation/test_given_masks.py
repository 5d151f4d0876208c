"""Another tool's masks are read as their folder declares them, or refused."""

import json

import nibabel as nib
import numpy as np
import pytest
from PIL import Image

from fedward_imaging.datasets import Case, Volume
from fedward_imaging.datasets.checking import read_label_map, with_images
from fedward_imaging.segmentation.given_masks import MaskFolder
from fedward_protocol.reasons import RefusedError

ORGANS = {"liver": frozenset({1}), "spleen": frozenset({2})}
AFFINE = np.diag([-1.0, 1.0, 2.0, 1.0])
TRUTH = np.zeros((16, 16, 8), np.uint8)
TRUTH[2:10, 2:10, 2:6] = 1
TRUTH[12:16, 12:16, 2:6] = 2


def save(path, values, affine=AFFINE):
    path.parent.mkdir(exist_ok=True)
    if path.suffix == ".png":
        Image.fromarray(values.astype(np.uint8)).save(path)
    else:
        nib.save(nib.Nifti1Image(values.astype(np.int16), affine), path)
    return Volume(path)


def read(folder, mask, truth=TRUTH, known=ORGANS, affine=AFFINE, **declared):
    """Return the voxels of each label in a mask, after all checks."""
    name = "c0.png" if truth.ndim == 2 else "c0.nii"
    image = save(folder / "images" / name, np.random.default_rng(0).integers(1, 255, truth.shape))
    case = Case("c0", {"image": image}, save(folder / "truth" / name, truth))
    save(folder / "masks" / name, mask, affine)
    if declared:
        (folder / "masks/dataset.json").write_text(json.dumps(declared))
    masks = MaskFolder(folder / "masks")
    scan = with_images(read_label_map(case, known), case, ["image"])
    files = masks.files_of("north", case, known)
    given = masks.read(files, case, scan, known, ["image"])
    masks.check_values(masks.overlaps(files, given, scan))
    return {label: int(np.isin(given.labels, list(values)).sum()) for label, values in given.legend.items()}


@pytest.mark.parametrize(
    ("values", "cause"),
    [([0, 2, 1], "differently"), ([0, 0, 1], "differently"), ([0, 1, 3], "has the value 3")],
)
def test_other_label_values_are_refused_unless_they_are_declared(tmp_path, values, cause):
    mask = np.choose(TRUTH, values)
    with pytest.raises(RefusedError, match=cause):
        read(tmp_path, mask)

    assert read(tmp_path, mask, labels={"liver": values[1] or 2, "spleen": values[2]})["spleen"] == 64


@pytest.mark.parametrize("mask", [0 * TRUTH, TRUTH == 1, np.roll(TRUTH, 5, axis=0)], ids=["empty", "missed", "shifted"])
def test_a_poor_mask_is_not_refused(tmp_path, mask):
    assert read(tmp_path, mask)["liver"] == (mask == 1).sum()


@pytest.mark.parametrize(("colour", "value"), [((1,), 1), ((255, 0, 0), "#ff0000")])
def test_the_only_declared_label_stands_for_an_unnamed_one(tmp_path, colour, value):
    truth = TRUTH[..., 4]
    mask = np.squeeze(truth[..., None] * np.array(colour))

    assert read(tmp_path, mask, truth, {"foreground": frozenset({1})}, labels={"lesion": value}) == {"foreground": 64}


def test_a_mask_on_another_grid_is_resampled_only_on_request(tmp_path):
    coarse = TRUTH[::2, ::2]
    affine = AFFINE @ np.array([[2, 0, 0, 0.5], [0, 2, 0, 0.5], [0, 0, 1, 0], [0, 0, 0, 1]])
    with pytest.raises(RefusedError, match="resampleTo"):
        read(tmp_path, coarse, affine=affine)

    assert read(tmp_path, coarse, affine=affine, resampleTo="image") == {"liver": 256, "spleen": 64}
