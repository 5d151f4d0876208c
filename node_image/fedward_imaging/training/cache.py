"""Keep prepared cases on disk while there is room, then in memory."""

from __future__ import annotations

import contextlib
import logging
import mmap
import os
import shutil
import tempfile
import threading
import weakref
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, TypeAlias

import numpy as np
from numpy.typing import NDArray

Arrays: TypeAlias = Mapping[str, NDArray[Any]]

LIMIT = "FEDWARD_CACHE_BYTES"
"""Environment variable with the most bytes on disk, for volumes whose limit the file system does not show."""
_EVICTION_SHARE = 0.2
"""The share of a disk that stays free in a pod; a kubelet evicts pods below 15 %."""
_MEMORY_SHARE = 0.25
_ALIGNMENT = 64

_log = logging.getLogger(__name__)


class Cache:
    """Arrays in one file without a name, so that no patient data stays behind, however the process ends.

    It takes at most half of the free space, then a quarter of the available memory. What is free is read for each case,
    because the sites of a local run share both.

    Args:
        folder: on the disk to use; None for that of temporary files.
    """

    def __init__(self, folder: Path | None = None) -> None:
        self._folder = folder or Path(tempfile.gettempdir())
        self._file = tempfile.TemporaryFile(dir=self._folder, buffering=0)  # noqa: SIM115 - as long as its cases live
        weakref.finalize(self, self._file.close)
        self._lock = threading.Lock()
        self._end = 0
        disk = shutil.disk_usage(self._folder)
        limit = os.environ.get(LIMIT, "")
        self._most_on_disk = int(limit) if limit.isdecimal() else disk.total
        is_pod = bool(os.environ.get("KUBERNETES_SERVICE_HOST"))
        self._spared_space = max(disk.free / 2, _EVICTION_SHARE * disk.total if is_pod else 0)
        memory = available_memory()
        self._memory_left = _MEMORY_SHARE * memory
        self._spared_memory = memory / 2

    def keep(self, arrays: Arrays) -> Callable[[], Arrays] | None:
        """Store arrays and return what reads them; None if there is no room."""
        nbytes = sum(each.nbytes for each in arrays.values())
        with self._lock:
            has_space = shutil.disk_usage(self._folder).free - nbytes >= self._spared_space
            if has_space and self._end + nbytes <= self._most_on_disk:
                try:
                    return self._write(arrays)
                except OSError as error:  # a quota, for instance
                    _log.warning("no more cases are cached on disk: %s", error.strerror)
                    self._most_on_disk = 0
                    self._file.truncate(self._end)
            if nbytes <= self._memory_left and available_memory() >= self._spared_memory:
                self._memory_left -= nbytes
                return lambda: arrays
        return None

    def _write(self, arrays: Arrays) -> Callable[[], Arrays]:
        start = _round_up(self._end, mmap.ALLOCATIONGRANULARITY)
        length = 0
        places = {}
        for name, values in arrays.items():
            places[name] = (values.shape, values.dtype, length)
            self._file.seek(start + length)
            values.tofile(self._file)
            length = _round_up(length + values.nbytes, _ALIGNMENT)
        self._file.truncate(start + length)
        self._end = start + length

        def read() -> Arrays:
            # Mapped for each use: a crop reads only its own pages, and they leave the process with the arrays.
            pages = mmap.mmap(self._file.fileno(), length, access=mmap.ACCESS_COPY, offset=start)
            return {name: np.ndarray(shape, dtype, pages, offset) for name, (shape, dtype, offset) in places.items()}

        return read


def available_memory() -> int:
    """Return the bytes that this process can still take, of the machine and within its container's limit."""
    found = [os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")]
    with contextlib.suppress(OSError, ValueError):
        found.append(1024 * _number_after("MemAvailable:", Path("/proc/meminfo")))
    for limit, used in (("memory.max", "anon"), ("memory/memory.limit_in_bytes", "total_rss")):  # cgroup v2 and v1
        path = Path("/sys/fs/cgroup", limit)
        with contextlib.suppress(OSError, ValueError):
            found.append(int(path.read_text()) - _number_after(used, path.with_name("memory.stat")))
    return min(found)


def _number_after(name: str, path: Path) -> int:
    words = path.read_text().split()
    return int(words[words.index(name) + 1])


def _round_up(number: int, multiple: int) -> int:
    return number + -number % multiple
