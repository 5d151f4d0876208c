"""The loss of the built-in task: Dice over the batch, plus a voxelwise term."""

from __future__ import annotations

import torch
from monai.losses import DiceFocalLoss, DiceLoss

from fedward_imaging.segmentation.cases import INSIDE, UNKNOWN
from fedward_protocol.plan import Training

_FOCAL_EXPONENT = 2


def compute_loss(logits: torch.Tensor, regions: torch.Tensor, training: Training) -> torch.Tensor:
    """Return the loss. Where a region is `UNKNOWN` its logit is replaced by a certain no, and gets no gradient.

    Args:
        logits: (batch, outputs, X, Y, Z).
        regions: (batch, regions, X, Y, Z): 0, `INSIDE` or `UNKNOWN`.
        training: with the loss and the activation.
    """
    logits = logits.float()  # the loss sums over a whole crop, which float16 cannot hold
    is_unknown = regions == UNKNOWN
    truth = (regions == INSIDE).float()
    is_focal = training.loss == "DiceFocal"
    if training.activation == "softmax":
        known = torch.cat([logits[:, :1], logits[:, 1:].masked_fill(is_unknown, -1e4)], dim=1)
        return _exclusive(known, truth, is_focal=is_focal)
    return _overlapping(logits.masked_fill(is_unknown, -30), truth, is_focal=is_focal)


def _exclusive(logits: torch.Tensor, truth: torch.Tensor, *, is_focal: bool) -> torch.Tensor:
    logarithms = logits.log_softmax(dim=1)
    background = 1 - truth.sum(dim=1)
    entropy = -(logarithms[:, 0] * background + (logarithms[:, 1:] * truth).sum(dim=1))
    if is_focal:
        entropy = entropy * (1 - (-entropy).exp()) ** _FOCAL_EXPONENT
    overlap: torch.Tensor = DiceLoss(batch=True)(logarithms[:, 1:].exp(), truth)
    return overlap + entropy.mean()


def _overlapping(logits: torch.Tensor, truth: torch.Tensor, *, is_focal: bool) -> torch.Tensor:
    if is_focal:
        focal: torch.Tensor = DiceFocalLoss(sigmoid=True, squared_pred=True, batch=True)(logits, truth)
        return focal
    overlap: torch.Tensor = DiceLoss(sigmoid=True, squared_pred=True, batch=True)(logits, truth)
    # The cross-entropy of MONAI's DiceCELoss lets regions compete for a voxel.
    return overlap + torch.nn.functional.binary_cross_entropy_with_logits(logits, truth)
