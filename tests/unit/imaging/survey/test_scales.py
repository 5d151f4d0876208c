"""What a site says about the sizes of its 2D images, and how it treats a speck of a mask."""

import nibabel
import numpy as np
import pytest
import tifffile
from PIL import Image
from tests.unit.imaging.datasets.sites import declare, write

from fedward_imaging.datasets import Selection
from fedward_imaging.survey import survey
from fedward_protocol.datasets.inspection import pack_statistics, unpack_statistics

SIDES = (32, 40, 48, 56, 64, 80, 96, 128)


def add_case(root, name, side, thickness, length=None):
    """Write noise with a bar as its mask."""
    write(root / f"images/{name}.png", np.random.default_rng(list(name.encode())).integers(1, 255, (side, side), "u1"))
    mask = np.zeros((side, side), np.uint8)
    mask[4 : 4 + thickness, : length or side] = 255
    write(root / f"masks/{name}.png", mask)


def dataset(root, sides, thickness):
    for number, side in enumerate(sides):
        add_case(root, f"p{number}-a", side, thickness(side))
    declare(root, scanPath="images/{patient}-{case}.png", maskPath="masks/{patient}-{case}.png")
    return root


def sizes_of(root, min_cases):
    return survey(root, Selection(min_cases=min_cases)).statistics.image_sizes


@pytest.mark.parametrize(
    ("sides", "thickness", "expected"),
    [
        (SIDES, lambda side: side // 16, "OneView"),
        (SIDES, lambda _: 3, "OneMagnification"),
        (SIDES, lambda _: 20, "Mixed"),
        ((64, 66) * 3, lambda _: 3, "OneSize"),
        ((64,) * 5, lambda _: 3, None),
    ],
    ids=["radiographs", "tiles", "large lesions", "one size", "too few to tell"],
)
def test_a_site_says_what_its_larger_images_show(tmp_path, sides, thickness, expected):
    statistics = survey(dataset(tmp_path, sides, thickness), Selection(min_cases=3)).statistics
    assert unpack_statistics(pack_statistics(statistics)).image_sizes == expected


def test_the_images_of_fewer_patients_than_min_cases_do_not_show_in_the_answer(tmp_path):
    dataset(tmp_path, [48] * 6, lambda _: 3)
    for case in "bcd":
        add_case(tmp_path, f"p0-{case}", 96, 3)
        add_case(tmp_path, f"p1-{case}", 128, 3)
    assert sizes_of(tmp_path, min_cases=3) == "OneSize"
    add_case(tmp_path, "p2-b", 128, 3)
    assert sizes_of(tmp_path, min_cases=3) == "OneMagnification"


def test_a_label_of_fewer_patients_than_min_cases_does_not_show_in_the_answer(tmp_path):
    dataset(tmp_path, SIDES, lambda _: 0)
    for patient in "p0", "p1":
        for side in SIDES:
            add_case(tmp_path, f"{patient}-{side}", side, 3)
    assert sizes_of(tmp_path, min_cases=3) == "Mixed"
    assert sizes_of(tmp_path, min_cases=2) == "OneMagnification"


@pytest.mark.parametrize("is_turned", [False, True], ids=["one width", "one longer side"])
def test_copies_that_differ_only_in_their_proportions_are_no_tiles(tmp_path, is_turned):
    for number, height in enumerate([48, 56, 64, 72, 80, 88, 96, 96] * 2):
        image = np.random.default_rng(number).integers(1, 255, (height, 96), "u1")
        mask = np.zeros_like(image)
        mask[4:7, :40] = 255
        turns = int(is_turned and number >= 8)
        write(tmp_path / f"images/p{number}-a.png", np.rot90(image, turns))
        write(tmp_path / f"masks/p{number}-a.png", np.rot90(mask, turns))
    dataset(tmp_path, [], lambda _: 3)
    assert sizes_of(tmp_path, min_cases=3) == "Mixed"


def test_one_image_with_a_spacing_does_not_show_in_the_answer(tmp_path):
    dataset(tmp_path, SIDES * 2, lambda _: 3)
    for folder in "images", "masks":
        picture = tmp_path / folder / "p0-a.png"
        voxels = np.asarray(Image.open(picture))[..., None]
        nibabel.save(nibabel.Nifti1Image(voxels, np.diag([0.2, 0.2, 1, 1])), picture.with_suffix(".nii"))
        picture.unlink()
    declare(tmp_path, scanPath="images/{patient}-{case}.*", maskPath="masks/{patient}-{case}.*")
    statistics = survey(tmp_path, Selection(min_cases=3)).statistics
    assert (statistics.cases, statistics.is_in_pixels) == (16, True)
    assert statistics.image_sizes == "OneMagnification"


def test_a_speck_is_named_and_changes_no_measure_of_its_label(tmp_path):
    clean = survey(dataset(tmp_path, [64] * 5, lambda _: 20))
    add_case(tmp_path, "p9-a", 64, 2, length=2)
    found = survey(tmp_path)
    (speck,) = (notice for notice in found.notices if notice.code == "LabelIsSpeck")
    assert [name[:2] for name in speck.cases] == ["p9"]
    assert found.statistics.labels[0].kept_dice == clean.statistics.labels[0].kept_dice


def test_a_mask_in_an_image_of_far_fewer_pixels_is_no_speck(tmp_path):
    found = survey(dataset(tmp_path, [16, 200, 200, 200, 200], lambda side: side // 8))
    assert "LabelIsSpeck" not in [notice.code for notice in found.notices]


def test_a_tiff_with_a_page_for_each_label_gets_the_layout_that_is_read(tmp_path):
    dataset(tmp_path, [32] * 3, lambda _: 3)
    (tmp_path / "masks/p0-a.png").unlink()
    pages = np.zeros((2, 32, 32), np.uint8)
    pages[0, :9] = pages[1, 5:12] = 255
    tifffile.imwrite(tmp_path / "masks/p0-a.tif", pages, photometric="minisblack")
    declare(tmp_path, scanPath="images/{patient}-{case}.png", maskPath="masks/{patient}-{case}.*")
    (problem,) = survey(tmp_path).problems
    assert "masks/{label}/{case}.png" in problem.remedy
