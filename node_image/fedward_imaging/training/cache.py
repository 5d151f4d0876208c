"""Keep prepared cases on disk while there is room, then in memory."""

from __future__ import annotations

import logging
import math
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
from fedward_protocol.quantities import CACHE_BYTES, CACHE_OVERFLOW_BYTES, read_variable

__all__ = ["LIMIT", "Arrays", "Cache", "available_memory", "is_cached"]

LIMIT = CACHE_BYTES
"""Environment variable with the most bytes on disk, for volumes whose limit the file system does not show."""
OVERFLOW_FOLDER = "FEDWARD_CACHE_OVERFLOW_FOLDER"
"""Environment variable with a folder on a second disk, for the cases that exceed the state volume."""
_EVICTION_SHARE = 0.2
"""The share of a disk that stays free in a pod; a kubelet evicts pods below 15 %."""
_MEMORY_SHARE = 0.25
_ROOM_PER_BYTE = 2.2
"""The bytes of volume needed per cached byte. The cache takes half of a volume, and the file system a part."""
_ENDING = ".case"

_log = logging.getLogger(__name__)


def is_cached(position: int, rate: float) -> bool:
    """Return whether to cache the case at the index `position`, if the share `rate` of all cases is to be cached.

    The cached cases are evenly spaced.
    """
    return int((position + 1) * rate) > int(position * rate)


class _Disk:
    """The cache's space on one disk, and its anonymous temporary file there.

    Attributes:
        used: the bytes that the cache has on this disk.
    """

    def __init__(self, folder: Path, limit: int | None, used: int = 0) -> None:
        self.used = used
        self._folder = folder
        self._file = tempfile.TemporaryFile(dir=folder, buffering=0)  # noqa: SIM115 - as long as its cases live
        weakref.finalize(self, self._file.close)
        self._end = 0
        disk = shutil.disk_usage(folder)
        self._limit = disk.total if limit is None else limit
        self._spared = max((disk.free + used) / 2, _EVICTION_SHARE * disk.total if _is_pod() else 0)

    def has_room(self, nbytes: int) -> bool:
        return shutil.disk_usage(self._folder).free - nbytes >= self._spared and self.used + nbytes <= self._limit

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

    Only on a state volume does a case with a key get a file of its own, which outlasts the process.

    It takes at most half of the free space, then the same in `OVERFLOW_FOLDER`, then a quarter of the available memory.
    What is free is read for each case, because the sites of a local run share it.

    Args:
        folder: a folder on the disk to use; None for the folder of temporary files.
    """

    def __init__(self, folder: Path | None = None) -> None:
        self._lasting = lasting_folder()
        if self._lasting:
            self._lasting.mkdir(parents=True, exist_ok=True)
        self._folder = self._lasting or folder or Path(tempfile.gettempdir())
        self._lock = threading.Lock()
        self._sizes = {path.stem: path.stat().st_size for path in self._folder.glob(f"*{_ENDING}") if self._lasting}
        self._disk = _Disk(self._folder, read_variable(LIMIT), sum(self._sizes.values()))
        self._disks = [self._disk]
        if overflow := os.environ.get(OVERFLOW_FOLDER):
            self._disks.append(_Disk(Path(overflow), read_variable(CACHE_OVERFLOW_BYTES)))
        self._not_on_disk = 0
        memory = available_memory()
        self._memory_left = _MEMORY_SHARE * memory
        self._spared_memory = memory / 2

    @property
    def is_lasting(self) -> bool:
        return self._lasting is not None

    def keep(
        self, arrays: Arrays, key: str = "", facts: Mapping[str, Any] | None = None
    ) -> Callable[[], Arrays] | None:
        """Store a case's arrays, and return a function that reads them; None if there is no room.

        `facts` are JSON data about the case. If the trainer has a persistent volume, `find(key)` returns the arrays and
        the facts after a restart.
        """
        nbytes = sum(each.nbytes for each in arrays.values())
        with self._lock:
            for disk in (each for each in self._disks if each.has_room(nbytes)):
                lasts = key and self._lasting and disk is self._disk
                try:
                    return self._write_case(arrays, key, facts or {}) if lasts else disk.append(arrays)
                except OSError as error:  # a quota, for instance
                    _log.warning("no more cases are cached on this disk: %s", error.strerror)
                    disk.stop_writing()
            self._not_on_disk += nbytes
            if nbytes <= self._memory_left and available_memory() >= self._spared_memory:
                self._memory_left -= nbytes
                return lambda: arrays
        return None

    def remedy(self) -> str:
        """Return advice for the user on how much disk space to provide, so that all cases seen so far fit the cache."""
        nbytes = self._not_on_disk + sum(disk.used for disk in self._disks)
        gib = math.ceil(_ROOM_PER_BYTE * nbytes / 2**30)
        if _is_pod():
            return f"set stateVolume.size in the site's policy to {gib}Gi; a claim that exists keeps its size"
        limit = "" if read_variable(LIMIT) is None else f", and raise {LIMIT}"
        return f"provide {gib} GiB of free space in {self._folder}{limit}"

    def find(self, key: str) -> tuple[Callable[[], Arrays], dict[str, Any]] | None:
        """Return a function that reads a case which an earlier process cached, and the case's JSON data.

        The result is None if there is no such case. A damaged file is deleted.
        """
        if key not in self._sizes:
            return None
        found = open_case(self._path(key))
        if found is None:
            self._delete(key)
        return found

    def keep_only(self, keys: Collection[str]) -> None:
        """Delete the cached files of cases that are not in `keys`, such as those of patients who have opted out."""
        for key in self._sizes.keys() - keys:
            self._delete(key)

    def _path(self, key: str) -> Path:
        return self._folder / f"{key}{_ENDING}"

    def _delete(self, key: str) -> None:
        with self._lock:
            self._path(key).unlink(missing_ok=True)
            self._disk.used -= self._sizes.pop(key, 0)

    def _write_case(self, arrays: Arrays, key: str, facts: Mapping[str, Any]) -> Callable[[], Arrays]:
        read = write_case(self._path(key), arrays, facts)
        self._sizes[key] = self._path(key).stat().st_size
        self._disk.used += self._sizes[key]
        return read
