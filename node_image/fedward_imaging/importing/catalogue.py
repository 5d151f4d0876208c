"""Sort an export's files into studies. The headers lie in a temporary database, so memory holds one study."""

from __future__ import annotations

import hashlib
import os
import pickle
import sqlite3
import zlib
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import islice
from pathlib import PurePath
from typing import Any

from fedward_imaging.dicom.errors import DicomError
from fedward_imaging.dicom.files import Source, open_source
from fedward_imaging.dicom.headers import Header, SeriesInfo, read_header
from fedward_imaging.dicom.series import Series, group_series
from fedward_imaging.dicom.structures import References, read_structures
from fedward_imaging.importing.report import Progress, Report
from fedward_imaging.importing.workers import CRASHED, Workers

_BATCH = 100
_TABLES = """
CREATE TABLE batches (sources);
CREATE TABLE images (study, patient, series, frame, folder, headers);
CREATE TABLE found (digest PRIMARY KEY, drawing);
CREATE TABLE drawings (study, digest);
CREATE INDEX by_study ON images (study);
CREATE INDEX by_series ON images (series);
CREATE INDEX by_folder ON images (folder);
CREATE INDEX by_frame ON images (frame);
CREATE INDEX drawings_by_study ON drawings (study);
"""


@dataclass(frozen=True, slots=True)
class Drawing:
    """A DICOM-SEG or RTSTRUCT file. One that cannot be read has a `damage` and no references."""

    header: Header
    digest: str
    names: tuple[str, ...] = ()
    references: References | None = None
    is_automatic: bool = False
    damage: str = ""

    @property
    def place(self) -> str:
        return str(self.header.source)


@dataclass(frozen=True, slots=True)
class Study:
    """The series of an examination, what was drawn on them, and whether an unrecognisable file lies near them."""

    series: list[Series]
    drawings: list[Drawing]
    is_near_damage: bool


@dataclass(slots=True)
class _Batch:
    """What some files turned out to be."""

    images: list[tuple[str, str, str, str, bytes, bytes]] = field(default_factory=list)
    drawings: list[Drawing] = field(default_factory=list)
    damaged: list[tuple[str, str]] = field(default_factory=list)
    others: int = 0


