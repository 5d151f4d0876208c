"""Keep prepared cases on disk while there is room, then in memory."""

from __future__ import annotations

import logging
import mmap
import os
import shutil
import tempfile
import threading
import weakref
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import Any

from fedward_imaging.memory import available_memory
from fedward_imaging.training.case_files import Arrays, lasting_folder, map_arrays, open_case, write_arrays, write_case
from fedward_protocol.quantities import CACHE_BYTES, read_variable

__all__ = ["LIMIT", "Arrays", "Cache", "available_memory", "is_cached"]

LIMIT = CACHE_BYTES
"""Environment variable with the most bytes on disk, for volumes whose limit the file system does not show."""
_EVICTION_SHARE = 0.2
"""The share of a disk that stays free in a pod; a kubelet evicts pods below 15 %."""
_MEMORY_SHARE = 0.25
_ENDING = ".case"

_log = logging.getLogger(__name__)


def is_cached(position: int, rate: float) -> bool:
    """Return whether `training.cacheRate` chooses the case at a position from 0. The chosen are evenly spaced."""
    return int((position + 1) * rate) > int(position * rate)


class Cache:
    """Arrays in one file without a name, so that no patient data stays behind, however the process ends.

    Only on a state volume does a case with a key get a file of its own, which outlasts the process.

    It takes at most half of the free space, then a quarter of the available memory. What is free is read for each case,
    because the sites of a local run share both.

    Args:
        folder: on the disk to use; None for that of temporary files.
    """

    def __init__(self, folder: Path | None = None) -> None:
        self._lasting = lasting_folder()
        if self._lasting:
            self._lasting.mkdir(parents=True, exist_ok=True)
        self._folder = self._lasting or folder or Path(tempfile.gettempdir())
        self._file = tempfile.TemporaryFile(dir=self._folder, buffering=0)  # noqa: SIM115 - as long as its cases live
        weakref.finalize(self, self._file.close)
        self._lock = threading.Lock()
        self._end = 0
        self._sizes = {path.stem: path.stat().st_size for path in self._folder.glob(f"*{_ENDING}") if self._lasting}
        self._on_disk = sum(self._sizes.values())
        disk = shutil.disk_usage(self._folder)
        limit = read_variable(LIMIT)
        self._most_on_disk = disk.total if limit is None else limit
        is_pod = bool(os.environ.get("KUBERNETES_SERVICE_HOST"))
        self._spared_space = max((disk.free + self._on_disk) / 2, _EVICTION_SHARE * disk.total if is_pod else 0)
        memory = available_memory()
        self._memory_left = _MEMORY_SHARE * memory
        self._spared_memory = memory / 2

    @property
    def is_lasting(self) -> bool:
        return self._lasting is not None

    def keep(
        self, arrays: Arrays, key: str = "", facts: Mapping[str, Any] | None = None
    ) -> Callable[[], Arrays] | None:
        """Store arrays and return what reads them; None if there is no room. `find` returns the facts by the key."""
        nbytes = sum(each.nbytes for each in arrays.values())
        with self._lock:
            has_space = shutil.disk_usage(self._folder).free - nbytes >= self._spared_space
            if has_space and self._on_disk + nbytes <= self._most_on_disk:
                try:
                    return self._write_case(arrays, key, facts or {}) if key and self._lasting else self._write(arrays)
                except OSError as error:  # a quota, for instance
                    _log.warning("no more cases are cached on disk: %s", error.strerror)
                    self._most_on_disk = 0
                    self._file.truncate(self._end)
            if nbytes <= self._memory_left and available_memory() >= self._spared_memory:
                self._memory_left -= nbytes
                return lambda: arrays
        return None

    def find(self, key: str) -> tuple[Callable[[], Arrays], dict[str, Any]] | None:
        """Return what reads the arrays of an earlier process, and their facts. A damaged file is deleted."""
        if key not in self._sizes:
            return None
        found = open_case(self._path(key))
        if found is None:
            self._delete(key)
        return found

    def keep_only(self, keys: Collection[str]) -> None:
        """Delete the files of all other cases, such as those of patients who have opted out."""
        for key in self._sizes.keys() - keys:
            self._delete(key)

    def _path(self, key: str) -> Path:
        return self._folder / f"{key}{_ENDING}"

    def _delete(self, key: str) -> None:
        with self._lock:
            self._path(key).unlink(missing_ok=True)
            self._on_disk -= self._sizes.pop(key, 0)

    def _write_case(self, arrays: Arrays, key: str, facts: Mapping[str, Any]) -> Callable[[], Arrays]:
        read = write_case(self._path(key), arrays, facts)
        self._sizes[key] = self._path(key).stat().st_size
        self._on_disk += self._sizes[key]
        return read

    def _write(self, arrays: Arrays) -> Callable[[], Arrays]:
        start = self._end + -self._end % mmap.ALLOCATIONGRANULARITY
        places, length = write_arrays(self._file, start, arrays)
        self._on_disk += start + length - self._end
        self._end = start + length
        return lambda: map_arrays(self._file, start, length, places)
