"""Pictures keep their colours, and outlines show on any tissue."""

import numpy as np
import pytest
from tests.unit.imaging.ct_slices import disc, head

from fedward_imaging.outlines import Outline, as_pixels, clearest_view, clearest_window, colour, draw, views_of


def square(size=32, start=8, stop=24):
    mask = np.zeros((size, size), bool)
    mask[start:stop, start:stop] = True
    return mask


@pytest.mark.parametrize("white", [1, 255])
def test_a_yellow_square_on_red_keeps_both_colours_in_any_order_of_channels(white):
    values = {"blue": (40, 90), "green": (210, 70), "red": (200, 200)}
    planes = np.array([np.where(square(), *pair) for pair in values.values()]) * white / 255
    (view,) = views_of(list(values)).values()
    picture = draw(as_pixels(planes[view]), [], (1, 1))
    assert (picture.getpixel((256, 256)), picture.getpixel((9, 9))) == ((200, 210, 40), (200, 70, 90))


@pytest.mark.parametrize("number", range(6))
def test_an_outline_shows_on_tissue_of_its_own_colour(number):
    tissue = np.full((32, 32, 3), colour(number), np.uint8).T
    picture = draw(tissue, [Outline(square(), colour(number))], (1, 1))
    darkest, brightest = picture.convert("L").getextrema()
    assert brightest > 3 * darkest


@pytest.mark.parametrize("size", [32, 255, 400, 2000])
def test_a_region_of_one_voxel_is_drawn_at_any_scale(size):
    for start in range(8, 12):
        dot = Outline(square(size, start, start + 1), colour(0))
        assert draw(np.zeros((1, size, size), np.uint8), [dot], (1, 1)).getbbox()


def test_the_channel_that_shows_a_region_is_chosen_and_never_a_missing_one():
    noise = np.random.default_rng(0).normal(100, 5, (32, 32))
    planes = np.array([0 * noise, 50 * noise, noise + 30 * square()])
    assert clearest_view(planes, ["t2", "t1", "flair"], square()) == "flair"
    assert clearest_view(planes, ["t2", "t1", "flair"], square(stop=0)) == "t1"


SPOT = disc(48, 60, 6)


def trunk(organ):
    return np.select([disc(48, 48, 26), disc(48, 48, 34), disc(48, 48, 44)], [organ, 50, -100], -1000)


@pytest.mark.parametrize(
    ("scan", "spot", "window"),
    [
        (head(), 70, "brain"),
        (head(), None, "brain"),
        (head(), 900, "lung and bone"),
        (trunk(110), 60, "soft tissue"),
        (trunk(55), None, "soft tissue"),
        (trunk(-850), 30, "lung and bone"),
        (trunk(-850), None, "lung and bone"),
        (trunk(55) + 1000, 400, None),
    ],
    ids=["bleeding", "head", "bone", "metastasis", "abdomen", "nodule", "chest", "MRI"],
)
def test_a_ct_is_shown_in_the_window_of_its_labelled_tissue(scan, spot, window):
    values = scan if spot is None else np.where(SPOT, spot, scan)
    assert clearest_window(values[None].astype(np.float32), SPOT & (spot is not None)) == window
