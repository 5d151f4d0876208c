"""Tell the scans and masks that an import has written from those that a person has changed or added."""

from __future__ import annotations

import gzip
import hashlib
import zlib
from collections import defaultdict
from pathlib import Path

from fedward_imaging.io.formats import ending_of
from fedward_import.importing.state import CASE_NAME, ImportedCase, State

_FOLDERS = ("imagesTr", "imagesTs", "labelsTr", "labelsTs")


class Edits:
    """Finds the scans and masks in an imported dataset that a person has changed or added.

    It lists each case's files once, when the import begins. All paths are relative to the dataset.
    """

    def __init__(self, folder: Path, state: State) -> None:
        self._folder = folder
        self._state = state
        self._found: dict[str, list[str]] = defaultdict(list)
        for path in sorted(path for name in _FOLDERS for path in (folder / name).rglob("[!.]*")):
            file = path.relative_to(folder).as_posix()
            if ending_of(path.name) and path.is_file() and (case := CASE_NAME.search(file)):
                self._found[case[0]].append(file)
        for record in state.records():
            if state.digests(record.name) is None:
                untouched = self._untouched_by_date(record)
                state.put_digests(record.name, {file: file_digest(folder / file) for file in untouched})

    def files_of(self, case: str) -> list[str]:
        """Return the scans and masks that are named after a case, whoever wrote them."""
        return self._found.get(case, [])

    def changed(self, case: str) -> list[str]:
        """Return the files of a case that are not as an import wrote them."""
        written = self._state.digests(case) or {}
        return [file for file in self.files_of(case) if written.get(file) != file_digest(self._folder / file)]

    def can_stay(self, case: str, file: str, staged: Path) -> bool:
        """Return whether a file that a person has edited can be kept when its case is imported again.

        It can if the newly converted file, `staged`, equals either the edited file or the originally imported one.
        """
        if not staged.exists():
            return False
        written = self._state.digests(case) or {}
        return written.get(file) == file_digest(staged) or have_same_content(self._folder / file, staged)

    def _untouched_by_date(self, record: ImportedCase) -> list[str]:
        """Return the files of a case whose modification times show no edit since the import.

        This is for cases whose import stored no digests of their files. Such an import wrote a case's masks, then its
        scans, and mapping.csv last. A file counts as unedited if it is no newer than the case's last scan, and older
        than the end of the import.
        """
        paths = {file: self._folder / file for file in record.files}
        dates = {file: path.stat().st_mtime_ns for file, path in paths.items() if path.exists()}
        last_scan = max((date for file, date in dates.items() if file.startswith("images")), default=0)
        return [file for file, date in dates.items() if date <= last_scan and self._state.is_newer_than(paths[file])]


def file_digest(path: Path) -> str:
    """Return the SHA-256 of a file."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def have_same_content(one: Path, other: Path) -> bool:
    """Return whether two compressed files unpack to the same bytes. A damaged file equals none."""
    try:
        with gzip.open(one) as first, gzip.open(other) as second:
            return hashlib.file_digest(first, "sha256").digest() == hashlib.file_digest(second, "sha256").digest()
    except (OSError, EOFError, zlib.error):
        return False
