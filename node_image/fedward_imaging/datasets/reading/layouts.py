"""Read a folder in a standard layout, such as that of nnU-Net, BraTS or TotalSegmentator."""

from __future__ import annotations

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import LISTED_FORMATS
from fedward_imaging.datasets.reading.brats import find_brats
from fedward_imaging.datasets.reading.named_masks import find_masks
from fedward_imaging.datasets.reading.nnunet import find_listed
from fedward_imaging.datasets.regions import RELEASES
from fedward_imaging.datasets.snapshot import Snapshot


def find_layout(snapshot: Snapshot, wanted: str) -> CaseTable | None:
    """Return the cases of the first standard layout that fits; None if none does. `wanted` is a `data.format`."""
    description = snapshot.description
    listed = None if wanted in RELEASES else find_listed(snapshot)
    if listed or wanted in LISTED_FORMATS:
        return listed
    # A dataset.json with channels describes a conversion, which may number the labels differently.
    brats = find_brats(snapshot, wanted, {} if description.channels else description.labels)
    if wanted in RELEASES or (brats and any(case.label for case in brats.cases)):
        return brats
    return find_masks(snapshot) or brats
