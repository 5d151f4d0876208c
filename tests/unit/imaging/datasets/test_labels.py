"""Labels as label maps, masks, segments and pictures."""

import os
from pathlib import Path

import nibabel
import nrrd
import numpy as np
import pytest
from PIL import Image
from tests.unit.imaging.datasets.found import find_cases
from tests.unit.imaging.datasets.sites import (
    AFFINE,
    NAMES,
    boxes,
    declare,
    masks_of,
    nnunet,
    noise,
    save,
    sizes_of,
    split_of,
    warnings_of,
)

from fedward_imaging.datasets.checking import read_case
from fedward_imaging.datasets.regions import undrawn_regions
from fedward_protocol.plan import Data
from fedward_protocol.reasons import RefusedError


@pytest.fixture
def organs(tmp_path):
    for name in NAMES:
        save(tmp_path / name / "ct.nii.gz", noise(name))
        save(tmp_path / name / "combined_labels.nii.gz", boxes(1, 2))
        save(tmp_path / name / "segmentations/liver.nii.gz", boxes(1))
        save(tmp_path / name / f"segmentations/{name}_cyst.nii.gz", boxes(0, 255).astype(np.float32))
    return tmp_path


def test_overlapping_masks_keep_all_their_voxels(organs):
    assert find_cases(organs).channels == ("ct",)
    assert sizes_of(organs) == {"liver": 1000, "cyst": 512}
    assert warnings_of(organs) == {}


@pytest.mark.parametrize("fields", [{"missingMasks": "empty"}, {"undrawn": ["Liver"]}, {"labels": {"cyst": 7}}])
def test_a_missing_mask_costs_its_case_unless_declared(fields, organs):
    (organs / "case0/segmentations/liver.nii.gz").unlink()
    with pytest.raises(RefusedError, match="no mask for liver"):
        sizes_of(organs)
    declare(organs, **fields)
    assert {"liver": 0} | sizes_of(organs) == {"liver": 0, "cyst": 512}


def test_masks_named_after_cases_do_not_become_labels(tmp_path):
    for name in NAMES:
        save(tmp_path / f"{name}.nii", noise(name))
        save(tmp_path / f"masks/{name}.nii", boxes(1))
    assert (list(find_cases(tmp_path).labels), sizes_of(tmp_path)) == (["foreground"], {"foreground": 1000})


def test_totalsegmentators_table_decides_the_split(organs):
    sides = ["val", "test", "train", "train", "train", "train"]
    rows = [f"{name};50;{side}" for name, side in zip(NAMES, sides, strict=True)]
    (organs / "meta.csv").write_text("\n".join(["image_id;age;split", *rows]), "utf-8-sig")
    split = split_of(organs)
    assert (split.training, split.validation) == (list(NAMES[2:]), ["case0"])


def test_a_region_is_drawn_if_a_drawn_label_covers_its_undrawn_one(tmp_path):
    data = Data(dataset="site", regions={"liver": ("liver", "tumour"), "tumour": ("tumour",)})
    root = nnunet(tmp_path, labels={"liver": [1, 2], "tumour": 2}, undrawn=["tumour"])
    assert undrawn_regions(find_cases(root), data) == (False, True)


def test_a_region_is_undrawn_if_one_of_its_labels_is(tmp_path):
    data = Data(dataset="site", regions={"whole": ("liver", "tumour"), "liver": ("liver",)})
    assert undrawn_regions(find_cases(nnunet(tmp_path, undrawn=["Tumor"])), data) == (False, True)
    assert warnings_of(tmp_path) == {"UndrawnLabelPresent": 6}


def write_segments(path, layers, segments, start=(0, 0, 0)):
    header = {
        "space": "RAS",
        "space directions": np.vstack([[np.nan] * 3, AFFINE[:3, :3].T]),
        "space origin": nibabel.affines.apply_affine(AFFINE, start),
    }
    for number, segment in enumerate(segments):
        for key, value in zip(("Name", "Layer", "LabelValue"), segment, strict=False):
            header[f"Segment{number}_{key}"] = value
    nrrd.write(str(path), np.stack(layers), header)


