"""Updates on disk: resumable, checked by digest, kept until the round is aggregated."""

from __future__ import annotations

import copy
import hashlib
import os
import shutil
import threading
from collections.abc import Collection
from pathlib import Path

from fedward_protocol.files import refusing_when_full, start_writeback, sync_directory
from fedward_protocol.reasons import Reason, RefusedError


class Disk:
    """The file operations of uploads, which tests replace to simulate a full disk."""

    def write(self, fd: int, data: bytes, offset: int) -> None:
        """Write all of `data` at `offset`."""
        view = memoryview(data)
        while view:
            count = os.pwrite(fd, view, offset)
            view = view[count:]
            offset += count

    def free(self, path: Path) -> int:
        """Return the free bytes on the disk of `path`."""
        return shutil.disk_usage(path).free


class Uploads:
    """Stores the sites' updates under `root`, in a folder for each attempt and round, and a file for each site.

    An update counts as complete only once the job's journal of events records it. Until then, the file's length is the
    offset at which its upload resumes. The methods block, and may be called from several threads.
    """

    def __init__(self, root: Path, disk: Disk | None = None) -> None:
        self._root = root
        self._disk = disk or Disk()
        self._uploads: dict[Path, Upload] = {}
        """The latest upload of each site in each round, by the path without the digest."""
        self._lock = threading.Lock()
        root.mkdir(parents=True, exist_ok=True)

    def path(self, attempt: int, round_number: int, site: str, digest: bytes) -> Path:
        """Return the file of an update."""
        return self._root / f"{attempt}-{round_number}" / f"{site}.{digest.hex()}"

    def open(self, attempt: int, round_number: int, site: str, digest: bytes, nbytes: int, reserve: int = 0) -> Upload:
        """Begin or resume an upload; another stream that still sends the same update is cut off.

        A different, incomplete update of this site and round is deleted. A complete one stays, and this one is refused.

        Args:
            attempt: the job's attempt.
            round_number: the round, counted from 1.
            site: the sender.
            digest: SHA-256 of the whole file.
            nbytes: the length of the whole file.
            reserve: bytes that must stay free for the models that are made from the updates.

        Raises:
            RefusedError: STORAGE_FULL; ALREADY_SUBMITTED, another update is complete.
        """
        path = self.path(attempt, round_number, site, digest)
        key = path.with_name(site)
        with self._lock, refusing_when_full():
            before = self._uploads.get(key)
            if before is not None and (before.path, before.nbytes) != (path, nbytes):
                before.delete_incomplete()
                before = None
            if before is None or before.is_closed:
                upload = self._create(path, site, digest, nbytes)
            else:
                upload = before.resume()
            self._uploads[key] = upload
        room = self._disk.free(self._root) - reserve
        remaining = nbytes - upload.offset
        if remaining > room:
            raise RefusedError(Reason.STORAGE_FULL, f"{remaining} bytes to come, room for {max(0, room)}")
        return upload

    def _create(self, path: Path, site: str, digest: bytes, nbytes: int) -> Upload:
        if not path.parent.is_dir():
            path.parent.mkdir()
            sync_directory(self._root)
        for stale in path.parent.glob(f"{site}.*"):
            if stale != path:
                stale.unlink()
        return Upload(path, digest, nbytes, self._disk)

    def keep(self, rounds: Collection[tuple[int, int]]) -> None:
        """Delete all updates but those of these (attempt, round) pairs; uploads of others are cut off."""
        kept = {self._root / f"{attempt}-{round_number}" for attempt, round_number in rounds}
        with self._lock:
            for key in [key for key in self._uploads if key.parent not in kept]:
                self._uploads.pop(key).close()
            for folder in self._root.iterdir():
                if folder not in kept:
                    shutil.rmtree(folder, ignore_errors=True)

    def nbytes(self) -> int:
        """Return the bytes of all updates."""
        total = 0
        for path in self._root.glob("*/*"):
            try:
                total += path.stat().st_size
            except FileNotFoundError:  # deleted meanwhile
                continue
        return total


