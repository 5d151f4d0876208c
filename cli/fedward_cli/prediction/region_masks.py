"""The folder `masks/REGION/CASE` of `fedward predict`, which keeps overlapping regions whole."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from pathlib import Path

from fedward_imaging.io.overlays import COPY_ENDINGS
from fedward_protocol.files import write_file

_MARKER = ".predicted"
"""The file that tells a folder of predicted masks from one of drawn masks, which `--overwrite` must never replace."""
_ENDINGS = (".nii.gz", ".png", *COPY_ENDINGS)


class RegionMasks:
    """Names the files that hold one region each, in a layout that training reads.

    Args:
        out: The `--out` folder.
        regions: The regions that get a mask; none if the label map holds them all.
    """

    def __init__(self, out: Path, regions: Sequence[str]) -> None:
        self.folder = masks_folder(out)
        self.regions = tuple(regions)
        # Those of an earlier model count too, so that none stays beside the new results.
        earlier = (path.name for path in self.folder.glob("*/"))
        self._folders = [self.folder / name for name in sorted({*regions, *earlier})]

    def files_of(self, case: str) -> list[Path]:
        """Return the masks that a scan has."""
        paths = (folder / f"{case}{ending}" for folder in self._folders for ending in _ENDINGS)
        return [path for path in paths if path.exists()]

    def are_complete(self, case: str) -> bool:
        """Return whether a scan has a mask for each region."""
        return {path.parent.name for path in self.files_of(case)}.issuperset(self.regions)

    def prepare(self, region: str) -> Path:
        """Return a region's folder, after marking the folder above it as one of predictions."""
        if not (self.folder / _MARKER).exists():
            self.folder.mkdir(exist_ok=True)
            write_file(self.folder / _MARKER, "`fedward predict` wrote these masks, and may replace them.\n")
        return self.folder / region


def masks_folder(out: Path) -> Path:
    """Return `out/masks`, or `out/masks-2` and so on if that holds files of other origin."""
    names = ("masks" if number == 1 else f"masks-{number}" for number in count(1))
    return next(out / name for name in names if _is_for_predictions(out / name))


def _is_for_predictions(folder: Path) -> bool:
    if not folder.exists() or (folder / _MARKER).exists():
        return True
    return folder.is_dir() and not any(folder.iterdir())
