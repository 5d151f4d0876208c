"""Read how a dataset numbers its labels, channels and classes, for jobs that open the files themselves."""

from __future__ import annotations

from pathlib import Path

from fedward_imaging.datasets.description import Description
from fedward_imaging.datasets.parsing.labels import BACKGROUND, colour_text, read_declared
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_protocol.datasets.classes import class_name
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.reasons import RefusedError


def stored_values(root: Path) -> dict[str, frozenset[str]]:
    """Return the numbers or colours of each declared label and of the background; nothing without a declaration."""
    try:
        description = Snapshot.take(root).description
        _, legend = read_declared(description.document.get("labels"))
    except RefusedError:  # the folder may have a layout that only the job's own code reads
        return {}
    # The description numbers colours, and exchanges the background's value with 0.
    exchanged = {0: description.background, description.background: 0}
    found = {}
    for name, values in {BACKGROUND: frozenset({0}), **description.labels}.items() if description.labels else ():
        colours = [colour_text(colour) for colour, value in legend.colours if value in values]
        found[label_name(name)] = frozenset(colours or (str(exchanged.get(value, value)) for value in values))
    return found


def stored_channels(root: Path) -> dict[str, int]:
    """Return the number of each declared channel; nothing without a declaration."""
    try:
        description = Snapshot.take(root).description
    except RefusedError:  # as in `stored_values`
        return {}
    return {name: number for number, name in description.channels.items()}


def stored_cells(root: Path) -> dict[tuple[str, str], frozenset[str]]:
    """Return the cells that stand for each class, by column and class; nothing without a declaration."""
    try:
        description = Snapshot.take(root).description
    except RefusedError:  # as in `stored_values`
        return {}
    found = {}
    for column, meanings in description.cell_values.items():
        for name in filter(None, meanings.values()):
            cells = (cell for cell, meaning in meanings.items() if class_name(meaning) == class_name(name))
            found[column, class_name(name)] = frozenset(cells)
    return found


def stored_folders(root: Path) -> dict[tuple[str, str], int]:
    """Return the position of each class's folder, by the way of ordering them and the class.

    A program can take the order of "classFolders", or sort the names, as torchvision's ImageFolder does.
    """
    try:
        description = Snapshot.take(root).description
    except RefusedError:  # as in `stored_values`
        return {}
    found = {}
    for number, name in enumerate(description.class_folders):
        found["declared", class_name(name)] = number
    for number, name in enumerate(sorted(_folder_classes(root, description))):
        found["sorted", class_name(name)] = number
    return found


def _folder_classes(root: Path, description: Description) -> set[str]:
    """Return the classes of a dataset that has a folder for each, and else nothing."""
    from fedward_imaging.datasets.cases import FOLDERS_FORMAT
    from fedward_imaging.datasets.finding.classified import find_classified

    if description.class_folders:
        return set(description.class_folders)
    if description.labels:  # the dataset has masks, or numbers its classes itself
        return set()
    try:
        table = find_classified(Snapshot.take(root))
    except RefusedError:  # as in `stored_values`
        return set()
    if table.format != FOLDERS_FORMAT:
        return set()
    return {name for case in table.cases for name in case.classes.values()}
