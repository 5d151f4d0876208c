"""Copy the files of an audit log through a pipe between `fedward audit` and the gateway's pod.

The files' sizes are sent first, so the receiver knows where they end although the pipe stays open.
"""

from __future__ import annotations

import hashlib
import json
from pathlib import Path
from typing import IO

from fedward_protocol.files import digest_file, replacing
from fedward_protocol.tensors import CHUNK


def log_files(folder: Path) -> list[Path]:
    return sorted(folder.glob("*.jsonl"))


def digest_log(folder: Path) -> str:
    """Return a digest of the names and bytes of a log's files, which also identifies a damaged log."""
    listing = "".join(f"{digest_file(path).digest.hex()}  {path.name}\n" for path in log_files(folder))
    return hashlib.sha256(listing.encode()).hexdigest()


def send_log(folder: Path, stream: IO[bytes]) -> None:
    """Write a line with the files' names and sizes, and then their bytes. The files must not change meanwhile."""
    sizes = {path.name: path.stat().st_size for path in log_files(folder)}
    stream.write(json.dumps(sizes).encode() + b"\n")
    for name, size in sizes.items():
        with (folder / name).open("rb") as file:
            _copy(file, stream, size)
    stream.flush()


def receive_log(stream: IO[bytes], folder: Path) -> None:
    """Store what `send_log` has written; it is on disk when this returns.

    Raises:
        ValueError: the stream ends early.
    """
    for name, size in json.loads(stream.readline()).items():
        with replacing(folder / Path(name).name) as file:
            _copy(stream, file, size)


def _copy(source: IO[bytes], target: IO[bytes], nbytes: int) -> None:
    while nbytes:
        if not (chunk := source.read(min(nbytes, CHUNK))):
            raise ValueError("the audit log was not copied completely")
        target.write(chunk)
        nbytes -= len(chunk)
