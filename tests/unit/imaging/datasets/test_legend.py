"""What the values and colours of label maps mean is decided once for a dataset."""

import json

import numpy as np
import pytest
from PIL import Image, ImageFilter
from tests.unit.imaging.datasets.found import find_cases
from tests.unit.imaging.datasets.sites import declare, masks_of, noise, split_of, warnings_of, write

from fedward_cli.data.split import split_dataset
from fedward_protocol.reasons import RefusedError

COLOURS = np.array([[0, 0, 0], [255, 0, 0], [0, 255, 0]], np.uint8)
GREYS = np.array([0, 128, 255], np.uint8)
SWAPPED = np.array([0, 2, 1], np.uint8)
ROWS, COLUMNS = np.mgrid[:64, :80]
# Two discs that border on each other and on the background.
TRUTH = np.where(np.hypot(ROWS - 30, COLUMNS - 50) < 14, 2, np.hypot(ROWS - 30, COLUMNS - 28) < 18).astype(np.uint8)
WHITE = (TRUTH > 0) * np.uint8(255)


def site(root, first, others=None, ending=".png"):
    """Write six cases, of which the first may have another mask."""
    return site_of(root, [first, *[first if others is None else others] * 5], ending)


def site_of(root, masks, ending=".png"):
    for number, mask in enumerate(masks):
        write(root / f"{number}/image.png", noise(str(number), TRUTH.shape))
        picture = mask if isinstance(mask, Image.Image) else Image.fromarray(mask)
        picture.save(root / f"{number}/label{ending}", quality=90)
    return root


def painted(root, *names, index=0):
    """Return a case's label map with these labels as 1, 2, and so on; it must have no others."""
    masks = masks_of(root, index)
    assert masks.keys() == set(names)
    return sum(value * masks[name][..., 0].T for value, name in enumerate(names, 1))


def with_palette(indices, colours):
    picture = Image.fromarray(indices)
    picture.putpalette(colours.tobytes())
    return picture


def dotted(mask, *shades, row=60):
    mask = mask.copy()
    mask[row, 20 : 20 + len(shades)] = shades
    return mask


def blurred(mask):
    return Image.fromarray(mask).filter(ImageFilter.GaussianBlur(1))


def follow_remedy(root):
    declare(root, **json.loads("{" + [each.hint for each in find_cases(root).notices if each.hint][-1] + "}"))


@pytest.mark.parametrize("background", [0, 255])
def test_each_colour_is_a_label_and_the_offered_line_declares_them(tmp_path, background):
    site(tmp_path, np.where(TRUTH[..., None], COLOURS[TRUTH], background))
    for warnings in ({"LabelsAssumed": 2}, {}):
        assert np.array_equal(painted(tmp_path, "colour_ff0000", "colour_00ff00"), TRUTH)
        assert warnings_of(tmp_path) == warnings
        if warnings:
            follow_remedy(tmp_path)


def test_an_area_of_an_undeclared_colour_costs_its_case(tmp_path):
    declare(site(tmp_path, COLOURS[TRUTH], COLOURS[TRUTH % 2]), labels={"cell": "#FF0000"})
    assert split_of(tmp_path).skipped == 1
    declare(tmp_path, labels={"cell": ["#ff0000", "#00ff00"]})
    assert np.array_equal(painted(tmp_path, "cell"), TRUTH > 0)


@pytest.mark.parametrize("labels", [{"a": 1, "b": 2}, {"a": [255, 0, 0]}])
def test_numbers_are_not_assigned_to_colours_by_guessing(tmp_path, labels):
    declare(site(tmp_path, COLOURS[TRUTH]), labels=labels)
    with pytest.raises(RefusedError, match="in colour"):
        masks_of(tmp_path)
    follow_remedy(tmp_path)
    assert split_of(tmp_path).skipped == 0


@pytest.mark.parametrize(
    "labels", [{"a": "#ff0000", "b": 2}, {"a": "#f00"}, {"a": "#ff0000", "b": "#FF0000"}, {"a": "any", "b": 2}]
)
def test_an_unclear_legend_is_refused(tmp_path, labels):
    declare(site(tmp_path, TRUTH), labels=labels)
    with pytest.raises(RefusedError, match=r"dataset\.json"):
        find_cases(tmp_path)


def test_differing_palettes_are_read_by_colour_unless_numbers_are_declared(tmp_path):
    site(tmp_path, with_palette(SWAPPED[TRUTH], COLOURS[SWAPPED]), with_palette(TRUTH, COLOURS))
    assert np.array_equal(painted(tmp_path, "colour_ff0000", "colour_00ff00"), TRUTH)
    declare(tmp_path, labels={"a": 1, "b": 2})
    assert np.array_equal(painted(tmp_path, "b", "a"), TRUTH)
    assert warnings_of(tmp_path) == {"PalettesDiffer": 1}


def labelme(root):
    site(root, with_palette(SWAPPED[TRUTH], COLOURS), with_palette(TRUTH, COLOURS))
    for number in range(6):
        names = "rim\ncup" if number else "cup\nrim"
        (root / f"{number}/label_names.txt").write_text(f"_background_\n{names}\n")
    return root


def cvat(root):
    text = "# label:color_rgb:parts:actions\r\nbackground:0,0,0::\r\ncup:0,255,0::\r\nrim:255,0,0::\r\n"
    (site(root, COLOURS[TRUTH]) / "labelmap.txt").write_text(text, "utf-8-sig")
    return root


