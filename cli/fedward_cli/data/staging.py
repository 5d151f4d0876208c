"""Write the sites of `data split` all or not at all, and clear away what a killed command has left."""

from __future__ import annotations

import fcntl
import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from fedward_cli.data.copies import unmark_deleted_copy
from fedward_cli.errors import InputError

_PREFIX = ".incomplete-"
_RANDOM_LETTERS = 8
_MOVING = ".moving"
"""Lists the folders that are being moved into place, so that those which have arrived count as remnants too."""


@contextmanager
def staged(out: Path) -> Iterator[Path]:
    """Yield a hidden folder, whose sub-folders are moved into `out` if the block succeeds.

    Raises:
        InputError: Another command is writing into `out`, or has filled it meanwhile.
    """
    out.mkdir(parents=True, exist_ok=True)
    with _locked(out):
        check_empty(out)
        staging = Path(tempfile.mkdtemp(prefix=_PREFIX, dir=out))
        try:
            yield staging
            names = [path.name for path in staging.iterdir()]
            (staging / _MOVING).write_text("\n".join(names), encoding="utf-8")
            for name in names:
                (staging / name).rename(out / name)
            (staging / _MOVING).unlink()
        finally:
            _discard(staging)


def remove_remnants(out: Path) -> None:
    """Delete the copies that a killed command has left in `out`, and the record of sites that have been deleted.

    Nothing is deleted if the folder holds anything else, because it may then be the wrong one.

    Raises:
        InputError: The command is still running.
    """
    if out.is_dir():
        with _locked(out):
            stagings = list(out.glob(f"{_PREFIX}{'[a-z0-9_]' * _RANDOM_LETTERS}/"))
            if set(out.iterdir()) == {path for each in stagings for path in (each, *_arrived(each))}:
                for staging in stagings:
                    _discard(staging)
            unmark_deleted_copy(out)


def check_empty(out: Path) -> None:
    """Raise an InputError unless `out` is a new or an empty folder."""
    if out.exists() and (not out.is_dir() or any(out.iterdir())):
        raise InputError(f"{out}: exists and is not an empty folder; nothing is overwritten, so choose another")


def _arrived(staging: Path) -> list[Path]:
    """Return the sites that an unfinished command has moved into place already."""
    if not (staging / _MOVING).exists():
        return []
    names = (staging / _MOVING).read_text(encoding="utf-8").splitlines()
    return [path for path in staging.parent.iterdir() if path.name in names and not (staging / path.name).exists()]


def _discard(staging: Path) -> None:
    for site in _arrived(staging):
        shutil.rmtree(site)
    shutil.rmtree(staging)


@contextmanager
def _locked(out: Path) -> Iterator[None]:
    """Lock the folder itself, because a lock file would stay among the sites."""
    handle = os.open(out, os.O_RDONLY)
    try:
        try:
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise InputError(f"{out}: another command is copying sites into it; choose another folder") from error
        except OSError:
            pass  # some network file systems cannot lock a folder
        yield
    finally:
        os.close(handle)
