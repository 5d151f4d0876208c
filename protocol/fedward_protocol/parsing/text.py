"""Turn the bytes of a user's file into text."""

from __future__ import annotations

import re

_ANY_BYTES = "iso-8859-1"
"""Decodes every byte, so that the library never goes on to guess an encoding."""
_DAMAGE = re.compile("[\0\x81\x8d\x8f\x90\x9d]")
"""Matches a zero, or a byte that means nothing in the Western encoding of Windows."""


class NotTextError(ValueError):
    """A file is binary, damaged, or in an encoding that is not read.

    Attributes:
        readable: The text as far as it can be made out, to show what the file is about.
    """

    def __init__(self, text: str) -> None:
        line = text.count("\n", 0, damage.start()) + 1 if (damage := _DAMAGE.search(text)) else 1
        super().__init__(f"is not UTF-8 at line {line}")
        self.readable = text.replace("\0", "")


def decode_text(content: bytes) -> str:
    """Decode Unicode with a byte order mark, UTF-8, or the Western encoding of Windows.

    Raises:
        NotTextError: the content is none of these, or has the zeros that an interrupted copy leaves.
    """
    if content.isascii() and b"\0" not in content:
        # Most files need no library, whose import takes longer than reading them.
        return content.decode("ascii")
    from bs4 import UnicodeDammit

    decoded = UnicodeDammit(content, user_encodings=["utf-8", "windows-1252", _ANY_BYTES])
    text = decoded.unicode_markup or ""
    if "\0" in text or decoded.original_encoding == _ANY_BYTES:
        raise NotTextError(text)
    return text


def readable_text(content: bytes) -> str:
    """Return what can be made out of a piece of a file, or of a damaged one, to search it for words."""
    try:
        return decode_text(content)
    except NotTextError as error:
        return error.readable
