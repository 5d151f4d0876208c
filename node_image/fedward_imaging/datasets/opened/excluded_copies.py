"""Recognise the copies of cases that are set aside, or whose patient has opted out.

Excluded cases are opened here only to compute their hashes and signatures. Those of an opted-out scan stay in memory.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import product
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Case, Checked
from fedward_imaging.datasets.checking.cache.entries import Record, open_record, record_in_memory
from fedward_imaging.datasets.checking.checks import image_digest_of
from fedward_imaging.datasets.checking.near_duplicates.signatures import signature_of
from fedward_imaging.datasets.checking.recorded_checks import RecordedCase, key_of_case
from fedward_imaging.datasets.checking.scans import read_images
from fedward_imaging.io.reading import companions
from fedward_imaging.progress import phase
from fedward_protocol.reasons import RefusedError

_SAMPLE_BYTES = 1 << 14


class Originals:
    """The excluded cases of a dataset, with which the other cases are compared.

    The scan of a patient who has opted out is excluded whatever its labels. A copy of a case that is set aside must
    have the same labels too, because the same scan with other labels is usually its correction.
    """

    def __init__(
        self, table: CaseTable, channels: Sequence[str], opted_out: Sequence[Case], set_aside: Sequence[Case]
    ) -> None:
        self._folder = table
        self._channels = tuple(channels)
        # A hash depends on the order of the channels. Jobs read them in their own order, and checks in the folder's.
        self._orders = dict.fromkeys((self._channels, table.in_own_order(self._channels)))
        self._opted_out = opted_out
        self._set_aside = set_aside

    def with_similar_files(self, cases: Iterable[Case]) -> list[Checked[None]]:
        """Read those of `cases` that have a file with the size and some of the bytes of an excluded scan."""
        files = [path for case in (*self._opted_out, *self._set_aside) for path in case.image_files]
        if not files:
            return []
        sizes = {size for size, _ in filter(None, map(_voxel_file, files))}
        samples = {record_in_memory().about_file(path, bytes, _sample) for path in files} - {None}

        def is_similar(image: Path) -> bool:
            size, _ = _voxel_file(image) or (None, None)
            return size in sizes and record.about_file(image, bytes, _sample) in samples

        with open_record(self._folder.root) as record:
            return [
                self._read(record, case, self._channels) for case in cases if any(map(is_similar, case.image_files))
            ]

    def copies_among(self, checked: Sequence[Checked[Any]]) -> tuple[set[str], set[str]]:
        """Return the names of the copies of opted-out scans, and those of the copies of cases that are set aside."""
        sound = [each for each in checked if each.image_digest]
        if not (sound and (self._opted_out or self._set_aside)):
            return set(), set()
        scans = set()
        aside: list[Checked[None]] = []
        total = len(self._opted_out) + len(self._set_aside)
        with phase("looking for copies of excluded cases", total) as advance, open_record(self._folder.root) as record:
            for case in self._opted_out:
                scans |= {self._image_digest(case, order) for order in self._orders}
                advance()
            for case in self._set_aside:
                own = record_in_memory(self._folder.root) if case in self._opted_out else record
                aside += (self._read(own, case, order) for order in self._orders)
                advance()
        contents = {each.content for each in aside}
        return (
            {each.case.name for each in sound if each.image_digest in scans},
            {each.case.name for each in sound if each.content in contents},
        )

    def opted_out_signatures(self) -> list[bytes]:
        """Return the signatures of the readable scans whose patients have opted out."""
        signatures = []
        for case, order in product(self._opted_out, self._orders):
            with suppress(RefusedError):
                signatures.append(signature_of(read_images(case, order).image))
        return signatures

    def _read(self, record: Record, case: Case, channels: Sequence[str]) -> Checked[None]:
        return RecordedCase[None](record, self._folder, case, channels).check()

    def _image_digest(self, case: Case, channels: Sequence[str]) -> str | None:
        key = key_of_case(self._folder, case, channels)
        return record_in_memory().once(key, str, lambda: image_digest_of(case, channels))


def _voxel_file(image: Path) -> tuple[int, Path] | None:
    """Return the size and the path of the file with an image's voxels; None if there is none."""
    with suppress(OSError):
        if image.is_file():
            return max((each.stat().st_size, each) for each in (image, *companions(image)))
    return None


def _sample(image: Path) -> bytes | None:
    """Return a hash of the size and the middle of the file with an image's voxels; None if it cannot be read."""
    if found := _voxel_file(image):
        size, path = found
        with suppress(OSError), path.open("rb") as file:
            file.seek(size // 2)
            return hashlib.sha256(size.to_bytes(8) + file.read(_SAMPLE_BYTES)).digest()
    return None
