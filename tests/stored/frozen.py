"""Open the samples that the releases have written."""

import json
import re
import shutil
import tarfile
from pathlib import Path

from hack.freezing import SAMPLES, origin

_ARCHIVE = ".tar.xz"


def samples(kind: str) -> list[str]:
    """Return the names of a format's samples, the oldest release first."""
    names = [path.name.removesuffix(_ARCHIVE) for path in (SAMPLES / kind).iterdir()]
    return sorted(names, key=lambda name: ([int(number) for number in re.findall(r"\d+", name)[:2]], name))


def restore(kind: str, name: str, folder: Path) -> Path:
    """Copy a sample into a folder, byte for byte, and return that folder."""
    plain = SAMPLES / kind / name
    if plain.is_dir():
        return shutil.copytree(plain, folder, dirs_exist_ok=True)
    with tarfile.open(plain.with_name(name + _ARCHIVE)) as tar:
        tar.extraction_filter = getattr(tarfile, "fully_trusted_filter", None)  # absent before Python 3.11.4
        tar.extractall(folder)
    return folder


def relocate(kind: str, name: str, folder: Path, *patterns: str) -> None:
    """Make the files of a restored sample that match the patterns read as if they had been written in `folder`."""
    for path in (path for pattern in patterns for path in folder.glob(pattern)):
        path.write_bytes(path.read_bytes().replace(bytes(origin(kind, name)), bytes(folder)))


def expected(folder: Path):
    """Return the values that the release itself computed from a restored sample."""
    return json.loads((folder / "expected.json").read_text("utf-8"))