def test_segments_are_matched_by_name_across_layers_values_and_extents(tmp_path):
    liver, cyst = boxes(0, 0, 1), boxes()
    cyst[1:3, 4:6, 2:9] = 1
    for name in "abcd":
        save(tmp_path / f"{name}.nii.gz", noise(name))
    write_segments(tmp_path / "a.seg.nrrd", [liver + 2 * cyst], [("liver", 0, 1), ("cyst", 0, 2)])
    cropped = (2 * liver + cyst)[1:9, 3:9, 2:9]
    write_segments(tmp_path / "b.seg.nrrd", [cropped], [("cyst", 0, 1), ("Liver", 0, 2)], (1, 3, 2))
    padded = [np.pad(cyst, 2), np.pad(liver, 2)]
    write_segments(tmp_path / "c.seg.nrrd", padded, [("liver", 1, 1), ("cyst", 0, 1)], (-2, -2, -2))
    write_segments(tmp_path / "d.seg.nrrd", [cyst, liver], [("cyst",), ("liver",)])
    for index in range(4):
        masks = masks_of(tmp_path, index)
        assert np.array_equal(masks["cyst"], cyst[::-1])
        assert np.array_equal(masks["liver"], liver[::-1])
    write_segments(tmp_path / "a.seg.nrrd", [liver], [("liver", 0, 1)], (6, 0, 0))
    with pytest.raises(RefusedError, match="do not lie on the voxels"):
        masks_of(tmp_path)


def test_segment_names_keep_their_letters(tmp_path):
    save(tmp_path / "a/ct.nii", noise("a"))
    path = tmp_path / "a/drawn.seg.nrrd"
    write_segments(path, [boxes(1)], [("NAME", 0, 1)])
    path.write_bytes(path.read_bytes().replace(b"NAME", "Ödem 肝".encode()))
    assert list(find_cases(tmp_path).labels) == ["Ödem 肝"]


@pytest.mark.skipif("FEDWARD_TEST_DATA" not in os.environ, reason="set FEDWARD_TEST_DATA")
@pytest.mark.parametrize("name", ["Segmentation.seg.nrrd", "SegmentationOverlapping.seg.nrrd"])
def test_real_slicer_files_have_their_known_sizes(name, tmp_path):
    for file in ("CTChest4.nrrd", name):
        (tmp_path / file).symlink_to(Path(os.environ["FEDWARD_TEST_DATA"], "slicer-nrrd", file))
    masks = masks_of(tmp_path)
    assert (masks["right_lung"].sum(), masks["left_lung"].sum()) == (34450, 33700)
    assert masks["right_lung"].nonzero()[0].mean() > masks["left_lung"].nonzero()[0].mean()
    assert find_cases(tmp_path).overlapping == ("Overlapping" in name)


def test_more_than_255_labels_stay_apart(tmp_path):
    nnunet(tmp_path, ["a"], labels={f"area{value}": value for value in range(1, 257)})
    labels = np.arange(12**3, dtype=np.int16).reshape(12, 12, 12) % 257
    save(tmp_path / "labelsTr/a.nii.gz", labels)
    masks = masks_of(tmp_path)
    assert all(np.array_equal(masks[f"area{value}"], labels[::-1] == value) for value in range(1, 257))


@pytest.mark.parametrize(
    ("values", "labels"),
    [((4, 2, 3, 1), None), ((2, 1, 1, 3), None), ((4, 2, 2, 1), {"enhancing": 1, "core": [2, 3], "edema": 4})],
)
def test_paediatric_brats_has_the_right_regions(values, labels, tmp_path):
    for suffix in ("t1c", "t1n", "t2w", "t2f", "seg"):
        save(tmp_path / f"BraTS-PED-00001-000-{suffix}.nii.gz", boxes(*values))
    declare(tmp_path, labels=labels)
    assert sizes_of(tmp_path, is_brats=True) == {"wt": 1000, "tc": 512, "et": 64}


