"""Find the line of the job's own code at which a training program failed."""

from __future__ import annotations

import json
import os
import re
import traceback
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path

from fedward_protocol.crashes import EXCEPTIONS, CrashPlace

_FILE = "crash.json"
_FROM_WORKER = re.compile(r"Caught \w+ in [^\n]+\nOriginal (?=Traceback)")
_TRACEBACK = re.compile(r"^Traceback \(most recent call last\):\n((?:  .*\n)+)([\w.]*)", re.MULTILINE)
_FRAME = re.compile(r'^  File "(.+)", line (\d+), in ', re.MULTILINE)
_UNRELATED = "\nDuring handling of the above exception, another exception occurred:\n"


def find_place(error: BaseException, code: Path) -> CrashPlace | None:
    """Return the file and line at which the code in the folder `code` raised an error; None if it was not involved.

    Of a chain of exceptions, the earliest one that passed through that code counts, with its innermost frame there.
    """
    root = os.path.realpath(code)
    for cause in reversed(_causes(error)):
        for exception, name, line in _frames(cause):
            file = Path(os.path.realpath(name))
            if file.suffix == ".py" and file.is_relative_to(root) and file.exists():
                return CrashPlace(exception, file.relative_to(root).as_posix(), line)
    return None


def write_place(folder: Path, place: CrashPlace | None) -> None:
    """Write the file and line of a crash into `folder`, unless another process of the program has done so already.

    The first process to fail shows the cause; the others fail as a consequence.
    """
    if place is not None:
        with suppress(OSError), (folder / _FILE).open("x") as file:
            json.dump(asdict(place), file)


def read_place(folder: Path) -> CrashPlace | None:
    """Return the file and line of a crash that `write_place` has stored in `folder`; None if there are none."""
    with suppress(OSError, ValueError, TypeError):
        return CrashPlace(**json.loads((folder / _FILE).read_text()))
    return None


def _frames(error: BaseException) -> Iterator[tuple[str, str, int]]:
    """Yield the reportable exception type, the file and the line of each frame of an error, the innermost first.

    PyTorch raises the error of a DataLoader's worker again in the main process, with the worker's frames as text.
    """
    listed = next((kind.__name__ for kind in type(error).__mro__ if kind.__name__ in EXCEPTIONS), "Exception")
    text = error.args[0] if error.args and isinstance(error.args[0], str) else ""
    if heading := _FROM_WORKER.match(text):
        chain = text[heading.end() :].rpartition(_UNRELATED)[2]
        for frames, exception in _TRACEBACK.findall(chain):
            for name, number in reversed(_FRAME.findall(frames)):
                yield exception if exception in EXCEPTIONS else listed, name, int(number)
    for frame, line in reversed(list(traceback.walk_tb(error.__traceback__))):
        yield listed, frame.f_code.co_filename, line or 0


def _causes(error: BaseException) -> list[BaseException]:
    """Return an exception, followed by the chain of exceptions that caused it.

    The real cause is often further down: MONAI wraps the error of a transform, and Hydra exits after printing one.
    """
    chain = [error]
    while True:
        cause = error.__context__ if isinstance(error, SystemExit) else error.__cause__
        if cause is None or cause in chain:
            return chain
        chain.append(cause)
        error = cause
