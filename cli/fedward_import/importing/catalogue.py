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
from functools import lru_cache
from itertools import islice
from pathlib import PurePath
from typing import Any

from fedward_import.dicom.errors import DicomError
from fedward_import.dicom.files import Source, open_source
from fedward_import.dicom.headers import Header, SeriesInfo, read_header
from fedward_import.dicom.references import References
from fedward_import.dicom.scattered import join_scattered
from fedward_import.dicom.series import Series, group_series
from fedward_import.dicom.structures import read_structures
from fedward_import.importing.report import ImportReport, Progress
from fedward_import.importing.studies import are_one_volume, complement_each_other, kind_key, sitting_key, study_key
from fedward_import.importing.workers import CRASHED, Workers
from fedward_protocol.datasets.identifiers import loose

_BATCH = 100
_TABLES = """
CREATE TABLE batches (sources);
CREATE TABLE images (study, patient, series, frame, sitting, kind, folder, files, headers);
CREATE TABLE found (digest PRIMARY KEY, drawing);
CREATE TABLE drawings (study, digest);
CREATE INDEX by_study ON images (study);
CREATE INDEX by_series ON images (series);
CREATE INDEX by_folder ON images (folder);
CREATE INDEX by_frame ON images (frame);
CREATE INDEX by_sitting ON images (sitting);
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
    is_prediction: bool = False

    @property
    def place(self) -> str:
        return str(self.header.source)


@dataclass(frozen=True, slots=True)
class Study:
    """The series of an examination, and its SEG and RTSTRUCT files.

    `is_near_damage` says whether a file too damaged to identify lies near them, and so may belong to the study.
    """

    series: list[Series]
    drawings: list[Drawing]
    is_near_damage: bool
    key: str = ""


@dataclass(slots=True)
class _Batch:
    """The DICOM images, the SEG and RTSTRUCT files (`drawings`) and the damaged files in one batch of files."""

    images: list[tuple[str | bytes | int, ...]] = field(default_factory=list)
    drawings: list[Drawing] = field(default_factory=list)
    damaged: list[tuple[str, str]] = field(default_factory=list)
    others: int = 0


class Catalogue:
    """An index of the DICOM files to import, grouped by study. The studies can be iterated several times."""

    def __init__(self) -> None:
        self._database = sqlite3.connect("")  # its file has no name, and ends with the process
        self._database.executescript(_TABLES)
        self._damaged_folders: set[PurePath] = set()
        self._left_out: set[str] = set()
        self._joined: dict[str, str] = {}

    def close(self) -> None:
        self._database.close()

    def read(self, sources: Iterable[Source], workers: Workers, report: ImportReport, progress: Progress) -> None:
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
        self._join_parts_of_series()
        self._join_single_slices()
        self._join_sittings()
        for drawing in self.drawings():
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
            yield Study(group_series(headers), drawings, study in near_damage, study)

    def leave_out(self, study: Study) -> None:
        """Skip a study from now on."""
        self._left_out.add(study.key)

    def drawings(self) -> Iterator[Drawing]:
        """Yield all SEG and RTSTRUCT files, without reading the headers of their studies."""
        return map(_unpack, self._column("SELECT drawing FROM found"))

    def _join_parts_of_series(self) -> None:
        """Merge studies that each hold some slices of the same series, if those slices form one volume.

        An anonymiser can cause this by giving the files of one series different study UIDs.
        """
        spread = "SELECT patient, series FROM images GROUP BY patient, series HAVING COUNT(DISTINCT study) > 1"
        for patient, series in self._database.execute(spread).fetchall():
            parts = self._headers_by_study("patient = ? AND series = ?", patient, series)
            if are_one_volume(parts.values()):
                self._join(parts)

    def _join_single_slices(self) -> None:
        """Merge studies that have only one file each, if their slices lie in one folder and form one volume."""
        self._database.execute("CREATE TABLE single AS SELECT study FROM images GROUP BY study HAVING SUM(files) = 1")
        self._database.execute("CREATE INDEX single_by_study ON single (study)")
        is_single = "EXISTS (SELECT 1 FROM single WHERE single.study = images.study)"
        folders = f"SELECT folder FROM images WHERE {is_single} GROUP BY folder HAVING COUNT(*) > 1"  # noqa: S608
        for folder in list(self._column(folders)):
            for headers in join_scattered(self._headers_by_study(f"folder = ? AND {is_single}", folder)).values():
                self._join(study_key(header.info) for header in headers)

    def _join_sittings(self) -> None:
        """Merge studies that share patient, date and frame of reference, such as the PET and CT of one visit.

        Studies that repeat a kind of series stay apart.
        """
        shared = "SELECT sitting FROM images WHERE sitting != '' GROUP BY sitting HAVING COUNT(DISTINCT study) > 1"
        for sitting in list(self._column(shared)):
            kinds = defaultdict(set)
            for study, kind in self._database.execute("SELECT study, kind FROM images WHERE sitting = ?", [sitting]):
                kinds[study].add(kind)
            if complement_each_other(kinds.values()):
                self._join(kinds)

    def _headers_by_study(self, condition: str, *values: str | bytes) -> dict[str, list[Header]]:
        headers: dict[str, list[Header]] = defaultdict(list)
        query = f"SELECT study, headers FROM images WHERE {condition}"  # noqa: S608 - the values are parameters
        for study, packed in self._database.execute(query, values):
            headers[study] += _unpack(packed)
        return headers

    def _join(self, studies: Iterable[str]) -> None:
        first, *others = sorted(set(map(self._after_joining, studies)))
        self._database.executemany("UPDATE images SET study = ? WHERE study = ?", [(first, each) for each in others])
        self._joined.update(dict.fromkeys(others, first))

    def _after_joining(self, study: str) -> str:
        while study in self._joined:
            study = self._joined[study]
        return study

    def _studies_near(self, folder: PurePath) -> list[str]:
        """Return the studies below a folder, or below its closest parent that has any."""
        query = "SELECT DISTINCT study FROM images WHERE folder BETWEEN ? AND ?"
        for parent in (folder, *folder.parents):
            prefix = os.fsencode(parent) + b"/"
            if studies := list(self._column(query, prefix, prefix + b"\xff")):
                return studies
        return []

    def _studies(self) -> Iterator[str]:
        studies = self._column("SELECT study FROM images UNION SELECT study FROM drawings ORDER BY study")
        return (study for study in studies if study not in self._left_out)

    def _add(self, batch: _Batch, report: ImportReport) -> None:
        self._database.executemany("INSERT INTO images VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)", batch.images)
        for drawing in batch.drawings:
            self._database.execute("INSERT OR IGNORE INTO found VALUES (?, ?)", [drawing.digest, _pack(drawing)])
        for place, reason in batch.damaged:
            report.problems.add(place, reason)
            self._damaged_folders.add(PurePath(place).parent)
        report.other_files += batch.others

    def _study_of(self, drawing: Drawing) -> str:
        """Return the study of the images that a SEG or RTSTRUCT refers to.

        The file's own study UID is not enough, because planning systems often give it a study of its own.
        """
        info = drawing.header.info
        studies: set[str] = set()
        if drawing.references:
            for series in drawing.references.series_uids - {""}:
                studies.update(self._column("SELECT study FROM images WHERE series = ?", series))
        if drawing.references and not studies:
            for frame in drawing.references.frames_of_reference - {""}:
                query = "SELECT study FROM images WHERE frame = ? AND patient = ?"
                studies.update(self._column(query, frame, loose(info.patient_id)))
        return studies.pop() if len(studies) == 1 else self._after_joining(study_key(info))

    def _column(self, query: str, *values: str | bytes) -> Iterator[Any]:
        return (row[0] for row in self._database.execute(query, values))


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
            groups[_keys(info), folder].append(header)
    batch.images = [(*keys, folder, len(headers), _pack(headers)) for (keys, folder), headers in groups.items()]
    return batch


@lru_cache(maxsize=64)
def _keys(info: SeriesInfo) -> tuple[str, ...]:
    """Return the values by which a series is grouped in the database.

    They are for the columns study, patient, series, frame (of reference), sitting (patient, date and frame together)
    and kind (modality and description).
    """
    sitting = sitting_key(info) if info.kind == "image" else ""
    return study_key(info), loose(info.patient_id), info.series_uid, info.frame_of_reference, sitting, kind_key(info)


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
    return Drawing(
        header,
        digest.hexdigest(),
        structures.names,
        structures.references,
        structures.is_automatic,
        is_prediction=structures.is_prediction,
    )


def _pack(value: object) -> bytes:
    return zlib.compress(pickle.dumps(value), 1)


def _unpack(packed: bytes) -> Any:
    return pickle.loads(zlib.decompress(packed))  # noqa: S301 - written by this import, to a file without a name
