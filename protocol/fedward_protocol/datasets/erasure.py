"""The types that trainer, gateway and command line share for erasing a patient's data."""

from __future__ import annotations

import csv
import io
import shutil
from collections.abc import Callable, Collection
from dataclasses import dataclass
from enum import StrEnum
from functools import partial
from pathlib import Path

from pydantic import JsonValue

from fedward_protocol.datasets.cohort import Cohort, pseudonym
from fedward_protocol.kept_models import LABELS, LABELS_PAGE
from fedward_protocol.splits import Split
from fedward_protocol.spreadsheets import copied_csv

LABEL_FILES = (LABELS_PAGE, LABELS)
"""The result files of the check for doubtful labels. They hold names and pictures, so erasure deletes them whole."""
LABEL_FOLDER = "label-check"


class Cause(StrEnum):
    """Why a patient's data were erased. The value is written to the audit log."""

    OPT_OUT = "opt-out"
    REQUEST = "request"
    DECLINE = "decline"
    LAST_DAY = "last day"
    RETENTION = "retention"
    POLICY = "change of policy"
    RESTORE = "a restore had undone an erasure"


def erased_record(dataset: str, cause: Cause) -> dict[str, JsonValue]:
    """Return the facts of the audit event "erased" for a dataset's record of checked cases, which no job owns."""
    return {"dataset": dataset, "cause": cause, "checked_cases": True}


class Content(StrEnum):
    """The kind of data that a file or folder holds about a patient."""

    SCORES = "name, labels and scores"
    UNNAMED_SCORES = "perhaps scores without a name"
    FINGERPRINTS = "fingerprints of scans and labels"
    PICTURES = "perhaps name and pictures"
    CHECKPOINT = "perhaps name and scores"
    FEATURES = "features of scans"
    THUMBNAILS = "perhaps thumbnails and measurements of scans"
    LOG_LINES = "name in log lines"
    IDENTITY = "real name and ID"
    SOURCE_PATHS = "perhaps paths of their DICOM files"
    DOWNLOADS = "DICOM files from the PACS"


@dataclass(frozen=True, slots=True)
class Copy:
    """A file or folder that holds data about a patient, and the function that erases those data from it."""

    path: Path
    content: Content
    erase: Callable[[], object]

    @classmethod
    def whole(cls, path: Path, content: Content) -> Copy:
        """Describe a file or folder from which a patient is erased by deleting all of it."""
        delete = partial(shutil.rmtree, path) if path.is_dir() else partial(path.unlink, missing_ok=True)
        return cls(path, content, delete)


class Selection:
    """The patients whose data are to be erased from the files of one job.

    Args:
        key: the key of the pseudonyms.
        cohort: the job's cohort; it has no members if the job's program divides the cases itself.
        pseudonyms: the pseudonyms of the patients, or of one case of each.
        suspects_strangers: whether scores under a name that the cohort lacks may belong to a selected validation or
            test patient. A training program can report scores under names of its own.

    Attributes:
        patients: the pseudonyms of the selected patients who are in the cohort.
        splits: the splits in which the job has used these patients.
    """

    def __init__(
        self, key: bytes, cohort: Cohort, pseudonyms: Collection[str], *, suspects_strangers: bool = True
    ) -> None:
        self.patients = cohort.patients_with(pseudonyms)
        own = [member for member in cohort.members if member.patient in self.patients]
        self.splits = {member.split for member in own}
        self._key = key
        self._cases = {member.case for member in own}
        self._pseudonyms = {*pseudonyms, *self.patients, *self._cases}
        self._all_cases = {member.case for member in cohort.members}
        self._all_patients = {member.patient for member in cohort.members}
        self._has_strangers = suspects_strangers and not self.splits.isdisjoint((Split.VALIDATION, Split.TEST))

    def has_name(self, name: str) -> bool:
        """Return whether a selected patient, or one of their cases, has this name."""
        return pseudonym(self._key, name) in self._pseudonyms

    def has_row(self, case: str, patient: str) -> bool:
        """Return whether a row of per-case scores with these names may belong to a patient who is being erased."""
        of_case, of_patient = pseudonym(self._key, case), pseudonym(self._key, patient)
        # Cases and patients are compared apart, because case 17 need not be one of patient 17.
        if of_case in self._all_cases or of_patient in self._all_patients:
            return of_case in self._cases or of_patient in self.patients
        return self._has_strangers or not self._pseudonyms.isdisjoint((of_case, of_patient))

    def remove_from_table(self, table: bytes) -> bytes | None:
        """Return a CSV table of cases without the selected patients' rows; None if nothing changes.

        A malformed table is emptied.
        """
        text = table.decode("utf-8-sig", errors="replace")
        try:
            header, *rows = filter(None, csv.reader(io.StringIO(text, newline="")))
            columns = (header.index("case"), header.index("patient"))
            kept = [row for row in rows if not self.has_row(*(row[each].removeprefix("'") for each in columns))]
        except (csv.Error, ValueError, IndexError):
            return b"" if table and self.patients else None
        return copied_csv([header, *kept]).encode("utf-8-sig") if len(kept) < len(rows) else None
