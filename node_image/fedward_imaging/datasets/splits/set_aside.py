"""The cases that a person has set aside in dataset.json, for example because their labels are wrong."""

from __future__ import annotations

from fedward_imaging.datasets.cases import Folder
from fedward_imaging.datasets.description import invalid, read_description


def set_aside(folder: Folder) -> frozenset[str]:
    """Return the names of these cases.

    Raises:
        RefusedError: an entry names no case. The message may reach the hub, so it gives only the entry's position.
    """
    listed = read_description(folder.description).set_aside if folder.description else ()
    names = {case.name for case in folder.cases}
    for position, name in enumerate(listed, start=1):
        if name not in names:
            remedy = "spell it as the column case of cases.csv does, or remove it"
            raise invalid(f'has a list "setAside" whose entry {position} names no case; {remedy}')
    return frozenset(listed)
