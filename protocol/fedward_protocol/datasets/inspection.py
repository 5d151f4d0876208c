"""The report of a dataset's inspection: counts, codes and statistics, never a case or a file."""

from __future__ import annotations

import base64
import json
import re
import zlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Annotated, Any

from pydantic import BaseModel, ConfigDict, Field, TypeAdapter

from fedward_protocol.datasets.split_sizes import DeclaredSplit
from fedward_protocol.datasets.statistics import DatasetSize, LabelStatistics, Statistics
from fedward_protocol.findings import SENTENCES
from fedward_protocol.reasons import Reason

LONGEST_REPORT = 4096
"""The size limit of a container's termination message in Kubernetes, in bytes."""
REPORT_PARTS = 3
"""The most termination messages over which a report is spread. Kubernetes keeps 12 KiB for all containers of a pod."""

# Not arguments, because earlier images refuse those that they lack. Without them the report is what earlier operators
# read: an `Inspection` alone.
MIN_CASES_VARIABLE = "FEDWARD_INSPECTION_MIN_CASES"
"""The environment variable that requests warnings from an inspection. Its value is the policy's minCases."""
PARTS_VARIABLE = "FEDWARD_INSPECTION_PARTS"
"""The environment variable that makes an inspection also report statistics.

It names the folder for the pieces of the report that do not fit into the first termination message.
"""
RECORD_VARIABLE = "FEDWARD_RECORD_FOLDER"
"""The environment variable with the folder for the records of checked cases, or with `NO_RECORD` to keep none."""
NO_RECORD = "off"

LONGEST_OPT_OUT_MESSAGE = 1000

_LONGEST_REFUSAL = 500
_LATER_FIELDS = (
    "targets",
    "incomplete_channels",
    "layers",
    "image_sizes",
    "whole_scan_channels",
    "fully_named_targets",
    "has_unnamed_labels",
)
_FIRST_COLUMNS = ("name", "value", "drawn", "cases")
_MAX_UNPACKED_BYTES = 1 << 19

Count = Annotated[int, Field(ge=0, le=10_000_000)]


class Problem(StrEnum):
    """Why a case cannot be trained on; training gives the same reasons."""

    LABEL_MISSING = Reason.LABEL_MISSING.value
    LABEL_CONVENTION = Reason.LABEL_CONVENTION.value
    MODALITY_MISSING = Reason.MODALITY_MISSING.value
    AFFINE_MISMATCH = Reason.AFFINE_MISMATCH.value
    CASE_UNREADABLE = Reason.CASE_UNREADABLE.value
    FOLDER_UNREADABLE = "FolderUnreadable"
    """A folder cannot be read, so its number of cases is unknown."""


class Obstacle(StrEnum):
    """Why a dataset could not be inspected at all."""

    DATASET_EMPTY = Reason.DATASET_EMPTY.value
    DATASET_FORMAT_UNKNOWN = Reason.DATASET_FORMAT_UNKNOWN.value
    DATASET_UNREADABLE = Reason.DATASET_UNREADABLE.value
    MALFORMED = Reason.MALFORMED.value
    """split.json is malformed."""


class Inspection(BaseModel):
    """The numbers of cases that the inspection of a dataset has found.

    Attributes:
        cases: found in the folder; with `format: files`, the number of files.
        labelled: those with a label map that can be read, or with a class.
        complete: those that can be trained on.
        problems: number of cases by the first problem of each.
        obstacle: why nothing was counted.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    cases: Count = 0
    labelled: Count = 0
    complete: Count = 0
    problems: Annotated[dict[Problem, Count], Field(max_length=len(Problem))] = {}
    obstacle: Obstacle | None = None

    def write(self) -> str:
        """Return the counts as JSON, which is short enough for one Kubernetes termination message."""
        return self.model_dump_json(exclude_none=True)

    @classmethod
    def read(cls, text: str) -> Inspection | None:
        """Parse the JSON that `write` returns; None if the text is anything else."""
        try:
            return cls.model_validate_json(text)
        except ValueError:
            return None

    def summary(self) -> str:
        """Return a summary in one line."""
        if self.obstacle is not None:
            return f"cannot be inspected: {self.obstacle}"
        counts = f"{self.cases} cases, {self.labelled} labelled, {self.complete} complete"
        found = ", ".join(f"{problem} {count}" for problem, count in sorted(self.problems.items()))
        return f"{counts}; {found}" if found else counts


class OptOutCheck(BaseModel):
    """Counts of how the lines of the opt-out lists match a dataset's patients. They stay at the hospital."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    lines: Count | None = Field(None, description="Lines with a name; left out if a list cannot be read")
    patients: Count | None = Field(None, description="Patients who are left out, if the cases could be compared")
    unknown: Count = Field(0, description="Lines that fit nobody")
    unclear: Count = Field(0, description="Lines that fit several patients, or fit only nearly")
    message: str = Field("", max_length=LONGEST_OPT_OUT_MESSAGE, description="Which lines, or why a list is not read")


