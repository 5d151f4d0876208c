"""Look up what was computed from a dataset's files, or compute and record it."""

from __future__ import annotations

import os
import weakref
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from contextvars import ContextVar
from functools import lru_cache
from pathlib import Path
from typing import Any, TypeVar, cast

from fedward_imaging.datasets.checking.cache.encoding import decode, encode
from fedward_imaging.datasets.checking.cache.store import Key, Store
from fedward_imaging.datasets.checking.cache.versions import digest_of, file_version, reader_version
from fedward_imaging.datasets.record_location import database_of

_Value = TypeVar("_Value")

_ALL_CASES = b"all cases"
_current: ContextVar[Record | None] = ContextVar("record", default=None)


class Record:
    """The record of the dataset in the folder `root`. It holds digests in place of the names of files."""

    def __init__(self, store: Store, root: Path | None = None) -> None:
        self._store = store
        self._root = root

    def recall(self, key: Key | None, kind: Any) -> Any:
        """Return the recorded value of the type `kind`, or None."""
        stored = self._store.get(key) if key else None
        return decode(kind, stored) if stored else None

    def add(self, key: Key | None, kind: Any, value: object) -> None:
        """Record a value of the type `kind`, unless it has no key."""
        if key and value is not None:
            self._store.put(key, encode(kind, value))

    def once(self, key: Key | None, kind: Any, compute: Callable[[], _Value]) -> _Value:
        """Return the recorded value, or compute and record it. Neither an error nor None is recorded."""
        value = self.recall(key, kind)
        if value is None:
            value = compute()
            self.add(key, kind, value)
        return cast("_Value", value)

    def about_file(self, path: Path, kind: Any, compute: Callable[[Path], _Value]) -> _Value:
        """Return the result of a function that depends on nothing but one image."""
        key = key_of_files(self._root, [path], (compute.__module__, compute.__qualname__))
        return self.once(key, kind, lambda: compute(path))

    def keep_only(self, files: Iterable[Path]) -> None:
        """Erase all that is recorded about other files."""
        self._store.keep_only({_subject(self._root, path) for path in files}, _ALL_CASES)


def key_of_files(root: Path | None, files: Sequence[Path], question: object) -> Key | None:
    """Return the key for a result of a dataset's `files` as they are now; None if it must not be recorded."""
    versions = list(map(file_version, files))
    if not (versions and all(versions)):
        return None
    first, *others = versions
    subject, *names = (_subject(root, path) for path in files)
    return Key(subject, digest_of(question), digest_of(reader_version(), first), digest_of(names, others))


def key_of_all_cases(inputs: bytes) -> Key:
    """Return the key for a result of many cases, given a digest of all that it depends on."""
    return Key(_ALL_CASES, inputs, reader_version())


def _subject(root: Path | None, path: Path) -> bytes:
    return digest_of(str(path).removeprefix(f"{root}{os.sep}") if root else str(path))


@contextmanager
def open_record(root: Path | None) -> Iterator[Record]:
    """Open a dataset's record, which is the `current_record` during the block.

    If it cannot be kept on disk, it lasts as long as this process.
    """
    path = database_of(root) if root else None
    with closing(Store(path)) as store:
        record = Record(store, root) if path and store.is_open else record_in_memory(root)
        token = _current.set(record)
        try:
            yield record
        finally:
            _current.reset(token)


def current_record() -> Record:
    """Return the record of the dataset that this thread is opening, or else one in memory."""
    return _current.get() or record_in_memory()


@lru_cache(maxsize=128)
def record_in_memory(root: Path | None = None) -> Record:
    """Return a record that ends with this process."""
    store = Store()
    record = Record(store, root)
    weakref.finalize(record, store.delete)
    return record
