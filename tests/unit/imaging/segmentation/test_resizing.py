"""With `training.resize`, a picture's resolution does not matter."""

import numpy as np
import pytest
from PIL import Image
from tests.unit.imaging.segmentation.factories import a_plan

from fedward_imaging.segmentation.specification import check_settings
from fedward_protocol.reasons import RefusedError

pytestmark = pytest.mark.torch

PLAN = a_plan(["lesion"], patch=[32, 16], resize=True, activation="sigmoid")
IN_CROPS = a_plan(["lesion"], patch=[8, 8], resize=True, pictureSize=[32, 16], activation="sigmoid")


def lesion(width, height):
    """Return a box whose edges lie between the pixels of the patch."""
    mask = np.zeros((width, height, 1), bool)
    mask[width // 4 : width // 2, height // 2 : 3 * height // 4] = True
    return mask


def bright_pixels():
    """Return a network that decides half-way between the standardised values of lesion and background."""
    import torch

    network = torch.nn.Conv2d(1, 1, 1)
    network.weight.data.fill_(1)
    network.bias.data.fill_(-1.8)
    return network


@pytest.mark.parametrize("plan", [PLAN, IN_CROPS])
@pytest.mark.parametrize("size", [(32, 16), (16, 16), (640, 160), (96, 480)])
def test_the_network_gets_the_picture_that_pillow_gives(size, plan):
    from fedward_imaging.segmentation.preparation import prepare

    mask = lesion(*size)

    prepared = prepare(1 + mask[None].astype(np.float32), np.eye(4), plan, mask.astype(np.uint8))

    standardised = ((mask - mask.mean()) / mask.std())[..., 0].astype(np.float32)
    expected = np.array(Image.fromarray(standardised).resize((16, 32), Image.Resampling.BOX))
    assert np.allclose(prepared.image.numpy()[0, ..., 0], expected, atol=1e-4)
    assert np.array_equal(prepared.label.numpy()[0], lesion(32, 16))


@pytest.mark.parametrize("plan", [PLAN, IN_CROPS])
@pytest.mark.parametrize("size", [(32, 16), (16, 16), (640, 160), (96, 480)])
def test_the_outline_returns_to_its_place(size, plan):
    from fedward_imaging.segmentation.inference import segment

    mask = lesion(*size)

    found = segment(bright_pixels(), 1 + mask[None].astype(np.float32), np.eye(4), plan).mask(0)

    assert np.argwhere(found).mean(axis=0) == pytest.approx(np.argwhere(mask).mean(axis=0), abs=0.1)
    assert found.sum() == pytest.approx(mask.sum(), rel=0.15)


@pytest.mark.parametrize("training", [{"patch": [16, 16, 16]}, {"patch": [16, 16], "spacing": [1, 1]}])
def test_volumes_and_a_spacing_are_refused(training):
    with pytest.raises(RefusedError, match=r"training\.resize is for 2D images without training\.spacing"):
        check_settings(a_plan(resize=True, **training))


def test_a_picture_size_without_resizing_is_refused():
    with pytest.raises(RefusedError, match=r"training\.pictureSize needs training\.resize"):
        check_settings(a_plan(patch=[16, 16], pictureSize=[32, 32]))
