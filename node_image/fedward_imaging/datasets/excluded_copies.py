"""Recognise the copies of cases that are set aside, or whose patient has opted out.

Excluded cases are opened here only to compute their hashes. Nothing else of them is kept.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.cases import Case, Checked, Folder
from fedward_imaging.datasets.voxels.checks import check_case, image_digest_of
from fedward_imaging.io.reading import companions

_SAMPLE_BYTES = 1 << 14


class Originals:
    """The excluded cases of a data set, with which the other cases are compared.

    The scan of a patient who has opted out is excluded whatever its labels. A copy of a case that is set aside must
    have the same labels too, because the same scan with other labels is usually its correction.
    """

    def __init__(
        self, folder: Folder, channels: Sequence[str], opted_out: Sequence[Case], set_aside: Sequence[Case]
    ) -> None:
        self._folder = folder
        self._channels = tuple(channels)
        self._opted_out = opted_out
        self._set_aside = set_aside

    def with_similar_files(self, cases: Iterable[Case]) -> list[Checked[None]]:
        """Read those of `cases` that have a file with the size and some of the bytes of an excluded scan."""
        files = [path for case in (*self._opted_out, *self._set_aside) for path in case.image_files]
        if not files:
            return []
        samples = set(filter(None, map(_sample, files)))
        return [self._read(case) for case in cases if not samples.isdisjoint(map(_sample, case.image_files))]

    def copies_among(self, checked: Sequence[Checked[Any]]) -> tuple[set[str], set[str]]:
        """Return the names of the copies of opted-out scans, and those of the copies of cases that are set aside."""
        sound = [each for each in checked if each.image_digest]
        if not sound:
            return set(), set()
        # A hash depends on the order of the channels. Jobs read them in their own order, and checks in the folder's.
        orders = {self._channels, self._folder.in_own_order(self._channels)}
        scans = {image_digest_of(case, order) for case in self._opted_out for order in orders}
        aside = (self._read(case, order) for case in self._set_aside for order in orders)
        contents = {(each.image_digest, each.label_digest) for each in aside}
        return (
            {each.case.name for each in sound if each.image_digest in scans},
            {each.case.name for each in sound if (each.image_digest, each.label_digest) in contents},
        )

    def _read(self, case: Case, channels: Sequence[str] = ()) -> Checked[None]:
        return check_case(self._folder, case, channels or self._channels, lambda _, __: None)


def _sample(image: Path) -> tuple[int, bytes] | None:
    """Return the size of the file with an image's voxels, and a hash of its middle; None if it cannot be read."""
    with suppress(OSError):
        if image.is_file():
            size, path = max((each.stat().st_size, each) for each in (image, *companions(image)))
            with path.open("rb") as file:
                file.seek(size // 2)
                return size, hashlib.sha256(file.read(_SAMPLE_BYTES)).digest()
    return None
