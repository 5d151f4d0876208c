"""Let a job read the red, green and blue channels of 2D images that a dataset declares as one channel."""

from __future__ import annotations

import math
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Volume
from fedward_imaging.datasets.checking.cache.entries import current_record
from fedward_imaging.datasets.names import COLOURS
from fedward_imaging.io.formats import PICTURES, ending_of
from fedward_imaging.io.reading import read_file
from fedward_protocol.reasons import RefusedError

_SAMPLE = 9


def with_colours(table: CaseTable) -> CaseTable:
    """Add red, green and blue channels to each case, if the dataset has one channel of 2D image files such as PNG.

    If most images are in colour, these three become the dataset's channels.
    """
    paths = [volume.path for case in table.cases for volume in case.images.values()]
    if len(table.channels) != 1 or not paths or any(ending_of(path.name) not in PICTURES for path in paths):
        return table
    cases = []
    for case in table.cases:
        images = dict(case.images)
        for volume in case.images.values():
            images |= {colour: Volume(volume.path, index, 3) for index, colour in enumerate(COLOURS)}
        cases.append(replace(case, images=images))
    is_colour = table.channels == ("rgb",) or _are_mostly_in_colour(paths)
    return replace(table, cases=tuple(cases), channels=COLOURS if is_colour else table.channels)


def _are_mostly_in_colour(paths: list[Path]) -> bool:
    votes = []
    for path in paths[:: math.ceil(len(paths) / _SAMPLE)]:
        with suppress(RefusedError):  # reported when the case is checked
            votes.append(current_record().about_file(path, bool, _is_in_colour))
    return 2 * sum(votes) > len(votes)


def _is_in_colour(path: Path) -> bool:
    file = read_file(path)
    return file.is_colour and bool((file.values != file.values[..., :1]).any())
