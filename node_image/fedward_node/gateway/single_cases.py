"""Read the scores of single cases that a trainer sends to its gateway. They are neither stored nor passed on."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.scores.estimates.predictions import Floats
from fedward_protocol.wire import federation_pb2 as pb

Mask = NDArray[np.bool_]


@dataclass(frozen=True, slots=True)
class Subgroup:
    """The patients who have one value in a column; `members` has an entry for each case."""

    column: str
    value: str
    members: Mask


class Cases:
    """The cases of one evaluation. Their patients are numbered from 0."""

    def __init__(self, message: pb.SingleCases) -> None:
        self.message = message
        _, patients = np.unique(np.array(message.patients, np.int64), return_inverse=True)
        self.patients: NDArray[np.intp] = patients

    def column(self, columns: Mapping[str, pb.SingleCases.Column], name: str) -> Floats:
        """Return a value for each case; NaN if the trainer has sent none.

        Raises:
            RefusedError: BAD_METRICS; the column has not one value for each case.
        """
        values = np.array(columns[name].values) if name in columns else np.full(len(self.patients), np.nan)
        if len(values) != len(self.patients):
            raise RefusedError(Reason.BAD_METRICS, "the scores of single cases have different lengths")
        return values

    def subgroups(self, allowed: Mapping[str, Sequence[str]]) -> Iterator[Subgroup]:
        """Yield the allowed groups, also empty ones. A patient is a member only if all of their cases are.

        No patient is thus in two groups of a column, on which the ε of noisy scores rests.
        """
        for column, values in allowed.items():
            positions = self.column(self.message.subgroups, column)
            for position, value in enumerate(values):
                outsiders = self.patients[positions != position]
                yield Subgroup(column, value, ~np.isin(self.patients, outsiders))
