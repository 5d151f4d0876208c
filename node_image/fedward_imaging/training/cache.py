"""Keep preprocessed cases on disk while there is room, then in memory."""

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

from fedward_autoconfig.footprint import PREPARATION_SHARE, volume_gib
from fedward_imaging.memory import available_memory, has_memory_limit, memory_budget
from fedward_imaging.training.case_files import (
    Arrays,
    lasting_folder,
    map_arrays,
    open_case,
    overflow_folder,
    write_arrays,
    write_case,
)
from fedward_protocol.quantities import CACHE_BYTES, CACHE_OVERFLOW_BYTES, read_variable

LIMIT = CACHE_BYTES
"""Environment variable with the most bytes on disk, for volumes whose limit the file system does not show."""
_EVICTION_SHARE = 0.2
"""The share of a disk that stays free in a pod; a kubelet evicts pods below 15 %."""
_MEMORY_SHARE = 0.25
_ENDING = ".case"

_log = logging.getLogger(__name__)


class _Disk:
    """The cache's space on one disk: an anonymous temporary file and, if it `is_lasting`, a file for each key.

    Attributes:
        sizes: the bytes of each key's file.
        used: the bytes that the cache has on this disk.
    """

    def __init__(self, folder: Path, limit: int | None, *, is_lasting: bool) -> None:
        self.sizes = {path.stem: path.stat().st_size for path in folder.glob(f"*{_ENDING}") if is_lasting}
        self.used = sum(self.sizes.values())
        self._folder = folder
        self._file = tempfile.TemporaryFile(dir=folder, buffering=0)  # noqa: SIM115 - as long as its cases live
        weakref.finalize(self, self._file.close)
        self._end = 0
        disk = shutil.disk_usage(folder)
        self._limit = disk.total if limit is None else limit
        self._spared = max((disk.free + self.used) / 2, _EVICTION_SHARE * disk.total if _is_pod() else 0)

    def room(self) -> float:
        return max(0, min(shutil.disk_usage(self._folder).free - self._spared, self._limit - self.used))

    def path(self, key: str) -> Path:
        return self._folder / f"{key}{_ENDING}"

    def write(self, arrays: Arrays, key: str, facts: Mapping[str, Any]) -> Callable[[], Arrays]:
        read = write_case(self.path(key), arrays, facts)
        self.sizes[key] = self.path(key).stat().st_size
        self.used += self.sizes[key]
        return read

    def delete(self, key: str) -> None:
        self.path(key).unlink(missing_ok=True)
        self.used -= self.sizes.pop(key, 0)

    def append(self, arrays: Arrays) -> Callable[[], Arrays]:
        start = self._end + -self._end % mmap.ALLOCATIONGRANULARITY
        places, length = write_arrays(self._file, start, arrays)
        self.used += start + length - self._end
        self._end = start + length
        return lambda: map_arrays(self._file, start, length, places)

    def stop_writing(self) -> None:
        self._limit = 0
        self._file.truncate(self._end)


def _is_pod() -> bool:
    return bool(os.environ.get("KUBERNETES_SERVICE_HOST"))


class Cache:
    """Stores arrays in an anonymous file, so that no patient data stays behind, however the process ends.

    Only in a trainer's pod does a case with a key get a file of its own, which outlasts the process.

    It takes at most half of the free space, then the same in `OVERFLOW_FOLDER`, then a quarter of the available memory.
    What is free is read for each case, because the sites of a local run share it.

    Args:
        folder: a folder on the disk to use; None for the folder of temporary files.
    """

    def __init__(self, folder: Path | None = None) -> None:
        self._lasting = lasting_folder()
        overflow = overflow_folder()
        for own in filter(None, (self._lasting, overflow)):
            own.mkdir(parents=True, exist_ok=True)
        self._folder = self._lasting or folder or Path(tempfile.gettempdir())
        self._lock = threading.Lock()
        self._disk = _Disk(self._folder, read_variable(LIMIT), is_lasting=self.is_lasting)
        self._disks = [self._disk]
        if overflow:
            self._disks.append(_Disk(overflow, read_variable(CACHE_OVERFLOW_BYTES), is_lasting=self.is_lasting))
        self._not_on_disk = 0
        self._in_memory = 0
        self._memory = available_memory()
        # Without a limit, a pod shares its node's memory, as the sites of a local run share their machine's.
        self._has_own_memory = self.is_lasting and has_memory_limit()

    @property
    def is_lasting(self) -> bool:
        return self._lasting is not None

    def capacity(self) -> int:
        """Return the bytes that the cache can hold on its disks and in memory, including those that it has."""
        return int(self._room() + self._in_memory + sum(disk.used for disk in self._disks))

    def preparation_budget(self) -> int:
        """Return the bytes of memory that scans in progress may take beside this cache, before training begins."""
        if self._has_own_memory:
            return int(PREPARATION_SHARE * self._memory)
        return memory_budget()

    def keep(
        self, arrays: Arrays, key: str = "", facts: Mapping[str, Any] | None = None, spared_cases: int = 0
    ) -> Callable[[], Arrays] | None:
        """Store a case's arrays, and return a function that reads them; None if there is no room.

        Args:
            key: If the cache is lasting, `find(key)` returns the arrays and the facts after a restart.
            facts: JSON data about the case.
            spared_cases: The number of further cases of this size for which room must remain.
        """
        nbytes = sum(each.nbytes for each in arrays.values())
        with self._lock:
            if self._room() < nbytes * (1 + spared_cases):
                self._not_on_disk += nbytes
                return None
            for disk in (each for each in self._disks if nbytes <= each.room()):
                try:
                    return disk.write(arrays, key, facts or {}) if key and self.is_lasting else disk.append(arrays)
                except OSError as error:  # a quota, for instance
                    _log.warning("no more cases are cached on this disk: %s", error.strerror)
                    disk.stop_writing()
            self._not_on_disk += nbytes
            if nbytes <= self._room_in_memory():
                self._in_memory += nbytes
                return lambda: arrays
        return None

    def remedy(self, nbytes: float | None = None) -> str:
        """Return advice on how much disk space to provide for a cache of `nbytes`, or else for all cases so far."""
        if nbytes is None:
            nbytes = self._not_on_disk + sum(disk.used for disk in self._disks)
        gib = volume_gib(nbytes)
        if _is_pod():
            return f"set stateVolume.size in the site's policy to {gib}Gi; a claim that exists keeps its size"
        limit = "" if read_variable(LIMIT) is None else f", and raise {LIMIT}"
        return f"provide {gib} GiB of free space in {self._folder}{limit}"

    def find(self, key: str) -> tuple[Callable[[], Arrays], dict[str, Any]] | None:
        """Return a function that reads a case which an earlier process cached, and the case's JSON data.

        The result is None if there is no such case. A damaged file is deleted.
        """
        for disk in (each for each in self._disks if key in each.sizes):
            if found := open_case(disk.path(key)):
                return found
            with self._lock:
                disk.delete(key)
        return None

    def keep_only(self, keys: Collection[str]) -> None:
        """Delete the cached files of cases that are not in `keys`, such as those of patients who have opted out."""
        with self._lock:
            for disk in self._disks:
                for key in disk.sizes.keys() - keys:
                    disk.delete(key)

    def _room(self) -> float:
        return sum(disk.room() for disk in self._disks) + self._room_in_memory()

    def _room_in_memory(self) -> float:
        if not self._has_own_memory and available_memory() < self._memory / 2:
            return 0
        return max(0, _MEMORY_SHARE * self._memory - self._in_memory)
