"""Report a training program's crash by exception type, file and line only, since its message could name a patient."""

from __future__ import annotations

import math
from dataclasses import dataclass

from fedward_protocol.bundle import path_in_bundle
from fedward_protocol.plan import Model
from fedward_protocol.reasons import Reason, RefusedError

EXCEPTIONS = (
    "AssertionError",
    "AttributeError",
    "Exception",
    "FileNotFoundError",
    "ImportError",
    "IndexError",
    "KeyError",
    "MemoryError",
    "ModuleNotFoundError",
    "NameError",
    "NotImplementedError",
    "OSError",
    "PermissionError",
    "RefusedError",
    "RuntimeError",
    "StopIteration",
    "SystemExit",
    "TypeError",
    "ValueError",
    "ZeroDivisionError",
)
"""The exception types that a site may report to the hub. Any other is reported as its nearest listed base class."""
MOST_REPORTS = 3
"""The most crash locations that a site sends to the hub in one job, over all attempts and including repeats.

It is more than one because the program may crash elsewhere after a repair.
"""


@dataclass(frozen=True, slots=True)
class CrashPlace:
    """An exception's type, and the file and line of the job's code at which it was raised."""

    exception: str
    file: str
    line: int

    def __str__(self) -> str:
        return f"{self.exception} in {self.file}, line {self.line}"

    def is_in(self, model: Model) -> bool:
        """Return whether the exception type may be reported, and the job's code has this file and this line."""
        return self.exception in EXCEPTIONS and 1 <= self.line <= code_lines(model).get(self.file, 0)


class CrashedError(RefusedError):
    """A training program has crashed, and the exception type, file and line are known."""

    def __init__(self, detail: str, place: CrashPlace) -> None:
        super().__init__(Reason.TRAINING_FAILED, detail)
        self.place = place


def code_lines(model: Model) -> dict[str, int]:
    """Return the number of lines of each Python file that a plan carries, by its path."""
    texts = model.script.paths() if model.script else {}
    if model.bundle is not None:
        texts = {str(path_in_bundle(key)): text for key, text in model.bundle.files.items()}
    # As bytes, a text is split only where Python ends a line.
    counts = {path: len(text.encode(errors="replace").splitlines()) for path, text in texts.items()}
    return {path: count for path, count in counts.items() if path.endswith(".py") and count}


def most_bits(model: Model) -> int:
    """Return how many bits malicious code can leak from one site in one job by choosing how and where it crashes."""
    choices = len(EXCEPTIONS) * sum(code_lines(model).values())
    return math.ceil(MOST_REPORTS * math.log2(choices + 1))
