"""Read the scores of single cases that a trainer sends to its gateway. They are neither stored nor passed on."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

import numpy as np
from google.protobuf.message import DecodeError
from numpy.typing import NDArray

from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.scores.estimates.predictions import Floats
from fedward_protocol.wire import federation_pb2 as pb

Mask = NDArray[np.bool_]

MOST_NBYTES = 96 << 20
"""Protects the gateway's memory from a faulty trainer. It holds 550,000 cases with 14 findings."""
MOST_CASES = 600_000
"""The noisy sums of a class take 1.2 kB of memory for each case, a hundred times as much as the case's message."""


class CaseChunks:
    """Collects the chunks in which the single cases of a large site precede their evaluation or update."""

    def __init__(self) -> None:
        self._content = bytearray()

    def __bool__(self) -> bool:
        return bool(self._content)

    def add(self, chunk: bytes) -> None:
        """Append a chunk.

        Raises:
            RefusedError: BAD_METRICS; the chunks are too large together.
        """
        if len(self._content) + len(chunk) > MOST_NBYTES:
            detail = f"the scores of single cases take more than {MOST_NBYTES >> 20} MiB; hold out fewer patients"
            raise RefusedError(Reason.BAD_METRICS, detail)
        self._content += chunk

    def move_to(self, report: pb.Evaluation | pb.UpdateReport) -> None:
        """Put the collected cases into the trainer's report, as if they had arrived with it.

        Raises:
            RefusedError: BAD_METRICS; the chunks are no scores.
        """
        content = bytes(self._content)
        self._content.clear()
        if not content:
            return
        try:
            report.summaries.cases.ParseFromString(content)
        except DecodeError as error:
            raise RefusedError(Reason.BAD_METRICS, "the scores of single cases cannot be read") from error


@dataclass(frozen=True, slots=True)
class Subgroup:
    """The patients who share one `value` in a subgroup `column`, such as "F" in "sex".

    `members` says for each case of the evaluation whether it belongs to one of these patients.
    """

    column: str
    value: str
    members: Mask


class Cases:
    """The per-case scores that a trainer has sent its gateway for one evaluation.

    `patients` has the patient of each case, as a number from 0 upwards.

    Raises:
        RefusedError: BAD_METRICS; there are too many cases.
    """

    def __init__(self, message: pb.SingleCases) -> None:
        if len(message.patients) > MOST_CASES:
            raise RefusedError(
                Reason.BAD_METRICS, f"more than {MOST_CASES:,} cases are scored; hold out fewer patients"
            )
        self.message = message
        _, patients = np.unique(np.array(message.patients, np.int64), return_inverse=True)
        self.patients: NDArray[np.intp] = patients

    def column(self, columns: Mapping[str, pb.SingleCases.Column], name: str) -> Floats:
        """Return a value for each case; NaN if the trainer has sent none.

        Raises:
            RefusedError: BAD_METRICS; the column has not one value for each case.
        """
        if name not in columns:
            return np.full(len(self.patients), np.nan)
        values = columns[name].values
        if len(values) != len(self.patients):
            raise RefusedError(Reason.BAD_METRICS, "the scores of single cases have different lengths")
        return np.array(values)

    def scored(self, metric: str) -> Mask:
        """Return for each case whether it has a score."""
        return np.asarray(np.isfinite(self.column(self.message.metrics, metric)))

    def described(self, metric: str) -> Mask:
        """Return for each case whether a metric describes it.

        Raises:
            RefusedError: BAD_METRICS; the trainer has sent the metric's scores, but not whom they describe.
        """
        if metric in self.message.metrics and metric not in self.message.described:
            raise RefusedError(Reason.BAD_METRICS, "scores of single cases without the cases that they describe")
        return np.asarray(self.column(self.message.described, metric) == 1)

    def subgroups(self, allowed: Mapping[str, Sequence[str]]) -> Iterator[Subgroup]:
        """Yield a subgroup for each column and value in `allowed`, even if it has no members.

        A patient is a member only if all of their cases have that value. No patient is therefore in two subgroups of
        one column, which the privacy guarantee of noisy scores relies on.
        """
        for column, values in allowed.items():
            positions = self.column(self.message.subgroups, column)
            for position, value in enumerate(values):
                outsiders = self.patients[positions != position]
                yield Subgroup(column, value, ~np.isin(self.patients, outsiders))
