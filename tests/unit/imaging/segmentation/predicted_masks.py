"""Predict an image on its own grid."""

import numpy as np
import torch
from numpy.typing import NDArray

from fedward_imaging.boxes import whole
from fedward_imaging.datasets.regions import region_names
from fedward_imaging.segmentation.inference import segment_prepared
from fedward_imaging.segmentation.preparation import Origin
from fedward_protocol.plan import Plan


def predict(network: torch.nn.Module, image: torch.Tensor, plan: Plan) -> NDArray[np.bool_]:
    """Return the regions (regions, X, Y, Z) of a preprocessed image (channels, X, Y, Z), on its own grid."""
    shape = tuple(image.shape[1:])
    found = segment_prepared(network, image, Origin(shape, (1.0, 1.0, 1.0), whole(shape), np.eye(4)), plan)
    return np.stack([found.mask(region) for region in range(len(region_names(plan.data)))])
