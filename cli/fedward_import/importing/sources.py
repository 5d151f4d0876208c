"""List the files of an export: a folder tree, a zip archive, or a tree with archives in it."""

from __future__ import annotations

import os
import zipfile
from collections.abc import Callable, Iterator
from pathlib import Path

from fedward_import.dicom.files import Member, Source
from fedward_protocol.datasets.walking import walk_folders

MAX_MEMBERS = 500_000
MAX_MEMBER_NBYTES = 4 << 30
MAX_RATIO = 100
_SMALL_NBYTES = 1 << 30
"""The unpacked size up to which any compression ratio is accepted, because masks shrink a thousandfold."""
_MAX_DIRECTORY_NBYTES = 256 << 20
_ARCHIVES = (".zip", ".tar", ".tar.gz", ".tgz", ".tar.bz2", ".tar.xz", ".7z", ".rar", ".iso", ".dcm.gz")
_UNPACK = "unpack it first if you trust it"

OnProblem = Callable[[str, str], None]
"""Called with a path and the reason why it is not read."""


def export_of(path: Path) -> Path:
    """Return the folder that contains `path` if that is a DICOMDIR file, and otherwise `path` itself.

    A DICOMDIR holds no images. It only lists the files of a disc.
    """
    return path.parent if path.stem.upper() == "DICOMDIR" and path.suffix != ".zip" and path.is_file() else path


def list_sources(path: Path, on_problem: OnProblem) -> Iterator[Source]:
    """Yield every file, in a fixed order. Archives are read in place, so the paths in them are never written to."""
    path = export_of(path)
    for file in _walk(path, on_problem) if path.is_dir() else [path]:
        if not os.access(file, os.R_OK):
            on_problem(str(file), "a file cannot be opened; correct its permissions, or the link to it")
        elif not file.is_file() or file.name.startswith("._"):  # a pipe would block; macOS adds the others
            continue
        elif file.suffix.lower() == ".zip" or (file == path and zipfile.is_zipfile(file)):
            yield from _members(file, on_problem)
        elif file.name.lower().endswith(_ARCHIVES):
            on_problem(str(file), "of archives, only zip is read; unpack this one first")
        else:
            yield file


def _walk(root: Path, on_problem: OnProblem) -> Iterator[Path]:
    def report(error: OSError) -> None:
        on_problem(error.filename, "a folder cannot be opened; correct its permissions")

    for folder, names in walk_folders(root, report, with_hidden=True):
        yield from (folder / name for name in names)


def _members(archive: Path, on_problem: OnProblem) -> Iterator[Member]:
    try:
        names = _checked_names(archive)
    except _LimitError as error:
        on_problem(str(archive), f"a zip archive {error}; {_UNPACK}")
        return
    except (zipfile.BadZipFile, OSError, ValueError, NotImplementedError):
        on_problem(str(archive), "a zip archive is cut short or damaged; copy it again")
        return
    for name in names:
        if name.lower().endswith(_ARCHIVES):
            on_problem(f"{archive}/{name}", "an archive inside an archive is not read; unpack the outer one first")
        else:
            yield Member(archive, name)


class _LimitError(Exception):
    """An archive exceeds a limit on its size, its members or its compression ratio."""


def _checked_names(archive: Path) -> list[str]:
    with archive.open("rb") as file:
        # ZipFile loads the whole directory, and offers no public way to learn its size before.
        end = vars(zipfile)["_EndRecData"](file)
        count, directory_nbytes = end[4:6] if end else (0, 0)
        if count > MAX_MEMBERS or directory_nbytes > _MAX_DIRECTORY_NBYTES:
            raise _LimitError(f"has more than {MAX_MEMBERS:,} files")
        with zipfile.ZipFile(file) as opened:
            members = [each for each in opened.infolist() if not each.filename.endswith("/")]
    if any(each.flag_bits & 1 for each in members):
        raise _LimitError("is encrypted")
    if any(each.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED) for each in members):
        raise _LimitError("uses another compression than deflate")
    if any(each.file_size > MAX_MEMBER_NBYTES for each in members):
        raise _LimitError(f"has a file of more than {MAX_MEMBER_NBYTES >> 30} GiB")
    if sum(each.file_size for each in members) > max(_SMALL_NBYTES, MAX_RATIO * archive.stat().st_size):
        raise _LimitError(f"unpacks to more than {MAX_RATIO} times its size")
    names = {each.filename for each in members}
    if len({(each.filename, each.CRC) for each in members}) > len(names):
        raise _LimitError("has different files of the same name")
    return sorted(name for name in names if not name.startswith("__MACOSX/"))
