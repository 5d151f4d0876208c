"""What the table of metrics concludes from a name."""

import pytest

from fedward_protocol.scores.known_metrics import METRICS, direction_of, split_name


@pytest.mark.parametrize(
    ("names", "direction"),
    [
        (["hd95", "hd95_wt", "val_loss", "dice_loss", "loss_dice", "valMAE", "meanHausdorff", "hd95_bone"], "minimize"),
        (["dice", "val_mean_dice", "surface_dice_et", "valAUROC", "meanIoU", "dice_bone_loss"], "maximize"),
        (["", "kappa", "glossary", "neg_mean_squared_error", "one_minus_loss"], None),
        (["logloss", "val_nll", "crossEntropy", "brier_score", "assd"], "minimize"),
        (["neg_brier_score", "brier_skill_score"], None),
        (["distance", "val_surface_distance", "meanHD", "ece", "perplexity"], "minimize"),
        (["normalized_surface_distance", "neg_distance", "recall_at_distance"], None),
        (["surface_dice_at_distance"], "maximize"),
    ],
)
def test_the_direction_follows_from_the_words_of_a_name_without_those_of_its_region(names, direction):
    assert {name: direction_of(name, ["bone", "bone_loss"]) for name in names} == dict.fromkeys(names, direction)


@pytest.mark.parametrize("metric", METRICS, ids=lambda metric: metric.name)
def test_each_metric_is_recognised_alone_and_with_a_region(metric):
    assert split_name(f"{metric.name}_liver", ["liver"]) == (metric.name, "liver")
    assert direction_of(metric.name) == direction_of(f"{metric.name}_liver", ["liver"]) == metric.direction
