"""Test each suggested set of dataset.json fields by reading a few of its cases as training would."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.checking.checks import check_case
from fedward_imaging.datasets.refusals import OfferedDescription
from fedward_imaging.io.reading import read_grid
from fedward_protocol.reasons import Reason, RefusedError

Find = Callable[[Mapping[str, Any], Sequence[Path]], CaseTable]
"""A function that finds the dataset in the given files, using the given fields of dataset.json."""


def usable_choices(choices: Iterable[OfferedDescription], find: Find) -> list[OfferedDescription]:
    """Of several suggestions for the settings of dataset.json, return those with which a case can be read.

    If no case can be read with any of them, the files themselves are faulty. All suggestions are then returned, with a
    note that the files must be corrected first.
    """
    offered = list(choices)
    usable = [each for choice in offered for each in _tried(choice, find)]
    return usable or [replace(each, meaning=f"{each.meaning}, once the files are corrected") for each in offered]


def _tried(choice: OfferedDescription, find: Find) -> Iterator[OfferedDescription]:
    """Yield `choice`, a suggestion for the settings of dataset.json, if one of its sample cases can be read with it.

    If a case's files lie on different grids, try again with "resampleTo" set to the channel that has the size of the
    mask. `find` lists the cases that given settings find among given files.
    """
    if not choice.sample:
        yield choice
        return
    try:
        table = find(choice.fields, choice.sample)
    except RefusedError:
        return
    reasons = set()
    for found in table.cases:
        case = replace(found, grid_channel=choice.fields.get("resampleTo", ""))
        problem = check_case(table, case, table.channels, lambda _, __: None).problem
        if problem is None:
            yield choice
            return
        reasons.add(problem.reason)
    if Reason.AFFINE_MISMATCH in reasons and "resampleTo" not in choice.fields and (channel := _drawn_channel(table)):
        meaning = f"{choice.meaning}, resampled if the patient lay still"
        yield from _tried(replace(choice, meaning=meaning, fields={**choice.fields, "resampleTo": channel}), find)


def _drawn_channel(table: CaseTable) -> str | None:
    """Return the first channel whose image has the same size as the mask, judging by the dataset's first case.

    Return None if no channel has that size, or if the case has only one image file.
    """
    case = table.cases[0]
    mask = read_grid(case.files[-1])
    if mask is None or len(case.image_files) < 2:
        return None
    grids = {name: read_grid(volume.path) for name, volume in case.images.items()}
    return next((name for name, grid in grids.items() if grid and sorted(grid.shape) == sorted(mask.shape)), None)
