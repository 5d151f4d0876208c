"""Digests of what a case means to a training, whatever numbers its files use for the labels."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Sequence

import numpy as np

from fedward_imaging.datasets.checking.scans import Scan
from fedward_protocol.datasets.labels import label_name

_SLAB_VOXELS = 1 << 22


def spacing_of(scan: Scan) -> str:
    """Return the size of a scan's voxels as a text that ignores rounding errors."""
    return " ".join(f"{size:.5g}" for size in np.linalg.norm(scan.affine[:3, :3], axis=0))


def digest_of_meaning(scan: Scan, channels: Sequence[str], undrawn: Collection[str]) -> str:
    """Return a digest of a scan's channel names, and of the voxels that have each label's name.

    It changes if two labels swap their names, and stays the same if a label only gets another value.
    """
    digest = hashlib.sha256(ascii((list(channels), sorted(map(label_name, undrawn)))).encode())
    names_of: dict[int, set[str]] = {}
    for name, values in scan.legend.items():
        for value in values:
            names_of.setdefault(value, set()).add(label_name(name))
    voxels = scan.labels.ravel(order="F")
    for start in range(0, voxels.size, _SLAB_VOXELS):
        slab = voxels[start : start + _SLAB_VOXELS]
        is_drawn = slab != 0
        drawn = slab[is_drawn]
        # A classifier's mask of a lesion has no legend, so its values stand for themselves.
        present = np.flatnonzero(np.bincount(drawn)).tolist()
        meanings = {value: sorted(names_of.get(value, {str(value)})) for value in present}
        ordered = sorted({tuple(names) for names in meanings.values()})
        ranks = np.zeros(max(present, default=0) + 1, np.uint16)
        for value, names in meanings.items():
            ranks[value] = ordered.index(tuple(names))
        digest.update(ascii(ordered).encode())
        digest.update(np.packbits(is_drawn).data)
        digest.update(ranks[drawn].data)
    return digest.hexdigest()
