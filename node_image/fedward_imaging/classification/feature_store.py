"""Keep the features of pictures on disk, so that a restarted trainer does not compute them again."""

from __future__ import annotations

import hashlib
import logging
import sqlite3
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import numpy as np
import torch
from numpy.typing import NDArray

_log = logging.getLogger(__name__)


class FeatureStore:
    """An on-disk cache of the features that a network has computed from each case's images.

    The key is a hash of the images, so no case or patient name is stored. If the file is damaged or the disk is full,
    the features are computed without being cached. Use the store from one thread at a time.

    Args:
        path: the file.
        network: identifies what computes the features.
    """

    def __init__(self, path: Path, network: bytes) -> None:
        self._path = path
        self._network = network
        self._used: set[bytes] = set()
        self._database: sqlite3.Connection | None = None
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            self._database = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
            self._database.execute("PRAGMA synchronous = OFF")
            self._database.execute("PRAGMA secure_delete = ON")
            self._database.execute("CREATE TABLE IF NOT EXISTS features (key BLOB PRIMARY KEY, value, checksum)")
        except (OSError, sqlite3.Error) as error:
            self._give_up(error)

    def features(
        self, pictures: torch.Tensor, compute: Callable[[torch.Tensor], NDArray[np.float32]]
    ) -> NDArray[np.float32]:
        """Return the stored features of a case's pictures, or compute and store them."""
        key = hashlib.sha256(self._network + pictures.numpy().tobytes()).digest()
        self._used.add(key)
        for value, checksum in self._execute("SELECT value, checksum FROM features WHERE key = ?", key):
            if hashlib.sha256(value).digest() == checksum:
                return np.frombuffer(value, np.float32)
        features = compute(pictures)
        value = features.tobytes()
        self._execute("REPLACE INTO features VALUES (?, ?, ?)", key, value, hashlib.sha256(value).digest())
        return features

    def drop_unused(self) -> None:
        """Delete the features of cases that have left the data set, such as those of patients who opted out."""
        for (key,) in self._execute("SELECT key FROM features"):
            if key not in self._used:
                self._execute("DELETE FROM features WHERE key = ?", key)

    def delete(self) -> None:
        """Delete the file."""
        if self._database:
            self._database.close()
        self._database = None
        with suppress(OSError):
            self._path.unlink(missing_ok=True)

    def _execute(self, statement: str, *values: bytes) -> list[tuple[bytes, ...]]:
        try:
            return self._database.execute(statement, values).fetchall() if self._database else []
        except sqlite3.Error as error:
            self._give_up(error)
            return []

    def _give_up(self, error: Exception) -> None:
        _log.warning("features are not kept on disk, so a restart computes them again: %s", error)
        self.delete()
