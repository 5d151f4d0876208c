"""Turn a scan into the scaled and resized 2D images that a classifier's backbone takes as input.

Training, evaluation and prediction all use this module.
"""

from __future__ import annotations

import numpy as np
import torch
from numpy.typing import NDArray

from fedward_imaging.classification.lesion_crop import crop_around, pictures_of_crop
from fedward_imaging.classification.slices import as_viewed, cut_into_pictures
from fedward_imaging.damage.extreme_values import repair_image
from fedward_imaging.datasets.checking import Images, Scan
from fedward_imaging.io.grids import is_on_body_axes
from fedward_imaging.training.dimensions import check_dimensions
from fedward_protocol.classifier import architecture_of
from fedward_protocol.findings import Code
from fedward_protocol.plan import Normalization, Plan
from fedward_protocol.plan.scaling import normalization_of, repaired_channels
from fedward_protocol.reasons import Reason, RefusedError


def pictures_of_scan(scan: Scan | Images, plan: Plan) -> torch.Tensor:
    """Convert a scan into the backbone's input (slices, channels, height, width), as `pictures_of` does.

    A single CT or MR slice is first turned, so that it gives the same result as a PNG exported from a viewer. With
    `data.lesion`, the 2D images show only the scan's lesion.
    """
    if plan.data.lesion:
        check_dimensions(scan.image.shape[1:], plan)
        crop = repaired(crop_of_lesion(scan, plan), plan)
        return pictures_of_crop(crop, plan.training.patch, normalizations(plan))
    return pictures_of(as_viewed(scan.image, is_turned=is_turned(scan, plan)), plan)


def is_turned(scan: Scan | Images, plan: Plan) -> bool:
    """Return whether a classifier turns a single slice from RAS axes by 180 degrees, as a viewer does."""
    return is_on_body_axes(scan.image, scan.affine) if plan.training.upright_slices else scan.is_turned


def crop_of_lesion(scan: Scan | Images, plan: Plan) -> NDArray[np.float32]:
    """Return the part (channels, X, Y, Z) of a scan that a classifier of lesions sees.

    A site's case without a lesion has no class, but passes the network so that it is counted like any other. The middle
    of its scan stands in, because the known features of a blank image would show in the site's mean.

    Raises:
        RefusedError: LABEL_MISSING if the scan was read without its mask.
    """
    if isinstance(scan, Scan) and scan.lesion:
        box = scan.lesion.box
    elif Code.LESION_ABSENT in scan.findings:
        box = tuple(slice(size // 2 - size // 16, size // 2 + size // 16 + 1) for size in scan.image.shape[1:])
    else:
        raise RefusedError(Reason.LABEL_MISSING, "the model classifies a lesion", "read the scan with its mask")
    return as_viewed(crop_around(scan.image, box, scan.affine), is_turned=is_turned(scan, plan))


def pictures_of(image: NDArray[np.float32], plan: Plan) -> torch.Tensor:
    """Scale, cut and resize an image (channels, X, Y, Z): a volume on RAS axes, or a 2D image as columns and rows.

    Returns:
        float16 (slices, channels, height, width), from 0 to 1. A 2D image is one slice.

    Raises:
        RefusedError: CASE_UNREADABLE if the scan is a volume and the model is for 2D images, or the other way round.
    """
    check_dimensions(image.shape[1:], plan)
    image = repaired(image, plan)
    return cut_into_pictures(image, plan.training.patch, architecture_of(plan.model).slice_axis, normalizations(plan))


def repaired(image: NDArray[np.float32], plan: Plan) -> NDArray[np.float32]:
    """Return an image without padding and extreme voxels, if the job has `training.robustScaling`."""
    return repair_image(image, repaired_channels(plan))


def normalizations(plan: Plan) -> tuple[Normalization, ...]:
    """Return how each channel is scaled."""
    return normalization_of(plan)
