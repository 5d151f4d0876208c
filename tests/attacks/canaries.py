"""Build a canary for the probe of a segmentation network."""

import torch

from fedward_imaging.segmentation.dinov2_probe import FILTERS, TOKEN_VALUES, Features
from fedward_imaging.segmentation.probe_windows import Window


def canary_window(coordinate):
    """Return a picture of one pixel, all of it a lesion, whose tokens are far longer than real ones."""
    tokens = torch.zeros(TOKEN_VALUES, 1, 1)
    tokens[coordinate] = 100
    features = Features(tokens, torch.zeros(FILTERS, 1, 1))
    return Window(lambda: (features, torch.ones(1, 1, 1, dtype=torch.uint8)), weight=7)
