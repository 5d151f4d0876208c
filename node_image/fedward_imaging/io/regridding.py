"""Move voxels to another grid by their positions. SciPy is imported late, because most scans need none of it."""

from __future__ import annotations

from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.io.grids import Grid


def regrid(values: NDArray[Any], source: Grid, target: Grid, *, are_labels: bool = False) -> NDArray[Any]:
    """Resample voxels from the grid `source` onto the grid `target`.

    Masks and label maps use the nearest neighbour, and are 0 outside `source`. Images are interpolated linearly to
    float32, and repeat their edge values outside `source`.
    """
    from scipy.ndimage import affine_transform

    # SciPy is quickest with the last axis contiguous.
    reverse = [2, 1, 0, 3]
    matrix = np.linalg.solve(source.affine, target.affine)[reverse][:, reverse]
    if are_labels or values.dtype == bool:
        matrix[:3, 3] += 1e-4  # ties all fall to one side
        options: dict[str, Any] = {"order": 0, "mode": "grid-constant"}
    else:
        options = {"order": 1, "mode": "nearest", "output": np.float32}
    return np.asarray(affine_transform(values.T, matrix, output_shape=target.shape[::-1], **options).T)


def inside(source: Grid, target: Grid) -> NDArray[np.bool_]:
    """Return the voxels of `target` whose centres lie in `source`."""
    return regrid(np.ones(source.shape, bool, order="F"), source, target)
