"""Read the files in which LabelMe, CVAT, ITK-SNAP and Roboflow name the labels of the masks that they export."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path

from fedward_imaging.datasets.json_files import read_text
from fedward_imaging.datasets.parsing.labels import BACKGROUND
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.parsing.rows import find_delimiter, read_rows
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.spreadsheets import plain_cell

NAME_LISTS = ("label_names.txt", "class_names.txt")
"""The file names of LabelMe's lists, which have a label's name on each line, for the values from 0."""
IGNORED_VALUE = 255
"""LabelMe stores the value -1 of __ignore__ as this, and leaves it out of the list."""
COLOUR_LISTS = ("labelmap.txt",)
"""The file names of CVAT's lists, which have NAME:RED,GREEN,BLUE:PARTS:ACTIONS on each line."""

_COLOUR_LINE = re.compile(r"(.+?)\s*:\s*(\d{1,3})\s*,\s*(\d{1,3})\s*,\s*(\d{1,3})\s*(:.*)?")
_ROBOFLOW_LIST = "_classes.csv"
_SNAP_ENDINGS = (".txt", ".label", ".labels")
_SNAP_LINE = re.compile(r'(\d{1,5})(?:\s+[\d.]+){6}\s+"(.*)".*')
"""A line of ITK-SNAP's list of labels: the value, the colour, three display settings, and the name."""


def nearest_files(masks: Iterable[Path], files: Iterable[Path], names: Collection[str]) -> dict[Path, Path]:
    """Return for each mask the file with one of these names in its folder, or in the closest one above it."""
    by_folder = {path.parent: path for path in files if path.name.lower() in names}
    nearest = {}
    for mask in masks if by_folder else ():
        if folder := next((parent for parent in mask.parents if parent in by_folder), None):
            nearest[mask] = by_folder[folder]
    return nearest


def read_names(path: Path) -> dict[int, str]:
    """Read a file with one label name per line, and return the names by their value in the masks, counted from 0.

    The result is empty unless the list begins with the background, as LabelMe's does.
    """
    names = list(_lines(path).values())
    if names[:1] == ["__ignore__"]:  # it has the value -1
        del names[0]
    return dict(enumerate(names)) if names and label_name(names[0]) == BACKGROUND else {}


def read_colours(path: Path) -> dict[int, str]:
    """Read a file with lines such as tumour:255,0,0::, and return the label names by their colour, as 0xRRGGBB.

    The result is empty if no line has this form.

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


def value_lists(masks: Iterable[Path], files: Iterable[Path]) -> dict[Path, dict[int, str]]:
    """Find the label lists of ITK-SNAP and Roboflow in or above the masks' folders, and read them.

    The result has, for each such file, the label names by their value in the masks.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if Roboflow's list is damaged.
    """
    places = {parent for folder in {mask.parent for mask in masks} for parent in (folder, *folder.parents)}
    near = [path for path in files if path.name.lower().endswith((*_SNAP_ENDINGS, _ROBOFLOW_LIST))]
    lists = {}
    for path in near:
        if path.parent in places and path.name.lower().endswith(_ROBOFLOW_LIST):
            lists[path] = _roboflow_names(read_text(path, Reason.DATASET_FORMAT_UNKNOWN))
        elif path.parent in places:
            with suppress(RefusedError):  # nothing shows that it lists labels
                lists[path] = _snap_names(_without_comments(path))
    return {path: names for path, names in lists.items() if names}


def _snap_names(lines: list[str]) -> dict[int, str]:
    """Return the names by value in a list of ITK-SNAP, without default names such as "Label 3"."""
    matches = list(map(_SNAP_LINE.fullmatch, lines))
    names = {int(each[1]): each[2].strip() for each in matches if each} if all(matches) else {}
    return {value: name for value, name in names.items() if value and name not in ("", f"Label {value}")}


def _roboflow_names(text: str) -> dict[int, str]:
    """Return the names by value in Roboflow's list, whose header is "Pixel Value, Class"."""

    def is_heading(cell: str) -> bool:
        return cell.lower() == "pixel value"

    found = read_rows(text, find_delimiter(text, is_heading), checks_quotes=False)
    rows = [list(map(plain_cell, cells)) for _, cells in found]
    header = next((cells for cells in rows if any(map(is_heading, cells))), None)
    if header is None:
        return {}
    of_values = next(position for position, cell in enumerate(header) if is_heading(cell))
    of_names = next((position for position, cell in enumerate(header) if cell.lower() == "class"), of_values + 1)
    names = {}
    for cells in rows:
        if len(cells) > max(of_values, of_names) and (value := re.fullmatch(r"(\d{1,5})([.,]0+)?", cells[of_values])):
            names[int(value[1])] = cells[of_names]
    return {value: name for value, name in names.items() if value and name}


def _without_comments(path: Path) -> list[str]:
    return [line for line in _lines(path).values() if not line.startswith("#")]


def _lines(path: Path) -> dict[int, str]:
    lines = read_text(path, Reason.DATASET_FORMAT_UNKNOWN).splitlines()
    return {number: line.strip() for number, line in enumerate(lines, 1) if line.strip()}
