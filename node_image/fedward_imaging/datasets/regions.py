"""Relate a dataset's labels to the regions that a job segments."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import IGNORE, MOST_LABELS, Labels
from fedward_imaging.datasets.description import invalid
from fedward_protocol.datasets.label_values import outermost_first, visible_values
from fedward_protocol.datasets.labels import ALL_REGIONS_UNDRAWN, label_name
from fedward_protocol.plan import Data
from fedward_protocol.reasons import Reason, RefusedError

BRATS_CHANNELS = ("t1c", "t1n", "t2w", "t2f")
_BRATS_2018: Labels = {"core": frozenset({1}), "oedema": frozenset({2}), "enhancing": frozenset({4})}
# BraTS 2024 adds the resection cavity, which is no part of the tumour.
_BRATS_2023: Labels = {**_BRATS_2018, "enhancing": frozenset({3}), "cavity": frozenset({4})}
RELEASES = {"brats2018": _BRATS_2018, "brats2021": _BRATS_2018, "brats2023": _BRATS_2023}
"""The labels of each release of BraTS, by its `data.format`."""
BRATS_REGIONS = {
    "wt": ("whole tumour", "oedema", "core", "enhancing"),
    "tc": ("tumour core", "core", "enhancing"),
    "et": ("enhancing",),
}
"""Whole tumour, tumour core and enhancing tumour: what is segmented where a job names no regions."""


def region_names(data: Data) -> tuple[str, ...]:
    """Return the names of the regions to segment, sorted as the network's outputs are."""
    return data.region_names


def region_codes(
    labels: Labels, data: Data, *, may_list: bool = True
) -> tuple[NDArray[np.unsignedinteger[Any]], NDArray[np.uint8]]:
    """Return the lookup tables that convert label values into the job's regions, which may overlap.

    Label values that belong to the same set of regions form one "part". Part 0 belongs to no region.

    Args:
        labels: the labels of the dataset, or a scan's legend.
        data: the `data` section of the job's plan.
        may_list: whether an error may list the labels; one that is named after a file may name a patient.

    Returns:
        The part of each label value (65536; uint8, or uint16 for more than 255 parts), and whether a part belongs to
        a region (parts, regions): 0 for no, 1 for yes, 2 for voxels to ignore.

    Raises:
        RefusedError: LABEL_CONVENTION if the dataset does not name the labels.
    """
    regions = [{value for name in names for value in labels[name]} for names in _region_labels(labels, data, may_list)]
    if not data.regions and not set() < regions[2] < regions[1] < regions[0]:
        cause = f"{_known(labels, may_list)}, which is not a brain tumour"
        remedy = "set data.regions to what to segment"
        raise RefusedError(Reason.LABEL_CONVENTION, cause, remedy)
    rows: dict[int, bytearray] = defaultdict(lambda: bytearray(len(regions)))
    for index, values in enumerate(regions):
        for value in values:
            rows[value][index] = 1
    for value in labels.get(IGNORE, ()):
        rows[value] = bytearray([2] * len(regions))
    parts = sorted({bytes(len(regions)), *map(bytes, rows.values())})
    numbers = {part: number for number, part in enumerate(parts)}
    codes = np.zeros(MOST_LABELS, np.min_scalar_type(len(parts)))
    codes[list(rows)] = [numbers[bytes(row)] for row in rows.values()]
    return codes, np.stack([np.frombuffer(part, np.uint8) for part in parts])


def undrawn_regions(table: CaseTable, data: Data) -> tuple[bool, ...]:
    """Return for each of the job's regions whether it needs a label that this site declares not to have drawn."""
    regions = _region_labels(table.labels, data, may_list=not table.named_by)

    def is_undrawn(names: Sequence[str]) -> bool:
        drawn = {value for name in names if name not in table.undrawn for value in table.labels[name]}
        undrawn = [table.labels[name] for name in names if name in table.undrawn]
        return not all(values and drawn.issuperset(values) for values in undrawn)

    return tuple(map(is_undrawn, regions))


