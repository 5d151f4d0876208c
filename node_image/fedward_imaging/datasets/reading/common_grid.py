"""Record in each case the channel onto whose voxel grid its other files must be resampled.

dataset.json names that channel under "resampleTo". The resampling itself happens in `io.regridding`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import cache, partial
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.declarations.scan_descriptions import ScanDescriptions
from fedward_imaging.datasets.description import invalid


def with_common_grid(table: CaseTable) -> CaseTable:
    """Record in each case the channel onto whose grid its other files are resampled ("resampleTo" in dataset.json).

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if "resampleTo" names no channel of the dataset.
    """
    channel = table.description.grid_channel
    if not channel:
        return table
    if channel not in table.channels:
        raise invalid('has a "resampleTo" that is not a channel', f"name one of {', '.join(table.channels)}")
    table = replace(table, cases=tuple(replace(case, grid_channel=channel) for case in table.cases))
    return table.with_source("grid", f"that of {channel}, onto which the other files are resampled")


def scans_with_common_grid(scans: Sequence[Case], descriptions: ScanDescriptions | None = None) -> list[Case]:
    """Record in each scan to predict the channel onto whose grid its other files are resampled.

    That channel is "resampleTo" in the scan's nearest dataset.json.
    """
    channel_in = cache(partial(declared_grid_channel, descriptions=descriptions))
    return [
        replace(scan, grid_channel=channel_in(scan.image_files[0].parent)) if len(scan.image_files) > 1 else scan
        for scan in scans
    ]


def declared_grid_channel(folder: Path, descriptions: ScanDescriptions | None = None) -> str:
    """Return "resampleTo" of the nearest dataset.json of a folder of scans to predict, or ""."""
    nearest = next((descriptions or ScanDescriptions()).of(folder), None)
    return nearest.grid_channel if nearest else ""
