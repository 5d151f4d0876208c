"""Detect the damage for which ITK raises no error and returns arbitrary voxels."""

from __future__ import annotations

import gzip
import io
import re
import zlib
from pathlib import Path

from fedward_imaging.io.formats import ending_of

_HEAD_BYTES = 1 << 20
_CHUNK_BYTES = 1 << 16
_GIPL_HEADER = 256
_MRC_HEADER = 1024


def check_intact(path: Path, count: int, item_size: int) -> None:
    """Raise if a file holds fewer than `count` values of `item_size` bytes, or its checksum is wrong."""
    ending = ending_of(path.name)
    with gzip.open(path) if ending == ".gipl.gz" else path.open("rb") as stream:
        head = stream.read(_HEAD_BYTES)
        size = stream.seek(0, io.SEEK_END)
    if ending in (".mha", ".mhd"):
        available = _inflated_size(path, head)
    elif ending in (".gipl", ".gipl.gz"):
        available = size - _GIPL_HEADER
    elif ending == ".mrc":
        extension = min(int.from_bytes(head[92:96], "little"), int.from_bytes(head[92:96], "big"))
        available = size - _MRC_HEADER - extension
    elif ending == ".vtk":
        available = _vtk_size(path, head, item_size)
    else:
        return
    if available is not None and available < count * item_size:
        raise EOFError


def _vtk_size(path: Path, head: bytes, item_size: int) -> int:
    last_line = re.search(rb"(?im)^(SCALARS.*(\nLOOKUP_TABLE)?|COLOR_SCALARS|VECTORS|TENSORS).*\n", head)
    start = last_line.end() if last_line else 0
    if not re.search(rb"(?im)^ASCII\s*$", head[:start]):
        return path.stat().st_size - start
    with path.open("rb") as stream:
        stream.seek(start)
        return item_size * sum(len(line.split()) for line in stream)


def _inflated_size(path: Path, head: bytes) -> int | None:
    """Return the size of a MetaImage's voxels if they are one compressed stream, else None."""
    last_line = re.search(rb"(?m)^ElementDataFile *=(.*)\n?", head)
    if last_line is None or not re.search(rb"(?im)^CompressedData *= *true", head[: last_line.start()]):
        return None
    name = last_line[1].strip().decode()
    is_local = name.upper() == "LOCAL"
    source = path if is_local else path.parent / name
    if not source.is_file():
        return None
    inflater = zlib.decompressobj(zlib.MAX_WBITS | 32)  # with a zlib or a gzip header
    size = 0
    with source.open("rb") as stream:
        stream.seek(last_line.end() if is_local else 0)
        while not inflater.eof and (chunk := stream.read(_CHUNK_BYTES)):
            size += len(inflater.decompress(chunk))
    return size if inflater.eof else 0
