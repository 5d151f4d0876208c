"""Find the cases of a segmentation dataset with their patients and splits."""

from __future__ import annotations

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.discovery.assignment import assign_beside_masks
from fedward_imaging.datasets.discovery.masked import find_masked
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.splits.split_files import with_test_scans


def find_cases(snapshot: Snapshot) -> CaseTable:
    """Find a folder's cases and what their labels mean."""
    return assign_beside_masks(with_test_scans(find_masked(snapshot), snapshot.description))