def check_labels(table: CaseTable, data: Data) -> None:
    """Raise RefusedError (LABEL_CONVENTION) if a dataset lacks the labels that the job's regions need."""
    sites = {origin.site: origin.table for origin in table.origins.values()}
    for home in sites.values() or [table]:
        region_codes(home.labels, data, may_list=not home.named_by)
        if all(undrawn_regions(home, data)):
            raise RefusedError(Reason.LABEL_CONVENTION, ALL_REGIONS_UNDRAWN)


def check_no_label_is_lost(table: CaseTable, data: Data) -> None:
    """Refuse regions that leave out one of a dataset's labels, at a site of `data.checkLabelsAt`.

    The hub receives the refusal's code, so only declarations decide it, and no patient's masks or files.

    Raises:
        RefusedError: LABEL_CONVENTION if a declared label is in no region, or the dataset declares none.
    """
    if table.format in RELEASES:
        return  # the layout fixes the labels
    declared = table.description.labels
    if not declared:
        cause = "the job's regions were chosen without this dataset, which does not declare its labels"
        raise RefusedError(Reason.LABEL_CONVENTION, cause, 'list them under "labels" in dataset.json')
    used = {label_name(name) for name in used_labels(declared, data)}
    lost = [name for name in declared if label_name(name) not in used and name not in (IGNORE, *table.undrawn)]
    if lost:
        cause = f"the job's regions were chosen without this dataset, and lack its label {', '.join(lost[:10])}"
        raise RefusedError(Reason.LABEL_CONVENTION, cause, "ask for a job that names what to segment in data.regions")


def used_labels(labels: Labels, data: Data) -> set[str]:
    """Return the labels that are part of any of the job's regions."""
    return {name for names in _region_labels(labels, data, may_list=False) for name in names}


def _region_labels(labels: Labels, data: Data, may_list: bool) -> list[list[str]]:
    """Return each region's labels in the dataset's spelling."""
    spellings = defaultdict(list)
    for name in labels:
        spellings[label_name(name)].append(name)
    if not data.regions:
        return [[own for name in names for own in spellings[name]] for names in BRATS_REGIONS.values()]
    regions = []
    for region in region_names(data):
        found = []
        for name in data.regions[region]:
            if label_name(name) not in spellings:
                cause = f"data.regions.{region} names {name!r}"
                remedy = f"{_known(labels, may_list)}"
                raise RefusedError(Reason.LABEL_CONVENTION, cause, remedy)
            # Synonyms such as necrosis and non-enhancing tumour stay apart where a dataset has both.
            found += [name] if name in labels else spellings[label_name(name)]
        regions.append(found)
    return regions


def _known(labels: Labels, may_list: bool) -> str:
    if not may_list:
        return "the dataset's labels are what `fedward data check` lists at the site"
    return f"the dataset's labels are {', '.join(list(labels)[:10])}"


def painting_order(labels: Labels, class_order: Sequence[int]) -> dict[str, int]:
    """Return the labels to segment, each with its value in a predicted label map, in the order for writing that map.

    A later label overwrites an earlier one. `class_order` is nnU-Net's `regions_class_order`, which gives the values.
    Without it, labels that comprise more pixel values come first, and each gets one of its values that no later label
    has, if there is one.
    """
    names = [name for name, values in labels.items() if name != IGNORE and values != {0}]
    if class_order:
        if len(class_order) != len(names) or 0 in class_order:
            raise invalid(f'must give {len(names)} values above 0 in "regions_class_order", one for each label')
        return dict(zip(names, class_order, strict=True))
    ordered = {name: labels[name] - {0} for name in outermost_first({name: labels[name] for name in names})}
    visible = visible_values(ordered)
    return {name: visible.get(name, min(values)) for name, values in ordered.items()}


def share_values(labels: Labels) -> bool:
    """Return whether a value belongs to several labels."""
    values = [value for name, own in labels.items() if name != IGNORE for value in own - {0}]
    return len(set(values)) < len(values)