class Catalogue:
    """An export's studies, which can be gone through several times."""

    def __init__(self) -> None:
        self._database = sqlite3.connect("")  # its file has no name, and ends with the process
        self._database.executescript(_TABLES)
        self._damaged_folders: set[PurePath] = set()

    def close(self) -> None:
        self._database.close()

    def read(self, sources: Iterable[Source], workers: Workers, report: Report, progress: Progress) -> None:
        """Read the header of every file."""
        remaining = iter(sources)
        count = 0
        while files := list(islice(remaining, _BATCH)):
            self._database.execute("INSERT INTO batches VALUES (?)", [_pack(files)])
            report.files += len(files)
            count += 1
        for places in report.problems.places.values():  # files, folders and archives that could not be opened
            self._damaged_folders.update(PurePath(place).parent for place in places)
        suspects = []
        for files, batch in workers.map(_read_batch, map(_unpack, self._column("SELECT sources FROM batches"))):
            if batch is None:
                suspects += [[file] for file in files]
            else:
                self._add(batch, report)
            progress("reading headers", count)
        for files, batch in workers.map(_read_batch, suspects):
            self._add(batch or _Batch(damaged=[(str(files[0]), CRASHED)]), report)
        for drawing in map(_unpack, self._column("SELECT drawing FROM found")):
            study = self._study_of(drawing)
            self._database.execute("INSERT INTO drawings VALUES (?, ?)", [study, drawing.digest])
            if drawing.damage and not any(self._column("SELECT 1 FROM images WHERE study = ?", study)):
                self._damaged_folders.add(PurePath(drawing.place).parent)

    def __len__(self) -> int:
        return sum(1 for _ in self._studies())

    def __iter__(self) -> Iterator[Study]:
        near_damage = {study for folder in self._damaged_folders for study in self._studies_near(folder)}
        for study in self._studies():
            parts = self._column("SELECT headers FROM images WHERE study = ?", study)
            headers = [header for part in parts for header in _unpack(part)]
            query = "SELECT drawing FROM found NATURAL JOIN drawings WHERE study = ? ORDER BY digest"
            drawings = list(map(_unpack, self._column(query, study)))
            yield Study(group_series(headers), drawings, study in near_damage)

    def _studies_near(self, folder: PurePath) -> list[str]:
        """Return the studies below a folder, or below its closest parent that has any."""
        query = "SELECT DISTINCT study FROM images WHERE folder BETWEEN ? AND ?"
        for parent in (folder, *folder.parents):
            prefix = os.fsencode(parent) + b"/"
            if studies := list(self._column(query, prefix, prefix + b"\xff")):
                return studies
        return []

    def _studies(self) -> Iterator[str]:
        return self._column("SELECT study FROM images UNION SELECT study FROM drawings ORDER BY study")

    def _add(self, batch: _Batch, report: Report) -> None:
        self._database.executemany("INSERT INTO images VALUES (?, ?, ?, ?, ?, ?)", batch.images)
        for drawing in batch.drawings:
            self._database.execute("INSERT OR IGNORE INTO found VALUES (?, ?)", [drawing.digest, _pack(drawing)])
        for place, reason in batch.damaged:
            report.problems.add(place, reason)
            self._damaged_folders.add(PurePath(place).parent)
        report.other_files += batch.others

    def _study_of(self, drawing: Drawing) -> str:
        """Return the study of a drawing's images. Planning systems often give it a study of its own."""
        info = drawing.header.info
        studies: set[str] = set()
        if drawing.references:
            for series in drawing.references.series_uids - {""}:
                studies.update(self._column("SELECT study FROM images WHERE series = ?", series))
        if drawing.references and not studies:
            for frame in drawing.references.frames_of_reference - {""}:
                query = "SELECT study FROM images WHERE frame = ? AND patient = ?"
                studies.update(self._column(query, frame, info.patient_id))
        return studies.pop() if len(studies) == 1 else _study_key(info)

    def _column(self, query: str, *values: str | bytes) -> Iterator[Any]:
        return (row[0] for row in self._database.execute(query, values))


def _study_key(info: SeriesInfo) -> str:
    return ascii((info.patient_id, info.study_uid or info.series_uid))


def _read_batch(sources: list[Source]) -> _Batch:
    batch = _Batch()
    groups = defaultdict(list)
    for source in sources:
        try:
            header = read_header(source)
        except DicomError as error:
            batch.damaged.append((str(source), str(error)))
            continue
        if header is None:
            batch.others += 1
        elif header.info.kind in ("seg", "rtstruct"):
            batch.drawings.append(_read_drawing(header))
        else:
            info = header.info
            folder = os.fsencode(str(source).rpartition("/")[0] + "/")
            groups[_study_key(info), info.patient_id, info.series_uid, info.frame_of_reference, folder].append(header)
    batch.images = [(*keys, _pack(headers)) for keys, headers in groups.items()]
    return batch


def _read_drawing(header: Header) -> Drawing:
    try:
        structures = read_structures(header)
    except DicomError as error:
        return Drawing(header, header.sop_uid, damage=str(error))
    # Some programs keep the UID when contours are corrected.
    digest = hashlib.sha256()
    with open_source(header.source) as file:
        while chunk := file.read(1 << 20):
            digest.update(chunk)
    return Drawing(header, digest.hexdigest(), structures.names, structures.references, structures.is_automatic)


def _pack(value: object) -> bytes:
    return zlib.compress(pickle.dumps(value), 1)


def _unpack(packed: bytes) -> Any:
    return pickle.loads(zlib.decompress(packed))  # noqa: S301 - written by this import, to a file without a name
