"""Apply a classifier to pictures. Evaluation and `fedward predict` use the same functions."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import torch
from numpy.typing import NDArray

from fedward_imaging.classification.backbone import Backbone
from fedward_imaging.classification.head import pooled
from fedward_imaging.classification.network import Network
from fedward_protocol.classifier import architecture_of, has_volumes
from fedward_protocol.plan import Plan


class FrozenFeatures:
    """Computes a case's features with the frozen, pretrained backbone, as input for a linear classifier.

    Args:
        plan: the job.
        weights: the published file of the backbone.
        device: where to compute. Single precision everywhere, so that all sites' features agree.
    """

    def __init__(self, plan: Plan, weights: Path, device: torch.device) -> None:
        self._has_volumes = has_volumes(plan.training)
        self.backbone = Backbone(plan.training.patch[:2], architecture_of(plan.model).depth)
        self.backbone.load_published(weights)
        self.backbone.eval().to(device)

    def __call__(self, pictures: torch.Tensor) -> NDArray[np.float32]:
        """Return a case's features (features,)."""
        return pooled(self.backbone.describe(pictures).cpu().numpy(), is_volume=self._has_volumes)


def network_logits(network: Network, pictures: torch.Tensor) -> NDArray[np.float32]:
    """Return a fine-tuned network's logits (logits,) for a case's pictures."""
    network.eval()
    with torch.no_grad():
        return network.decide([network.backbone.describe(pictures)])[0].cpu().numpy()
