"""Score masks as the built-in task does."""

from fedward_imaging.segmentation.scores import score_regions


def score(names, truth, prediction, spacing):
    """Return the scores of one case, given its true and predicted masks as (regions, X, Y, Z)."""
    return score_regions(names, zip(names, truth, prediction, strict=True), spacing)


def hd95(truth, prediction, spacing):
    """Return the HD95 of one region. It counts as a region of BraTS, which has a score even if it is empty."""
    return score_regions(("wt", "tc", "et"), [("wt", truth, prediction)], spacing)["hd95"]


def surface_dice(truth, prediction, spacing, tolerance_mm):
    return score_regions(["organ"], [("organ", truth, prediction)], spacing, tolerance_mm=tolerance_mm)["surface_dice"]
