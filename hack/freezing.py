"""Turn a folder that a release has written into a sample in `tests/stored/samples`."""

import getpass
import lzma
import shutil
import socket
import tarfile
from pathlib import Path

from hack.releases import ROOT, cache_folder

SAMPLES = ROOT / "tests/stored/samples"
NEUTRAL = Path("/tmp/fedward-sample")
"""Samples are written below this folder, because some stored files contain absolute paths."""
MAX_BYTES = 150_000
_MAX_PLAIN_FILES = 12
_MAX_PLAIN_BYTES = 30_000


def origin(kind: str, name: str) -> Path:
    """Return the folder in which a sample is written."""
    return NEUTRAL / kind / name


def freeze(folder: Path, kind: str, name: str) -> Path:
    """Store a folder as the sample `kind`/`name`: a few small texts as they are, and anything else as one archive.

    Raises:
        ValueError: A file names this machine or its user, or the sample is too large.
    """
    contents = {path: path.read_bytes() for path in folder.rglob("*") if path.is_file() and not path.is_symlink()}
    private = (ROOT, cache_folder(), f"{Path.home()}/", f"{getpass.getuser()}@", f'"{socket.gethostname()}"')
    for path, content in contents.items():
        if found := [str(each) for each in private if str(each).encode() in content]:
            raise ValueError(f"{path} contains {found[0]}")

    plain = SAMPLES / kind / name
    archive = plain.with_name(f"{name}.tar.xz")
    shutil.rmtree(plain, ignore_errors=True)
    archive.unlink(missing_ok=True)
    is_small = len(contents) <= _MAX_PLAIN_FILES and sum(map(len, contents.values())) <= _MAX_PLAIN_BYTES
    if is_small and all(map(_is_text, contents.values())):
        return shutil.copytree(folder, plain)
    archive.parent.mkdir(parents=True, exist_ok=True)
    with tarfile.open(archive, "w:xz", preset=9 | lzma.PRESET_EXTREME) as tar:
        for path in sorted(folder.iterdir()):
            tar.add(path, path.name, filter=_without_owner)
    if (size := archive.stat().st_size) > MAX_BYTES:
        archive.unlink()
        raise ValueError(f"{archive} would have {size} bytes, and the limit is {MAX_BYTES}")
    return archive


def _is_text(content: bytes) -> bool:
    # Git may change line ends, which digests cover.
    return b"\0" not in content and b"\r" not in content and content.decode(errors="ignore").encode() == content


def _without_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    return member
