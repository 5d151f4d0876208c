"""Read the files in which LabelMe and CVAT name the labels of the masks that they export."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from pathlib import Path

from fedward_imaging.datasets.json_files import read_text
from fedward_imaging.datasets.legend.declared import BACKGROUND
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.reasons import Reason, RefusedError

NAME_LISTS = ("label_names.txt", "class_names.txt")
"""LabelMe's: a name on each line, for the values from 0."""
IGNORED_VALUE = 255
"""LabelMe stores the value -1 of __ignore__ as this, and leaves it out of the list."""
COLOUR_LISTS = ("labelmap.txt",)
"""CVAT's: NAME:RED,GREEN,BLUE:PARTS:ACTIONS on each line."""

_COLOUR_LINE = re.compile(r"(.+?)\s*:\s*(\d{1,3})\s*,\s*(\d{1,3})\s*,\s*(\d{1,3})\s*(:.*)?")


def nearest_files(masks: Iterable[Path], files: Iterable[Path], names: Collection[str]) -> dict[Path, Path]:
    """Return for each mask the file with one of these names in its folder, or in the closest one above it."""
    by_folder = {path.parent: path for path in files if path.name.lower() in names}
    nearest = {}
    for mask in masks if by_folder else ():
        if folder := next((parent for parent in mask.parents if parent in by_folder), None):
            nearest[mask] = by_folder[folder]
    return nearest


def read_names(path: Path) -> dict[int, str]:
    """Return the name of each value; none unless the list begins with the background, as LabelMe's does."""
    names = list(_lines(path).values())
    if names[:1] == ["__ignore__"]:  # it has the value -1
        del names[0]
    return dict(enumerate(names)) if names and label_name(names[0]) == BACKGROUND else {}


def read_colours(path: Path) -> dict[int, str]:
    """Return the name of each colour; none if the file has another tool's format.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN.
    """
    lines = {number: _COLOUR_LINE.fullmatch(line) for number, line in _lines(path).items() if not line.startswith("#")}
    if not any(lines.values()):
        return {}
    names: dict[int, str] = {}
    for number, match in lines.items():
        channels = [int(each) for each in match.group(2, 3, 4)] if match else []
        if match is None or max(channels) > 255:
            cause = f"{path.name} has no colour in line {number}"
            remedy = "write it as tumour:255,0,0::"
            raise RefusedError(Reason.DATASET_FORMAT_UNKNOWN, cause, remedy)
        if names.setdefault(int.from_bytes(bytes(channels)), match[1]) != match[1]:
            cause = f"{path.name} repeats a colour in line {number}"
            remedy = "give each label its own, and export again"
            raise RefusedError(Reason.DATASET_FORMAT_UNKNOWN, cause, remedy)
    return {0: BACKGROUND} | names


def _lines(path: Path) -> dict[int, str]:
    lines = read_text(path, Reason.DATASET_FORMAT_UNKNOWN).splitlines()
    return {number: line.strip() for number, line in enumerate(lines, 1) if line.strip()}
