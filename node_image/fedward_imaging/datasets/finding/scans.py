"""Find a dataset's scans in any layout, without their masks and classes."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable, Unused
from fedward_imaging.datasets.cases import LISTED_FORMATS, TABLE_FORMAT
from fedward_imaging.datasets.checking.colours import with_colours
from fedward_imaging.datasets.finding.described_pairs import declared_cases
from fedward_imaging.datasets.guessing.pairing import without_masks
from fedward_imaging.datasets.guessing.scan_groups import (
    are_perhaps_frames,
    chosen_scans,
    group_scans,
    guess_channels,
    scan_files,
)
from fedward_imaging.datasets.parsing.files import count_kinds
from fedward_imaging.datasets.parsing.table import Table
from fedward_imaging.datasets.reading.layouts import find_layout
from fedward_imaging.datasets.reading.named_masks import UnnamedMasksError, without_numbered_masks
from fedward_imaging.datasets.refusals import (
    setting,
)
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.tables.label_table import TABLE
from fedward_protocol.findings import Code, finding_about
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import Split


def find_scans_of_any_layout(
    snapshot: Snapshot, layout: str, tables: Sequence[Table]
) -> tuple[CaseTable, tuple[str, ...]]:
    """Find a dataset's scans, without their masks and classes.

    Also return the channel names from before colour images were split into red, green and blue. The test cases that
    dataset.json lists are used only if a table names them.
    """
    root, description, files = snapshot.root, snapshot.description, snapshot.files
    if description.lists_cases:
        found = declared_cases(snapshot)
        masks = {path: Unused.MASK for case in found.cases for path in case.files}
        cases = tuple(replace(case, label=None, masks={}) for case in found.cases)
        table = replace(found, format=TABLE_FORMAT, cases=cases, unused={**found.unused, **masks})
        return with_colours(table), table.channels
    # The layouts for segmentation name cases, channels and patients; their labels do not matter here.
    known = None
    with suppress(UnnamedMasksError):
        known = find_layout(snapshot if "labels" in description.document else snapshot.assuming({"labels": {}}), layout)
    if known and known.format not in LISTED_FORMATS and not any(case.label or case.masks for case in known.cases):
        known = None
    scans = [replace(case, label=None, masks={}) for case in known.cases if case.images] if known else []
    images = without_numbered_masks(scan_files(root, files))
    if known and scans:
        tested = [replace(case, label=None, masks={}, split=Split.TEST) for case in known.test_cases if case.images]
        used = {path for case in (*known.cases, *known.test_cases) for path in case.files}
        others = group_scans([path for path in images if path not in used], known.channels, root, description)
        table = CaseTable(snapshot, known.format, tuple(scans), known.channels, {}, test_cases=(*tested, *others))
        table = replace(table, unused={path: Unused.MASK for case in known.cases for path in case.files})
    elif images:
        table = _loose_scans(snapshot, images, tables)
    else:
        cause = f"no scan found among {count_kinds(files)}"
        remedy = (
            f"expected 2D images or volumes with a {TABLE}, or in one folder for each class. For DICOM, run `fedward "
            "data import` first"
        )
        raise RefusedError(Reason.DATASET_FORMAT_UNKNOWN, cause, remedy)
    return with_colours(table), table.channels


def _loose_scans(snapshot: Snapshot, images: Sequence[Path], tables: Sequence[Table]) -> CaseTable:
    """Group the images of a folder that has no known layout into scans, without the masks among them."""
    root = snapshot.root
    description = snapshot.description
    # A declared channel may hold a mask, such as the outline of a lesion.
    scans = list(images) if len(description.channels) > 1 else without_masks(root, images)
    masks = dict.fromkeys(set(images).difference(scans), Unused.MASK)
    scans = chosen_scans(root, scans, description)
    named = [cell for table in tables for row in table.rows for cell in row.cells]
    channels = tuple(description.channels.values()) or guess_channels(scans, named)
    cases = group_scans(scans, channels, root, description)
    notices = finding_about(
        [case.name for case in cases] if not description.channels and are_perhaps_frames(cases) else [],
        Code.CHANNELS_ASSUMED,
        f"numbered images are read as the {len(channels)} channels of one scan, but may be frames or slices",
        'If they are channels, name each under "channel_names" in dataset.json. To make each image a case, add:',
        setting("channel_names", ["image"]),
    )
    return CaseTable(snapshot, TABLE_FORMAT, tuple(cases), channels, {}, notices=notices, unused=masks)
