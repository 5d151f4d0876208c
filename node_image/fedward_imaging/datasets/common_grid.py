"""Record in each case the channel onto whose voxel grid its other files must be resampled.

dataset.json names that channel under "resampleTo". The resampling itself happens in `io.regridding`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import cache
from pathlib import Path

from fedward_imaging.datasets.cases import Case, Folder
from fedward_imaging.datasets.declared_files import read_own_description
from fedward_imaging.datasets.description import DESCRIPTION, invalid, read_description
from fedward_protocol.datasets.unopened import is_present


def with_common_grid(folder: Folder) -> Folder:
    """Record in each case the channel onto whose grid its other files are resampled ("resampleTo" in dataset.json).

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if "resampleTo" names no channel of the dataset.
    """
    channel = read_description(folder.description).grid_channel if folder.description else ""
    if not channel:
        return folder
    if channel not in folder.channels:
        raise invalid('has a "resampleTo" that is not a channel', f"name one of {', '.join(folder.channels)}")
    folder = replace(folder, cases=tuple(replace(case, grid_channel=channel) for case in folder.cases))
    return folder.with_source("grid", f"that of {channel}, onto which the other files are resampled")


def scans_with_common_grid(scans: Sequence[Case]) -> list[Case]:
    """Record in each scan to predict the channel onto whose grid its other files are resampled.

    That channel is "resampleTo" in the nearest dataset.json above the scan.
    """
    channel_in = cache(declared_grid_channel)
    return [
        replace(scan, grid_channel=channel_in(scan.image_files[0].parent)) if len(scan.image_files) > 1 else scan
        for scan in scans
    ]


def declared_grid_channel(folder: Path) -> str:
    """Return "resampleTo" of the nearest dataset.json in or above a folder of scans to predict, or ""."""
    for each in (folder, *folder.parents):
        if is_present(each / DESCRIPTION):
            description = read_own_description(each / DESCRIPTION)
            return description.grid_channel if description else ""
    return ""
