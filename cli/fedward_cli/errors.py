"""Errors that end a command, and the exit codes of `fedward`."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pydantic import ValidationError

FAILED = 1
"""The exit code if the job failed, or if a check found something wrong."""
BAD_INPUT = 2
"""The exit code for bad input, an unknown job, an unreachable cluster or a missing permission."""
INTERRUPTED = 130


class InputError(Exception):
    """The user's input cannot be used.

    Attributes:
        messages: everything that is wrong; each names the file or option, the field, and what to do.
    """

    def __init__(self, *messages: str) -> None:
        super().__init__("\n".join(messages))
        self.messages = messages


def damaged(where: str, error: ValidationError) -> InputError:
    """Return the error for a run's file that fails validation. `where` is the file's path."""
    first = error.errors()[0]
    field = "".join(f"{part}: " for part in (".".join(map(str, first["loc"])),) if part)
    advice = "the file is damaged, or not from a run; restore it, or name another folder"
    return InputError(f"{where}: {field}{first['msg']}: {advice}")


def printable(text: str) -> str:
    """Remove escape sequences and control characters, except for line feeds and tabs."""
    return re.sub(r"\x1b\[[0-?]*[ -/]*[@-~]|[\x00-\x08\x0b-\x1f\x7f-\x9f]", "", text)


def visible(text: str) -> str:
    """Escape control characters, line breaks and undecodable bytes, so that a name can still be recognised."""
    return "".join(each if each.isprintable() else ascii(each)[1:-1] for each in text)