class Upload:
    """An update file that one stream is writing, with the SHA-256 of the bytes received so far."""

    def __init__(self, path: Path, digest: bytes, nbytes: int, disk: Disk) -> None:
        self.path = path
        self.digest = digest
        self.nbytes = nbytes
        self.offset = 0
        """Where the next chunk must start."""
        self._is_finished = False
        self._disk = disk
        self._lock = threading.Lock()
        self._hash = hashlib.sha256()
        self._fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        if os.fstat(self._fd).st_size > nbytes:
            os.ftruncate(self._fd, 0)  # it cannot be the beginning of this update
        # Hash what an earlier stream or process has written, so that the upload resumes after it.
        while data := os.pread(self._fd, 1 << 20, self.offset):
            self._hash.update(data)
            self.offset += len(data)

    @property
    def is_closed(self) -> bool:
        """Whether the upload was closed before it was complete."""
        return self._fd < 0 and not self._is_finished

    def resume(self) -> Upload:
        """Hand the upload over to another stream, and return its new handle; a finished upload returns itself."""
        with self._lock:
            if self._is_finished:
                return self
            successor = copy.copy(self)
            successor._lock = threading.Lock()
            self._fd = -1
            return successor

    def write(self, offset: int, data: bytes) -> None:
        """Append a chunk.

        Raises:
            RefusedError: WRONG_OFFSET, it does not start where the last one ended, or another stream has taken over;
                MALFORMED, there are more bytes than were announced; STORAGE_FULL, and the chunk may be sent again.
        """
        with self._lock:
            self._check_open()
            if offset != self.offset:
                raise RefusedError(Reason.WRONG_OFFSET, f"it starts at {offset}, not at {self.offset}")
            if offset + len(data) > self.nbytes:
                raise RefusedError(Reason.MALFORMED, f"more than the {self.nbytes} bytes that were announced")
            try:
                with refusing_when_full():
                    self._disk.write(self._fd, data, offset)
            except BaseException:
                os.ftruncate(self._fd, self.offset)  # the file's length must stay the offset at which to resume
                raise
            start_writeback(self._fd, offset, len(data))
            self._hash.update(data)
            self.offset += len(data)

    def finish(self, digest: bytes | None = None) -> None:
        """Check the digest and make the file durable; from here on no other update can replace it.

        `digest` is that of an update which was masked while it was sent, so that its header could not have it.

        Raises:
            RefusedError: WRONG_DIGEST, and the file is deleted, so that it can be sent again; STORAGE_FULL.
        """
        with self._lock:
            if self._is_finished:  # by another stream with the same update
                return
            self._check_open()
            if self._hash.digest() != (self.digest if digest is None else digest):
                self._delete()
                raise RefusedError(Reason.WRONG_DIGEST, f"they have {self._hash.hexdigest()}")
            with refusing_when_full():
                os.fsync(self._fd)
                sync_directory(self.path.parent)
            self._is_finished = True
            self._close()

    def reopen(self) -> None:
        """Mark this upload as unfinished again, so that another can replace it if its arrival was not recorded."""
        self._is_finished = False

    def discard(self) -> None:
        """Delete a finished update that was refused."""
        with self._lock:
            self._is_finished = False
            self._delete()

    def delete_incomplete(self) -> None:
        """Delete this incomplete update, so that another can replace it.

        Raises:
            RefusedError: ALREADY_SUBMITTED, it is complete.
        """
        with self._lock:
            if self._is_finished:
                raise RefusedError(Reason.ALREADY_SUBMITTED, "another update of the site is complete")
            self._delete()

    def close(self) -> None:
        """Close the file without deleting it."""
        with self._lock:
            self._close()

    def _check_open(self) -> None:
        if self._fd < 0:
            raise RefusedError(Reason.WRONG_OFFSET, "another stream has taken this update over")

    def _delete(self) -> None:
        self.path.unlink(missing_ok=True)
        self._close()

    def _close(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1
