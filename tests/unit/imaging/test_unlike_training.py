import numpy as np
import pytest
from tests.unit.autoconfig.factories import plan_for, site
from tests.unit.cli.trained_models import organ_plan
from tests.unit.imaging.classification.factories import classifier_plan

from fedward_imaging.training.plausibility import unlike_training

SHAPE = (4000, 3000)
IMAGE = np.broadcast_to(np.arange(3000, dtype=np.float32)[:, None], (1, *SHAPE, 1))


@pytest.mark.parametrize(("step", "warnings"), [(0.1, 0), (0.0001, 1), (100, 1)])
def test_a_scan_like_those_that_a_quick_job_coarsened_gets_no_warning(step, warnings):
    plan = plan_for(site(SHAPE, spacing=(0.1, 0.1)), effort="quick")
    assert len(unlike_training(IMAGE, np.full(2, step), plan)) == warnings


@pytest.mark.parametrize(("step", "warnings"), [(1, 0), (0.1, 1)])
def test_a_network_for_slices_notices_a_spacing_in_centimetres(step, warnings):
    plan = plan_for(site((140, 170, 140)), effort="quick")
    volume = np.broadcast_to(np.arange(140, dtype=np.float32), (1, 140, 170, 140))
    assert len(unlike_training(volume, np.full(3, step), plan)) == warnings


@pytest.mark.parametrize("step", [1, 0.001, 1000])
def test_a_model_that_resizes_its_pictures_ignores_their_spacing(step):
    plan = plan_for(site(SHAPE), effort="quick")
    assert plan.training.resize
    assert unlike_training(IMAGE, np.full(2, step), plan) == []


def noise(low, high, channels=1):
    return np.random.default_rng(0).uniform(low, high, (channels, 40, 40, 1)).astype(np.float32)


CT = np.where(np.arange(40)[:, None, None] < 10, noise(-1020, -980), noise(0, 80))
PADDED = np.where(np.arange(40)[:, None, None] < 1, np.float32(-2000), CT + 1024)
RGB = ("red", "green", "blue")
ZSCORE = {"method": "zscore"}
SOFT_TISSUE = {"method": "window", "lower": -160, "upper": 240}
EIGHT_BITS = {"method": "window", "lower": 0, "upper": 255}
UPTAKE = {"method": "window", "lower": 0, "upper": 15}


def segmentation_plan(channels, **training):
    return organ_plan(channels, patch=[16, 16], **training)


@pytest.mark.parametrize("plan_of", [segmentation_plan, classifier_plan])
@pytest.mark.parametrize(
    ("channels", "scaling", "image", "warning"),
    [
        (("ct",), SOFT_TISSUE, CT, None),
        (("ct",), SOFT_TISSUE, (CT - CT.mean()) / CT.std(), "does not look like Hounsfield units"),
        (("ct",), SOFT_TISSUE, CT / 1000, "does not look like Hounsfield units"),
        (("ct",), SOFT_TISSUE, PADDED, "does not look like Hounsfield units"),
        (("ct",), SOFT_TISSUE, noise(0, 700), "does not look like Hounsfield units"),
        (("t2",), ZSCORE, noise(0, 1e6), None),
        (("t2",), ZSCORE, CT, "looks like a CT"),
        (("t2",), ZSCORE, noise(7, 7), "the same value"),
        (("suv",), UPTAKE, noise(0, 40), None),
        (("suv",), UPTAKE, noise(0, 20_000), "trained on 0 to 15"),
        (("suv",), UPTAKE, noise(0, 0.01), "trained on 0 to 15"),
        (("image",), EIGHT_BITS, noise(0, 255), None),
        (("image",), EIGHT_BITS, noise(0, 4095), "8-bit images"),
        (RGB, ZSCORE, noise(0, 255, 3), None),
        (RGB, ZSCORE, noise(0, 255, 2)[[0, 1, 1]], None),
        (RGB, ZSCORE, noise(0, 255)[[0, 0, 0]], "the image is greyscale"),
        (("t1", "flair"), ZSCORE, noise(0, 900)[[0, 0]], "t1n and t2f are the same image"),
    ],
)
def test_both_tasks_warn_of_the_same_unlike_scans(plan_of, channels, scaling, image, warning):
    plan = plan_of(channels=channels, normalization=[scaling] * len(channels))
    found = unlike_training(image, None, plan)
    assert [warning in each.message for each in found] == [True] if warning else found == []


@pytest.mark.parametrize("resize", [True, False])
@pytest.mark.parametrize(
    ("shape", "margin", "if_resized", "otherwise"),
    [
        ((200, 160), 0, [], []),
        ((250, 130), 0, [], []),
        ((200, 160), 200, [], []),
        ((100, 80), 0, ["ViewAssumed"], ["SizeUnlikeTraining"]),
        ((400, 320), 0, ["ViewAssumed"], ["SizeUnlikeTraining"]),
        ((400, 80), 0, ["SizeUnlikeTraining"], ["SizeUnlikeTraining"]),
    ],
    ids=["same", "similar", "blank margin", "half", "twice", "other proportions"],
)
def test_an_image_far_from_the_size_of_the_training_gets_a_note(shape, margin, if_resized, otherwise, resize):
    plan = plan_for(site((200, 160)), effort="quick", training={"resize": resize})
    image = np.pad(IMAGE[:, : shape[0], 1 : shape[1] + 1], [(0, 0), (margin, margin), (0, 0), (0, 0)])
    notes = unlike_training(image, np.ones(2), plan)
    assert [note.code for note in notes] == (if_resized if resize else otherwise)
    assert all("200 × 160" in note.message for note in notes)
