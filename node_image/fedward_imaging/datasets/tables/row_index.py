"""Find the scans that a cell of a table of labels means."""

from __future__ import annotations

import os
import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from collections.abc import Set as AbstractSet
from functools import cached_property
from pathlib import Path

from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.names import stem_of
from fedward_imaging.datasets.parsing.words import Words, folders_of, relative_path, words_of
from fedward_imaging.datasets.tables.scan_facts import ScanFacts
from fedward_protocol.datasets.identifiers import caseless
from fedward_protocol.datasets.name_index import Named, NameIndex

_LONG_NUMBER = re.compile(r"[^\W\d_]+[-_]?(\d{5,})")
"""Matches a name such as s50414, with at least five digits. A shorter number could be a row number."""
_UPLOADED = re.compile(r"(?:.*/)?[0-9a-f]{8}-([^/]+\.\w+)")
"""Matches a file that was uploaded to Label Studio, which puts a hash before its name."""
_NO_SCANS: frozenset[int] = frozenset()
"""Shared by all cells that name nothing, because each empty set takes over 200 bytes."""


class RowIndex:
    """Looks up the scans that a table's cell names, and returns their positions in `scans`."""

    def __init__(self, root: Path, scans: Sequence[Case]) -> None:
        self.root = root
        self.scans = scans
        self._found: dict[tuple[str, bool, bool], frozenset[int]] = {}

    def find(self, cell: str, *, is_patient: bool = False, is_loose: bool = False) -> frozenset[int]:
        """Return the indices of the scans that a table's cell refers to.

        Args:
            cell: the name of a case, file, folder or patient.
            is_patient: whether the cell names a patient.
            is_loose: whether the cell may also be the start of file names, or the number in a name such as s50414.
        """
        key = (cell, is_patient, is_loose)
        if key in self._found:
            return self._found[key]
        found: AbstractSet[int]
        if is_loose:
            found = self.find(cell, is_patient=is_patient) or self._parts.get(words_of(cell), _NO_SCANS)
        else:
            found = self._names.find(cell, is_patient=is_patient)
            if not found and (uploaded := _UPLOADED.fullmatch(cell)):
                found = self._names.find(uploaded[1])
        self._found[key] = frozenset(found) if found else _NO_SCANS
        return self._found[key]

    def is_study(self, cell: str) -> bool:
        """Return whether a cell that matches several scans names one group, such as a study's folder.

        The alternative is an ambiguous file name that occurs in several folders.
        """
        found = self._names.find(cell)
        if not found:
            return True
        folders = [self.scans[position].files[0].parent for position in found]
        common = folders_of(self.root, Path(os.path.commonpath(folders), "file"))
        name = re.split(r"[/\\]", cell.rstrip("/\\"))[-1]
        return found == self._names.find_folder(cell) and caseless(name) in map(caseless, common)

    def find_at_level(self, cell: str, level: int) -> frozenset[int]:
        """Return the scans at any depth below a folder of this name, which lies `level` folders below the root."""
        return frozenset(self._levels[level].get(_folder_key(cell), ()))

    def level_of(self, cells: Iterable[str]) -> int | None:
        """Return the level of folders that has the most of these names, or None if no folder has any."""
        names = set(map(_folder_key, cells))
        counts = {level: len(names & folders.keys()) for level, folders in self._levels.items()}
        return max(counts, key=counts.__getitem__) if any(counts.values()) else None

    @cached_property
    def has_patients(self) -> bool:
        return any(scan.patient for scan in self.scans)

    @cached_property
    def number_lengths(self) -> frozenset[int]:
        """The numbers of digits, without leading zeros, of the numbers in the scans' paths."""
        paths = (str(relative_path(self.root, scan.files[0])) for scan in self.scans)
        return frozenset(len(number) for path in paths for number in re.findall(r"[1-9]\d*", path))

    def names_file(self, cell: str, position: int) -> bool:
        """Return whether a cell names the scan at `position` itself, and not its patient, study or folder."""
        scan = self.scans[position]
        name = caseless(stem_of(re.split(r"[/\\]", cell)[-1]))
        return name in map(caseless, (scan.name, *(stem_of(path.name) for path in scan.image_files)))

    def facts_of(self, position: int) -> ScanFacts:
        """Return what the path of a scan shows. Of several channels, only what they have in common counts."""
        scan = self.scans[position]
        paths = [(*folders_of(self.root, path), stem_of(path.name)) for path in scan.image_files]
        if len(paths) == 1:
            return ScanFacts(paths[0])
        shared = [names[0] for names in zip(*paths, strict=False) if len(set(names)) == 1]
        return ScanFacts(tuple(shared) if scan.name in shared else (*shared, scan.name))

    @cached_property
    def _names(self) -> NameIndex:
        def named(scan: Case) -> Named:
            files = [relative_path(self.root, path) for path in scan.files]
            return Named([scan.name], [scan.patient or ""], files)

        return NameIndex(map(named, self.scans), stem_of)

    @cached_property
    def _levels(self) -> dict[int, dict[str, set[int]]]:
        levels: dict[int, dict[str, set[int]]] = defaultdict(lambda: defaultdict(set))
        for position, scan in enumerate(self.scans):
            for path in scan.image_files:
                for level, name in enumerate(folders_of(self.root, path)):
                    levels[level][_folder_key(name)].add(position)
        return levels

    @cached_property
    def _parts(self) -> dict[Words, set[int]]:
        parts = defaultdict(set)
        for position, scan in enumerate(self.scans):
            for path in scan.image_files:
                stem = stem_of(path.name)
                words = words_of(stem)
                for end in range(1, len(words) + 1):
                    parts[words[:end]].add(position)
                for match in filter(None, map(_LONG_NUMBER.fullmatch, (*folders_of(self.root, path), stem))):
                    parts[(match[1],)].add(position)
        return parts


def _folder_key(name: str) -> str:
    return str(int(name)) if name.isdecimal() else caseless(name)  # a spreadsheet removes leading zeros
