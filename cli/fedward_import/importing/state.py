"""What is kept outside the dataset: the key of the pseudonyms, and which series became which case."""

from __future__ import annotations

import fcntl
import hmac
import json
import os
import re
import secrets
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import asdict, dataclass
from itertools import permutations
from pathlib import Path
from typing import Any

from fedward_import.importing.report import CannotImportError
from fedward_protocol.datasets.identifiers import loose
from fedward_protocol.datasets.opt_out_files import may_be_opt_out_list
from fedward_protocol.files import replacing, write_file
from fedward_protocol.spreadsheets import csv_text

MARKER = ".fedward-import"
"""The file that links a dataset to its import state.

It holds the random name of the state's folder, and that name's pseudonym, which identifies the key.
"""
COLUMNS = ("patient_id", "patient_name", "study_date", "study_uid", "series_uids", "source")
RECORDS = "records.db"
MAPPING = "mapping.csv"
FINDINGS = "findings.csv"
DOWNLOADS = "downloads"
PSEUDONYM = re.compile("p[0-9a-f]{12}")
CASE_NAME = re.compile(PSEUDONYM.pattern + "_s[0-9a-f]{10}")
READER = "0.3:"
"""The reader's version, which starts each fingerprint.

Change it when the same files give other voxels, so that earlier cases are read again.
"""
_VERSION = 6
"""The SQLite `user_version` of a new import database."""
_TABLES = """
CREATE TABLE IF NOT EXISTS digests (name PRIMARY KEY, files);
CREATE TABLE IF NOT EXISTS departed (spelling, patient, PRIMARY KEY (spelling, patient));
CREATE TABLE IF NOT EXISTS cases (name PRIMARY KEY, record);
CREATE TABLE IF NOT EXISTS settings (name PRIMARY KEY, value);
"""


@dataclass(frozen=True, slots=True)
class ImportedCase:
    """The record that the DICOM import keeps of one case.

    Attributes:
        origin: the patient's ID and name, the study's date and UID, the series UIDs and the source of the files.
        inputs: the number of source files of each image series and each annotation.
        fingerprint: the DICOM reader's version (`READER`) and a hash of all inputs that determine the voxels. The hash
            is left out to have the case converted again.
        rules: the digest of the import's rules, which select the series and the labels.
        channels, labels: the channels and labels in the case's files; no labels if it is unlabelled.
        drawn: the labels that the case's annotations contain.
        files: the case's paths, relative to the dataset.
    """

    name: str
    origin: list[str]
    inputs: dict[str, int]
    fingerprint: str
    rules: str
    channels: list[str]
    labels: list[str]
    drawn: list[str]
    files: list[str]

    @property
    def patient(self) -> str:
        """The patient's pseudonym."""
        return self.name.partition("_")[0]


class State:
    """The records and settings of the imports into one dataset."""

    def __init__(self, folder: Path, key: bytes, database: sqlite3.Connection) -> None:
        self.folder = folder
        self._key = key
        self._database = database

    def pseudonym(self, *identifiers: str) -> str:
        """Return the keyed hash of identifiers as 64 hexadecimal digits."""
        return _pseudonym(self._key, *identifiers)

    def get(self, name: str) -> ImportedCase | None:
        row = self._database.execute("SELECT record FROM cases WHERE name = ?", [name]).fetchone()
        return ImportedCase(**json.loads(row[0])) if row else None

    def put(self, record: ImportedCase) -> None:
        self._database.execute("REPLACE INTO cases VALUES (?, ?)", [record.name, json.dumps(asdict(record))])

    def forget(self, name: str) -> None:
        self._database.execute("DELETE FROM cases WHERE name = ?", [name])
        self._database.execute("DELETE FROM digests WHERE name = ?", [name])

    def digests(self, name: str) -> dict[str, str] | None:
        """Return the digest of each file that was written for a case; None if its import stored no digests."""
        row = self._database.execute("SELECT files FROM digests WHERE name = ?", [name]).fetchone()
        return dict(json.loads(row[0])) if row else None

    def put_digests(self, name: str, digests: dict[str, str]) -> None:
        self._database.execute("REPLACE INTO digests VALUES (?, ?)", [name, json.dumps(digests)])

    def keep_pseudonym(self, record: ImportedCase) -> None:
        """Remember a patient's pseudonym under a keyed hash of their normalised ID, before the ID itself is erased.

        Their opt-out then still applies if a later export spells the ID differently.
        """
        if patient_id := record.origin[0]:
            row = [self.pseudonym("spelling", loose(patient_id)), record.patient]
            self._database.execute("REPLACE INTO departed VALUES (?, ?)", row)

    def earlier_pseudonyms(self, patient_id: str) -> list[str]:
        """Return the pseudonyms of the erased patients whose ID was spelled like this one."""
        spelling = self.pseudonym("spelling", loose(patient_id))
        return [row[0] for row in self._database.execute("SELECT patient FROM departed WHERE spelling = ?", [spelling])]

    def is_newer_than(self, path: Path) -> bool:
        """Return whether the last import ended after a file was last changed.

        This is also true if no import has ended yet.
        """
        mapping = self.folder / MAPPING
        return not mapping.exists() or path.stat().st_mtime_ns <= mapping.stat().st_mtime_ns

    def records(self) -> Iterator[ImportedCase]:
        names = self._database.execute("SELECT name FROM cases ORDER BY name").fetchall()
        return filter(None, (self.get(name) for (name,) in names))

    def setting(self, name: str) -> dict[str, Any]:
        row = self._database.execute("SELECT value FROM settings WHERE name = ?", [name]).fetchone()
        return dict(json.loads(row[0])) if row else {}

    def store(self, name: str, value: dict[str, Any]) -> None:
        self._database.execute("REPLACE INTO settings VALUES (?, ?)", [name, json.dumps(value)])

    def write_mapping(self, without: str = "") -> None:
        """Write mapping.csv, which lists the original patient, study and series of each case.

        The patient with the pseudonym `without` is left out.
        """
        records = (each for each in self.records() if any(each.origin) and each.patient != without)
        self.write_table(MAPPING, ["case", *COLUMNS], ([each.name, *each.origin] for each in records))

    def remove_from_mapping(self, patient: str) -> None:
        """Remove the rows of the patient with this pseudonym from mapping.csv.

        The file keeps its modification time, because that marks the end of the last import.
        """
        if (mapping := self.folder / MAPPING).exists():
            status = mapping.stat()
            self.write_mapping(without=patient)
            os.utime(mapping, ns=(status.st_atime_ns, status.st_mtime_ns))

    def write_table(self, name: str, header: list[str], rows: Iterator[list[str]]) -> None:
        with replacing(self.folder / name, 0o600) as file:
            file.write(csv_text([header, *rows]).encode("utf-8", "backslashreplace"))