@dataclass(frozen=True, slots=True)
class Report:
    """The counts, warnings and statistics from the inspection of a dataset.

    Each is serialised on a line of its own, so that a truncated report still has the counts.

    Attributes:
        patients: the number of patients with usable cases.
        small_groups: the codes of the warnings and problems that affect fewer patients than the policy's `minCases`, or
            that leave fewer than that unaffected.
        opt_outs: how many lines of the opt-out lists match the dataset's patients.
        declares_patients: whether the dataset declares each case's patient.
        declared_split: the patients by the dataset's own split.
        size: the number and size of the scans, if no statistics were requested.
        content_digest: a hash of all cases with their scans and labels.
        refusal: the cause and the remedy of the inspection's obstacle, without names. It stays at the hospital.
    """

    inspection: Inspection
    warnings: Mapping[str, int] = field(default_factory=dict)
    statistics: Statistics | None = None
    patients: int | None = None
    small_groups: tuple[str, ...] = ()
    opt_outs: OptOutCheck | None = None
    declares_patients: bool | None = None
    declared_split: DeclaredSplit | None = None
    size: DatasetSize | None = None
    content_digest: str | None = None
    refusal: str = ""

    def parts(self) -> list[str]:
        """Serialise the report, and cut the text into pieces that each fit a Kubernetes termination message.

        The statistics are left out if the text would need more than `REPORT_PARTS` pieces.
        """
        text = f"{self.inspection.write()}\n{json.dumps(dict(self.warnings))}\n"
        packed = pack_statistics(self.statistics) if self.statistics else ""
        if self.inspection.obstacle:
            # There are no statistics then.
            packed = " ".join(self.refusal.split())[:_LONGEST_REFUSAL]
        groups = "" if self.patients is None else f"\n{json.dumps([self.patients, self.small_groups])}"
        if self.opt_outs is not None:
            groups = (groups or "\n") + f"\n{json.dumps(self.opt_outs.model_dump(exclude_defaults=True))}"
        if self.declares_patients is not None and self.patients is not None:
            groups += ("\n" if self.opt_outs else "\n\n") + json.dumps(self.declares_patients)
            if self.declared_split is not None:
                groups += f"\n{self.declared_split.model_dump_json(exclude_defaults=True)}"
                size = self.size.model_dump_json() if self.size else ""
                groups += f"\n{size}\n{self.content_digest or ''}".rstrip("\n")
        if len(text) + len(packed) + len(groups) <= REPORT_PARTS * LONGEST_REPORT:
            text += packed
        text += groups
        return [text[start : start + LONGEST_REPORT] for start in range(0, len(text), LONGEST_REPORT)]

    @classmethod
    def read(cls, text: str) -> Report | None:
        """Parse the concatenated termination messages of an inspection, which may hold only counts; None if invalid."""
        first, second, third, fourth, fifth, sixth, seventh, eighth, ninth, *_ = text.split("\n") + [""] * 8
        inspection = Inspection.read(first)
        if inspection is None:
            return None
        try:
            warnings = TypeAdapter(dict[str, Count]).validate_json(second)
        except ValueError:
            warnings = {}
        known = {code: count for code, count in warnings.items() if code in SENTENCES}
        try:
            opt_outs = OptOutCheck.model_validate_json(fifth)
        except ValueError:
            opt_outs = None
        if inspection.obstacle:
            return cls(inspection, opt_outs=opt_outs, refusal=third[:_LONGEST_REFUSAL])
        try:
            patients, codes = TypeAdapter(tuple[Count, tuple[str, ...]]).validate_json(fourth)
        except ValueError:
            return cls(inspection, known, unpack_statistics(third), opt_outs=opt_outs)
        small_groups = tuple(code for code in codes if code in (*SENTENCES, *Problem))
        declares_patients = {"true": True, "false": False}.get(sixth)
        try:
            declared_split = DeclaredSplit.model_validate_json(seventh)
        except ValueError:
            declared_split = None
        try:
            size = DatasetSize.model_validate_json(eighth)
        except ValueError:
            size = None
        statistics = unpack_statistics(third)
        return cls(
            inspection,
            known,
            statistics,
            patients,
            small_groups,
            opt_outs,
            declares_patients,
            declared_split,
            size,
            content_digest=ninth if re.fullmatch("[0-9a-f]{64}", ninth) else None,
        )


def show_counts(counts: Mapping[str, int]) -> str:
    """Format counts by code: `LabelMapEmpty 2, SlicesBlank 9`."""
    return ", ".join(f"{code} {count}" for code, count in sorted(counts.items()))


def pack_statistics(statistics: Statistics) -> str:
    """Compress statistics into one line of ASCII.

    The line holds two zlib streams. Stored statistics and the last release have this format, so it stays.
    """
    # Columns compress better than rows.
    columns = {name: [getattr(label, name) for label in statistics.labels] for name in LabelStatistics.model_fields}
    document = statistics.model_dump(mode="json") | {"labels": {name: columns.pop(name) for name in _FIRST_COLUMNS}}
    columns |= {name: document.pop(name) for name in _LATER_FIELDS if name in document}
    texts = [json.dumps(each, separators=(",", ":"), ensure_ascii=False) for each in (document, columns)]
    return base64.b85encode(b"".join(zlib.compress(text.encode(), level=9) for text in texts)).decode()


def unpack_statistics(packed: str) -> Statistics | None:
    """Read what `pack_statistics` of any version wrote; None where the text is anything else."""
    try:
        document, rest = _read_stream(base64.b85decode(packed))
        later = dict(_read_stream(rest)[0]) if rest else {}
        columns = {name: later[name] for name in LabelStatistics.model_fields if name in later}
        columns |= dict(document["labels"])
        document["labels"] = [dict(zip(columns, row, strict=True)) for row in zip(*columns.values(), strict=True)]
        document |= {name: later[name] for name in _LATER_FIELDS if name in later}
        return Statistics.model_validate(document)
    except (ValueError, TypeError, KeyError, RecursionError, zlib.error):
        return None


def _read_stream(data: bytes) -> tuple[Any, bytes]:
    """Return the JSON of the first zlib stream, and the bytes after it."""
    reader = zlib.decompressobj()
    text = reader.decompress(data, _MAX_UNPACKED_BYTES)
    if not reader.eof:
        raise ValueError("the stream is cut short or too long")
    return json.loads(text), reader.unused_data