def test_labels_that_match_the_qform_are_used_with_a_warning(tmp_path):
    image = nibabel.Nifti1Image(noise("a"), nibabel.affines.from_matvec(np.eye(3), (50, 0, 0)))
    image.set_qform(AFFINE, "scanner")
    nibabel.save(image, nnunet(tmp_path) / "imagesTr/case0_0000.nii.gz")
    save(tmp_path / "labelsTr/case0.nii.gz", noise("a") % 2)
    folder = find_cases(tmp_path)
    scan = read_case(folder, folder.cases[0], ["ct"])
    assert np.array_equal(scan.image[0] % 2, scan.labels)
    assert warnings_of(tmp_path) == {"QformUsed": 1}


@pytest.mark.parametrize(("channel", "background"), [("CT", -1000), ("T2", 0)])
def test_nan_becomes_background_with_a_warning(channel, background, tmp_path):
    image = noise("a").astype(np.float32)
    image[0, 0, :4] = np.nan, np.inf, -1000, 500
    save(nnunet(tmp_path, channel_names={0: channel}) / "imagesTr/case0_0000.nii.gz", image)
    folder = find_cases(tmp_path)
    assert read_case(folder, folder.cases[0], folder.channels).image[0, -1, 0, :2].tolist() == [background, 500]
    assert warnings_of(tmp_path) == {"ValuesFilled": 1}


LESION = np.pad(np.ones((8, 8), np.uint8), ((0, 8), (16, 0)))


def palette(indices, colours):
    picture = Image.fromarray(indices)
    picture.putpalette(colours)
    return picture


def pictures(root, mask, ending=".png", channels=("photo",), mode="RGB"):
    for folder in ("imagesTr", "labelsTr"):
        (root / folder).mkdir()
    Image.fromarray(noise("a", (16, 24, 3))).convert(mode).convert("RGB").save(root / "imagesTr/a_0000.png")
    mask.save(root / f"labelsTr/a{ending}")
    declare(root, channel_names=dict(enumerate(channels)), labels={"lesion": 1}, file_ending=".png")
    return root


@pytest.mark.parametrize(
    ("mask", "ending"),
    [
        (Image.fromarray(LESION), ".png"),
        (Image.fromarray(LESION * 255).convert("RGBA"), ".png"),
        (Image.fromarray(LESION * 255), ".jpg"),
        (Image.fromarray(LESION * 255), ".gif"),
        (Image.fromarray(LESION > 0), ".png"),
        (Image.fromarray(LESION > 0), ".tif"),
        (palette(LESION, [0, 0, 0, 128, 0, 0]), ".png"),
        (palette(LESION, [0, 0, 0, 128, 0, 0]), ".tif"),
        (palette(LESION, [0, 0, 0, 0, 255, 0]).convert("RGB"), ".png"),
        (Image.fromarray(np.dstack([0 * LESION, 255 * LESION])), ".png"),
        (palette(1 - LESION, [255, 255, 255, 0, 0, 0]), ".png"),
    ],
)
def test_a_mask_is_the_same_in_every_kind_of_picture(mask, ending, tmp_path):
    assert np.array_equal(masks_of(pictures(tmp_path, mask, ending))["lesion"][..., 0], LESION.T)


@pytest.mark.parametrize(
    ("declared", "mode", "channels"),
    [("RGB", "RGB", ("r", "g", "b")), (["photo"], "RGB", ("red", "green", "blue")), (["xray"], "L", ("xray",))],
)
def test_colours_are_channels_unless_all_are_equal(declared, mode, channels, tmp_path):
    folder = find_cases(pictures(tmp_path, Image.fromarray(LESION), channels=declared, mode=mode))
    assert folder.channels == channels
    expected = np.asarray(Image.open(tmp_path / "imagesTr/a_0000.png")).T[: len(channels)]
    assert np.array_equal(read_case(folder, folder.cases[0], channels).image[..., 0], expected)
