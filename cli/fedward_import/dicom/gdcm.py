"""Decode JPEG with SimpleITK's GDCM in a child process, because a damaged stream can crash it."""

from __future__ import annotations

import atexit
import os
import pickle
import re
import signal
import subprocess
import sys
from contextlib import suppress
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import NDArray

from fedward_import.dicom.errors import DicomError

if TYPE_CHECKING:
    from pydicom.dataset import Dataset

_CORRUPT = re.compile(rb"Corrupt JPEG data: (?!\d extraneous)|Premature end|Must downscale")
"""The JPEG library prints these and returns wrong pixels. A few extraneous bytes are padding."""
_FRAME = "frame.dcm"
_MESSAGES = "messages"


def decompress_with_gdcm(image: Dataset) -> NDArray[Any]:
    """Return the pixels of a single frame. Not for use from several threads."""
    try:
        with TemporaryDirectory() as name:
            folder = Path(name)
            image.save_as(folder / _FRAME, enforce_file_format=True)
            values = _request(folder)
            if not (folder / _MESSAGES).exists():
                raise DicomError("the JPEG decoder did not run; check memory, the limit on processes, and SimpleITK")
            if values is None or _CORRUPT.search((folder / _MESSAGES).read_bytes()):
                raise DicomError("a file's compressed pixels are damaged; copy or export it again")
            return values
    except OSError as error:
        raise DicomError("decoding JPEG needs a temporary file; set TMPDIR to a writable folder") from error


def _request(folder: Path) -> NDArray[Any] | None:
    """Have the child process decode the frame in `folder`. If it dies, return None; the next call starts another."""
    try:
        child = _child(os.getpid())
    except OSError:
        return None
    assert child.stdin is not None
    assert child.stdout is not None
    try:
        pickle.dump(folder, child.stdin)
        child.stdin.flush()
        return np.asarray(pickle.load(child.stdout))  # noqa: S301 - from our own child
    except (BrokenPipeError, EOFError, pickle.UnpicklingError):
        _stop(child)
        _child.cache_clear()
        return None


@cache
def _child(_parent: int) -> subprocess.Popen[bytes]:
    command = [sys.executable, "-P", "-m", __name__]
    child = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)  # noqa: S603
    atexit.register(_stop, child)
    return child


def _stop(child: subprocess.Popen[bytes]) -> None:
    with suppress(BrokenPipeError), child:
        child.kill()


def _serve() -> None:
    """Decode until the parent ends. Any error ends this process too, since its memory may be corrupt."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    import SimpleITK

    with os.fdopen(os.dup(1), "wb") as replies, suppress(EOFError):
        while True:
            folder = pickle.load(sys.stdin.buffer)  # noqa: S301 - from our own parent
            with (folder / _MESSAGES).open("wb") as messages:
                os.dup2(messages.fileno(), 1)
                os.dup2(messages.fileno(), 2)
            decoded = SimpleITK.ReadImage(folder / _FRAME, imageIO="GDCMImageIO")
            pickle.dump(SimpleITK.GetArrayFromImage(decoded), replies)
            replies.flush()


if __name__ == "__main__":
    _serve()
