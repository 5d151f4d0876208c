"""A hospital's cases, as `Federation.cases` returns them."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Generic, TypeVar

import numpy as np
from numpy.typing import NDArray

from fedward_protocol import splits
from fedward_protocol.reasons import Reason, RefusedError

T = TypeVar("T")

UNKNOWN = -1
"""The value of a voxel in a mask where nobody has drawn the label."""


@dataclass(frozen=True, eq=False)
class Scan:
    """A case in memory, on the right-anterior-superior axes closest to its own. A 2D image has Z = 1.

    It is neither resampled nor normalised.

    Attributes:
        image: float32 (channels, X, Y, Z), in the order of `Job.channels`.
        affine: the 4 × 4 matrix from voxel indices to millimetres.
    """

    image: NDArray[np.float32]
    affine: NDArray[np.float64]
    _parts: NDArray[np.unsignedinteger] = field(repr=False)
    _number_of_part: NDArray[np.int64] = field(repr=False)
    _labels_of_part: NDArray[np.int8] = field(repr=False)
    _is_unlabelled: bool = field(default=False, repr=False)

    @property
    def mask(self) -> NDArray[np.int64]:
        """The label map (X, Y, Z): 0 for the background, the numbers of `Job.labels`, and -1 where it is not known.

        Where labels overlap, the smaller one is shown, or the later one of `data.labelValues`. At a hospital that has
        not drawn one of the labels, the background is not known. In both cases, `masks` holds more information.
        """
        self._check_labelled()
        numbers: NDArray[np.int64] = self._number_of_part[self._parts]
        return numbers

    @property
    def masks(self) -> NDArray[np.int8]:
        """One mask for each of `Job.labels` (labels, X, Y, Z): 1 inside, 0 outside, and -1 where it is not known."""
        self._check_labelled()
        return self._labels_of_part.T.take(self._parts, axis=1)

    def _check_labelled(self) -> None:
        if self._is_unlabelled:
            # An empty mask would let a segmentation train on nothing but background.
            detail = "the program reads masks, but the job reads its scans as unlabelled"
            raise RefusedError(Reason.LABEL_MISSING, detail, "give the sites masks, and set data.format to auto")


@dataclass(frozen=True, eq=False)
class Case:
    """One examination. Its names must stay at the hospital.

    Attributes:
        name: the name that `fedward data check` shows.
        patient: the patient that the hospital has declared, or else the case's name.
        classes: for each target, the position of the case's class in `Job.classes`. An unknown class has no entry.
    """

    name: str
    patient: str
    classes: Mapping[str, int]
    _read: Callable[[], Scan] = field(repr=False)

    def read(self) -> Scan:
        """Read the scan and its mask from their files. Nothing is cached. In a job with targets, the mask is empty."""
        return self._read()


@dataclass(frozen=True, slots=True)
class Split(Generic[T]):
    """A site's cases in their given order. No patient is in two of the lists."""

    training: list[T]
    validation: list[T]
    test: list[T]


def by_split(cases: Sequence[T], of_cases: Sequence[splits.Split]) -> Split[T]:
    """Sort cases into the lists of their splits, and omit the unused ones."""

    def cases_in(wanted: splits.Split) -> list[T]:
        return [case for case, split in zip(cases, of_cases, strict=True) if split == wanted]

    return Split(*map(cases_in, splits.USED_SPLITS))
