import numpy as np
import pytest
from scipy.ndimage import affine_transform
from tests.unit.imaging.segmentation.factories import a_plan, constant_network

from fedward_protocol.reasons import RefusedError

pytestmark = pytest.mark.torch

NAMES = [f"organ{number}" for number in range(9)]
TILTED = np.array([[1, 0, 0, 5], [0, 1.2, 0.3, -7], [0, 0, 2, 3], [0, 0, 0, 1]])


@pytest.mark.parametrize("activation", ["softmax", "sigmoid"])
@pytest.mark.parametrize("spacing", [None, [1.4, 0.9, 1.7]])
@pytest.mark.parametrize("most_logits", [10**9, 10_000])
def test_tiles_give_what_monai_and_scipy_compute_on_the_whole_scan(activation, spacing, most_logits):
    import torch
    from monai.inferers import sliding_window_inference

    from fedward_imaging.segmentation.inference import segment_prepared
    from fedward_imaging.segmentation.networks import build_network
    from fedward_imaging.segmentation.preparation import prepare

    plan = a_plan(NAMES, activation=activation, spacing=spacing)
    image = np.random.default_rng(0).random((1, 37, 21, 11), np.float32)
    image[:, :3] = 0
    torch.manual_seed(0)
    network = build_network(plan).eval()
    prepared = prepare(image, TILTED, plan)
    found = segment_prepared(network, prepared.image, prepared.origin, plan, most_logits)

    with torch.no_grad():
        logits = sliding_window_inference(prepared.image[None], [16] * 3, 1, network, 0.5, "gaussian")[0]
    probabilities = (logits.softmax(0) if activation == "softmax" else logits.sigmoid()).numpy()
    options = {"output_shape": image.shape[1:], "order": 1, "mode": "nearest"}
    back = np.stack([affine_transform(each, prepared.origin.to_prepared, **options) for each in probabilities])
    wanted = (back == back.max(axis=0))[1:] if activation == "softmax" else back > 0.5
    wanted[:, :3] = False
    assert wanted.mean() > 0.05
    assert (np.stack([found.mask(index) for index in range(9)]) != wanted).sum() <= 4, "only ties may differ"


@pytest.mark.parametrize(
    ("shape", "patch", "spacing"), [((30, 25, 12), [16] * 3, [0.5, 0.6, 1]), ((30, 25, 1), [16] * 2, [0.5, 0.6])]
)
def test_a_bright_organ_is_found_in_its_place_after_cropping_and_resampling(shape, patch, spacing):
    import torch

    from fedward_imaging.segmentation.inference import segment

    window = {"method": "window", "lower": 0, "upper": 200, "mean": 100, "std": 50}
    plan = a_plan(["liver"], patch=patch, spacing=spacing, normalization=[window])
    image = np.zeros((1, *shape), np.float32)
    image[:, 4:, 2:] = 50
    image[:, 9:14, 15:22, :5] = 150
    before = image.copy()
    found = segment(torch.nn.PReLU(), image, np.diag([1, 1.2, 2, 1]), plan)
    assert np.array_equal(found.label_map([(0, 300)]), 300 * (image[0] == 150))
    assert np.array_equal(image, before)


@pytest.mark.parametrize(
    ("logit", "shape", "patch", "message"),
    [
        (np.nan, (8, 8, 8), [8] * 3, "not finite"),
        (0, (8, 8, 8), [8] * 2, "model is for 2D images"),
        (0, (8, 8, 1), [8] * 3, "model is for volumes"),
    ],
)
def test_what_would_give_a_meaningless_label_map_is_refused(logit, shape, patch, message):
    from fedward_imaging.segmentation.inference import segment

    with pytest.raises(RefusedError, match=message):
        segment(constant_network(logit), np.ones((1, *shape), np.float32), np.eye(4), a_plan(["liver"], patch=patch))
