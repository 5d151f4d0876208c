"""Stream the single part of a multipart message (RFC 2046).

dicomweb-client holds a part in memory several times, and accepts a message that lacks its closing boundary.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

_MAX_HEAD_BYTES = 1 << 20


def only_part(chunks: Iterable[bytes], boundary: str) -> Iterator[bytes]:
    """Yield the content of a message's only part, in pieces.

    Raises:
        EOFError: the message ends before its closing boundary.
        ValueError: it has no part, or several.
    """
    stream = iter(chunks)
    delimiter = b"\r\n--" + boundary.encode()
    # The first boundary may start the message, or follow a preamble.
    pending = _after(delimiter, b"\r\n", stream)
    pending = _filled(pending, 2, stream)
    if pending.startswith(b"--"):
        raise ValueError("the message has no part")
    pending = _after(b"\r\n\r\n", pending, stream)
    while (end := pending.find(delimiter)) < 0:
        # The delimiter may begin in this piece, and end in the next.
        yield pending[: -len(delimiter)]
        pending = pending[-len(delimiter) :] + _next(stream)
    yield pending[:end]
    if not _filled(pending[end + len(delimiter) :], 2, stream).startswith(b"--"):
        raise ValueError("the message has several parts")
    for _ in stream:  # a connection is used again only if its response was read to the end
        pass


def _after(marker: bytes, pending: bytes, stream: Iterator[bytes]) -> bytes:
    """Read until `marker` has arrived, and return what has arrived behind it."""
    while marker not in pending:
        if len(pending) > _MAX_HEAD_BYTES:
            raise ValueError("the message has no part")
        pending += _next(stream)
    return pending.partition(marker)[2]


def _filled(pending: bytes, size: int, stream: Iterator[bytes]) -> bytes:
    while len(pending) < size:
        pending += _next(stream)
    return pending


def _next(stream: Iterator[bytes]) -> bytes:
    chunk = next(stream, None)
    if chunk is None:
        raise EOFError("the message lacks its closing boundary")
    return chunk