def declared_colours(root):
    declare(site(root, COLOURS[TRUTH]), labels={"cup": "#00ff00", "rim": "#ff0000"})
    return root


@pytest.mark.parametrize("export", [labelme, cvat, declared_colours])
def test_named_labels_are_followed_also_in_the_parts_of_a_split(tmp_path, export):
    source = export(tmp_path / "all")
    parts = split_dataset(source, tmp_path / "out", sites=2).parts.values()
    for root in (source, *(part.folder for part in parts)):
        assert all(np.array_equal(painted(root, "rim", "cup", index=index), TRUTH) for index in range(3))
    assert warnings_of(source) == {}


def test_the_pixels_that_labelme_ignores_are_no_label(tmp_path):
    site(tmp_path, np.where(ROWS < 5, 255, TRUTH))
    (tmp_path / "class_names.txt").write_text("_background_\nrim\ncup")
    assert np.array_equal(painted(tmp_path, "rim", "cup"), TRUTH)


def test_numbers_that_differ_between_masks_are_never_read_without_their_names(tmp_path):
    (labelme(tmp_path) / "3/label_names.txt").unlink()
    assert split_of(tmp_path).skipped == 1
    declare(tmp_path, labels={"a": 1, "b": 2})
    with pytest.raises(RefusedError, match="label_names"):
        find_cases(tmp_path)


@pytest.mark.parametrize("row", [30, 60], ids=["in a label", "in the background"])
@pytest.mark.parametrize(
    ("clean", "strays", "names"),
    [
        (TRUTH, (3, 3, 9), ("label_1", "label_2")),
        (GREYS[TRUTH], (7, 90, 200), ("label_128", "label_255")),
        (COLOURS[TRUTH], ((9, 9, 200),) * 3, ("colour_ff0000", "colour_00ff00")),
        (WHITE, (2, 6, 6), ("foreground",)),
    ],
)
def test_stray_pixels_are_counted_and_neither_become_labels_nor_cost_a_case(tmp_path, clean, strays, names, row):
    site(tmp_path, dotted(clean, *strays, row=row), clean)
    assert np.array_equal(painted(tmp_path, *names), np.minimum(TRUTH, len(names)))
    [note] = [each for each in split_of(tmp_path).notices if each.code == "StrayPixels"]
    assert (len(note.cases), " 3 in total" in note.message) == (1, True)


def test_stray_pixels_in_the_mask_of_an_organ_do_not_cost_its_case(tmp_path):
    declare(site(tmp_path, dotted(WHITE, 130, 233), WHITE), maskNames={"cell": "label"})
    assert np.array_equal(painted(tmp_path, "cell"), TRUTH > 0)


def test_a_few_pixels_that_all_masks_have_are_a_label(tmp_path):
    site(tmp_path, dotted(TRUTH, 3))
    assert len(find_cases(tmp_path).labels) == 3
    declare(tmp_path, labels={"a": 1, "b": 2})
    with pytest.raises(RefusedError, match="label 3"):
        split_of(tmp_path)


def test_a_label_of_one_mask_among_many_is_found(tmp_path):
    site_of(tmp_path, [TRUTH if number == 33 else TRUTH % 2 for number in range(70)])
    assert list(find_cases(tmp_path).labels) == ["label_1", "label_2"]


def test_thin_lines_and_low_values_beside_white_stay_labels(tmp_path):
    mask = TRUTH.copy()
    mask[2], mask[4] = 255, 100
    assert list(find_cases(site(tmp_path, mask)).labels) == ["label_1", "label_2", "label_100", "label_255"]


@pytest.mark.parametrize(
    ("mask", "ending", "count"),
    [
        (blurred(WHITE), ".png", 1),
        (Image.fromarray(WHITE).filter(ImageFilter.GaussianBlur(2.5)), ".png", 1),
        (blurred(GREYS[TRUTH]), ".png", 2),
        (blurred(COLOURS[TRUTH]), ".png", 2),
        (COLOURS[TRUTH], ".jpg", 2),
    ],
)
def test_soft_edges_go_to_the_labels_that_meet_there(tmp_path, mask, ending, count):
    names = find_cases(site(tmp_path, mask, ending=ending)).labels
    assert len(names) == count
    assert np.count_nonzero(painted(tmp_path, *names) != np.minimum(TRUTH, count)) < 0.02 * np.count_nonzero(TRUTH)


def objects(count):
    numbers = np.arange(1, 21, dtype=np.uint16).reshape(4, 5)
    return np.kron(numbers * (numbers <= count), np.pad(np.ones((12, 12), np.uint16), 2))


def test_a_number_for_each_object_is_one_label(tmp_path):
    site_of(tmp_path, [objects(count) for count in (17, 5, 9, 12, 7, 14)])
    assert list(find_cases(tmp_path).labels) == ["foreground"]
    follow_remedy(tmp_path)
    assert np.array_equal(painted(tmp_path, "foreground"), objects(17) > 0)
    assert warnings_of(tmp_path) == {}


def test_many_organs_stay_apart(tmp_path):
    assert len(find_cases(site_of(tmp_path, [objects(count) for count in (13, 13, 12, 13, 11, 13)])).labels) == 13