def default_state() -> Path:
    """Return the default folder for the pseudonym key and the import records, in the user's XDG state folder.

    It is not beside the dataset, where trainers might mount it.
    """
    return Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state") / "fedward/import"


def downloads_in(root: Path) -> dict[str, Path]:
    """Return the folder of each study that was downloaded from a PACS into the state folder `root`, by study UID."""
    return {path.name: path for path in sorted(root.glob(f"{DOWNLOADS}/*")) if path.is_dir()}


def is_empty_folder(folder: Path) -> bool:
    """Return whether a folder holds at most opt-outs, hidden files and a new volume's lost+found."""

    def is_content(name: str) -> bool:
        return name != "lost+found" and name[0] != "." and not may_be_opt_out_list(name)

    return folder.is_dir() and not any(is_content(path.name) for path in folder.iterdir())


def check_places(source: Path | None, out: Path | None, state: Path) -> None:
    """Raise CannotImportError if the import's source, output and state folders lie within each other.

    This keeps the source unchanged, and patient identifiers out of the dataset. An existing `out` must also be empty
    or the result of an earlier import.
    """
    places = {"the source": source, "the dataset": out, "the state (--state)": state}
    given = [(name, path) for name, path in places.items() if path is not None]
    for (inner_name, inner), (outer_name, outer) in permutations(given, 2):
        if inner.resolve().is_relative_to(outer.resolve()):
            raise CannotImportError(f"{inner_name}, {inner}, lies in {outer_name}, {outer}; give separate folders")
    if out is None or not out.exists() or (out / MARKER).exists():
        return
    if not is_empty_folder(out):
        raise CannotImportError(f"{out} is neither empty nor the result of an import; give a new folder")


@contextmanager
def open_state(root: Path, out: Path) -> Iterator[State]:
    """Open or create the import records of the dataset in `out`, and lock them against other imports.

    `root` is the folder that holds the pseudonym key and the records of all datasets.
    """
    root.mkdir(0o700, parents=True, exist_ok=True)
    with (root / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (out / MARKER).exists():
            _create(root, out)
    if (folder := find_records(root, out)) is None:
        raise CannotImportError(
            f"{out} was imported with another state than {root}, and its patients would get second pseudonyms; "
            "give that folder as --state, or import everything into a new folder"
        )
    with open_records(folder, out) as state:
        yield state


def find_records(root: Path, out: Path) -> Path | None:
    """Return the sub-folder of `root` with the import records of the dataset in `out`.

    The result is None if the dataset was imported with another state folder or key.
    """
    name, _, proof = (out / MARKER).read_text(errors="replace").strip().partition(" ")
    return root / name if proof == _pseudonym(_read_key(root), name) and (root / name / RECORDS).exists() else None


@contextmanager
def open_records(folder: Path, out: Path | None = None) -> Iterator[State]:
    """Open the import records of one dataset, which lie in `folder`, and lock them against other imports."""
    with (folder / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise CannotImportError(f"another import is writing to {out or folder}; wait until it has ended") from None
        with closing(sqlite3.connect(folder / RECORDS, isolation_level=None)) as database:
            database.execute("PRAGMA secure_delete = ON")  # or a deleted case's name could stay in a free page
            database.executescript(_TABLES)
            yield State(folder, _read_key(folder.parent), database)


def _create(root: Path, out: Path) -> None:
    if not (root / "key").exists():
        with replacing(root / "key", 0o600) as file:
            file.write(secrets.token_hex(32).encode())
    key = _read_key(root)
    if not key:
        raise CannotImportError(f"{root / 'key'} is damaged; restore its 64 hexadecimal digits, or use a new --state")
    name = secrets.token_hex(6)
    (root / name).mkdir(0o700)
    (root / name / RECORDS).touch(0o600)
    with closing(sqlite3.connect(root / name / RECORDS)) as database:
        database.execute(f"PRAGMA user_version = {_VERSION}")
    write_file(out / MARKER, f"{name} {_pseudonym(key, name)}\n")


def _read_key(root: Path) -> bytes:
    digits = (root / "key").read_bytes().strip() if (root / "key").exists() else b""
    return bytes.fromhex(digits.decode()) if re.fullmatch(b"[0-9a-fA-F]{64}", digits) else b""


def _pseudonym(key: bytes, *identifiers: str) -> str:
    return hmac.new(key, json.dumps(identifiers).encode(), "sha256").hexdigest()
