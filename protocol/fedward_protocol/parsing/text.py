"""Turn the bytes of a user's file into text."""

from __future__ import annotations

import re

SAVE_AS_UTF8 = 'check its special characters in an editor, and save it as UTF-8 (in Excel, as "CSV UTF-8")'

_ANY_BYTES = "iso-8859-1"
"""Decodes every byte, so that the library never goes on to guess an encoding."""
_NOT_WESTERN = re.compile("[\x81\x8d\x8f\x90\x9d]|[\xc0-\xff]{4}")
"""Matches a byte that means nothing in the Western encoding of Windows, or a word of another alphabet read in it."""
_ESCAPED = re.compile("[\udc80-\udcff]")
"""Matches what "surrogateescape" makes of a byte that is not UTF-8."""
_NARROW_LINE_END = re.compile("\u0a0d|[\u0a20-\u0a7f]\\Z")
"""Matches the end of a line in single bytes that was appended to UTF-16."""


class NotTextError(ValueError):
    """A file is binary, damaged, or in an encoding that is not read.

    Attributes:
        readable: The text as far as it can be made out, to show what the file is about.
    """

    def __init__(self, cause: str, text: str, position: int) -> None:
        line = text.count("\n", 0, position) + 1
        super().__init__(f"{cause} at line {line}")
        self.readable = text.replace("\0", "")


class EncodingError(NotTextError):
    """A text is whole, but only a guess could tell what its special characters are."""


def decode_text(content: bytes) -> str:
    """Decode Unicode with a byte order mark, UTF-8, or the Western encoding of Windows, in which Excel saves CSV.

    Raises:
        EncodingError: the content mixes these, or is evidently in another encoding.
        NotTextError: it has zeros, as a binary file or an interrupted copy has.
    """
    if content.isascii() and b"\0" not in content:
        # Most files need no library, whose import takes longer than reading them.
        return content.decode("ascii")
    from bs4 import UnicodeDammit

    decoded = UnicodeDammit(content, user_encodings=["utf-8", "windows-1252", _ANY_BYTES])
    text = decoded.unicode_markup or ""
    if "\0" in text:
        raise NotTextError("is not UTF-8", text, text.index("\0"))
    if decoded.original_encoding in ("windows-1252", _ANY_BYTES):
        _check_western(content, text)
    elif decoded.original_encoding == "utf-16le" and (appended := _NARROW_LINE_END.search(text)):
        raise EncodingError("mixes UTF-16 with another encoding", text, appended.start())
    return text


def _check_western(content: bytes, text: str) -> None:
    """Refuse a content that is not UTF-8 if it shows that `text`, its Western reading, is wrong too."""
    if not content.decode("utf-8", "ignore").isascii():
        escaped = content.decode("utf-8-sig", "surrogateescape")
        readable = _ESCAPED.sub(lambda byte: chr(ord(byte[0]) & 0xFF), escaped)
        first = _ESCAPED.search(escaped)
        raise EncodingError("mixes UTF-8 with another encoding", readable, first.start() if first else 0)
    if foreign := _NOT_WESTERN.search(text):
        raise EncodingError("is neither UTF-8 nor Windows-1252", text, foreign.start())


def readable_text(content: bytes) -> str:
    """Return what can be made out of a piece of a file, or of a damaged one, to search it for words."""
    try:
        return decode_text(content)
    except NotTextError as error:
        return error.readable
