import numpy as np
import pytest
from tests.unit.imaging.segmentation.factories import a_plan, constant_network, two_organs, write_dataset
from tests.unit.imaging.segmentation.mask_scores import hd95, score

from fedward_imaging.segmentation.scores import dice, score_regions

ORGAN = two_organs() == 1
NOTHING = np.zeros_like(ORGAN)


@pytest.mark.parametrize(
    ("truth", "prediction", "wanted"),
    [
        ([ORGAN, NOTHING], [NOTHING, NOTHING], {"dice": 0, "dice_a": 0}),
        ([ORGAN, NOTHING], [ORGAN, NOTHING], {"dice": 1, "dice_a": 1}),
        ([ORGAN, NOTHING], [ORGAN, ORGAN], {"dice": 0.5, "dice_a": 1, "dice_b": 0}),
        ([NOTHING, NOTHING], [NOTHING, NOTHING], {}),
    ],
)
def test_absent_regions_earn_nothing(truth, prediction, wanted):
    found = score(["a", "b"], np.stack(truth), np.stack(prediction), (1, 1, 1))
    assert {name: value for name, value in found.items() if name.startswith("dice")} == wanted


def test_brats_regions_keep_the_convention_of_the_challenge():
    masks = np.stack([ORGAN, ORGAN, NOTHING])
    assert score(["wt", "tc", "et"], masks, masks, (1, 1, 1))["dice_et"] == 1


@pytest.mark.parametrize(("most", "count"), [(64, 2), (119, 119), (236, 236)])
def test_every_label_has_its_scores_where_the_job_allows_so_many(most, count):
    names = [f"organ{number}" for number in range(117)]
    assert len(score_regions(names, [(name, ORGAN, ORGAN) for name in names], (1, 1, 1), most)) == count


@pytest.mark.torch
def test_a_lesion_that_resampling_removes_still_counts_as_missed(tmp_path):
    from bench.scoring import score_case

    from fedward_imaging.segmentation.cases import load_cases

    labels = np.zeros((16, 16, 16), np.uint8)
    labels[7, 7, 7] = 1
    plan = a_plan(["lesion"], spacing=[3, 3, 3])
    (item,) = load_cases([write_dataset(tmp_path, labels, ["lesion"])], plan, 1).validation
    assert not item()["label"].any()
    assert score_case(constant_network(-5), item(), plan)["dice"] == 0


@pytest.mark.torch
@pytest.mark.filterwarnings("ignore::FutureWarning")
def test_scores_of_a_2d_image_agree_with_monai():
    import torch
    from monai.metrics import compute_dice, compute_hausdorff_distance

    distance = np.hypot(*(np.indices((40, 40)) - 20))
    disc = distance < 15
    ring = disc & (distance > 3)
    masks = [torch.from_numpy(mask)[None, None] for mask in (disc, ring)]
    wanted = compute_hausdorff_distance(*masks, include_background=True, percentile=95, spacing=(0.5, 2.0)).item()
    assert hd95(disc[..., None], ring[..., None], (0.5, 2.0, 1.0)) == pytest.approx(wanted, rel=1e-4)
    assert dice(disc, ring) == pytest.approx(compute_dice(*masks).item())
