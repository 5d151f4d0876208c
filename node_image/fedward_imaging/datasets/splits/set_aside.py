"""The cases that a person has set aside in dataset.json, for example because their labels are wrong."""

from __future__ import annotations

from fedward_imaging.datasets.cases import Folder, Notice
from fedward_imaging.datasets.description import read_description
from fedward_protocol.datasets.notices import NoticeCode


def set_aside(folder: Folder) -> frozenset[str]:
    """Return the names under "setAside" in dataset.json that are cases of the folder."""
    names = frozenset(_listed(folder))
    return frozenset(case.name for case in folder.cases if case.name in names or case.checked_name in names)


def has_set_aside(folder: Folder) -> bool:
    """Return whether dataset.json sets any case aside, even one that has been deleted since."""
    return bool(_listed(folder))


def set_aside_notices(folder: Folder) -> list[Notice]:
    """Return a warning if entries of "setAside" in dataset.json, the list of cases to leave out, match no case.

    The warning gives the entries' positions and not their names, because a name may be that of an opted-out patient.
    """
    found = {name for case in folder.cases for name in (case.name, case.checked_name)}
    positions = [str(position) for position, name in enumerate(_listed(folder), start=1) if name not in found]
    if not positions:
        return []
    message = f'entries of "setAside" in dataset.json name no case, and have no effect: number {", ".join(positions)}'
    remedy = "Remove the entry of a deleted case. Spell any other as the column case of cases.csv does."
    return [Notice(NoticeCode.SET_ASIDE_UNKNOWN, len(positions), message, remedy)]


def _listed(folder: Folder) -> tuple[str, ...]:
    return read_description(folder.description).set_aside if folder.description else ()
