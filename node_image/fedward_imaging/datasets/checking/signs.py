"""Find in a single case the signs that its dataset may be misread. `misreadings` weighs those of all cases."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from fedward_imaging.datasets.cases import IGNORE, Case, Signs
from fedward_imaging.datasets.checking.scans import Scan
from fedward_imaging.datasets.names import UNNAMED_CHANNEL
from fedward_imaging.hounsfield import is_shifted
from fedward_imaging.slice_gaps import has_skipped_slices
from fedward_protocol.datasets.channels import is_ct


def find_signs(case: Case, scan: Scan, channels: Sequence[str]) -> Signs:
    """Return the signs of a case that has been read as `scan` with these channels."""
    shifted = []
    for name, values in zip(channels, scan.image, strict=True):
        if (is_ct(name) or name == UNNAMED_CHANNEL) and is_shifted(values):
            shifted.append(name)
    if not (case.label or case.masks):
        return Signs(shifted_channels=tuple(shifted))

    legend = case.lesion.labels if case.lesion else scan.legend
    is_ignored = np.zeros_like(scan.labels, bool)
    for value in legend.get(IGNORE, ()):
        is_ignored |= scan.labels == value
    mask = (scan.labels != 0) & ~is_ignored
    return Signs(
        has_label=bool(mask.any()),
        is_filled=bool(scan.labels.min() == scan.labels.max() != 0),
        skips_slices=not case.skips_slices and has_skipped_slices(mask, is_ignored, scan.image),
        shifted_channels=tuple(shifted),
    )
