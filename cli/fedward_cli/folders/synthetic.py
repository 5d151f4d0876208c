"""The marker by which generated scans are recognised, so that output can call them synthetic.

It lists the generated files with their sizes. A folder to which someone has added real scans no longer counts.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

MARKER = ".synthetic"
_DESCRIPTIONS = (".json", ".md")
"""The endings of files that users may add or edit."""


def mark_synthetic(folder: Path) -> None:
    """Record that all files that a folder now contains were generated."""
    sizes = {file.relative_to(folder).as_posix(): file.stat().st_size for file in _data_files(folder)}
    (folder / MARKER).write_text(json.dumps(sizes, indent=0, sort_keys=True) + "\n")


def is_synthetic(path: Path) -> bool:
    """Return whether a file, or everything in a folder, is listed by the marker in or above it."""
    try:
        path = path.resolve()
        root = next((folder for folder in (path, *path.parents) if (folder / MARKER).is_file()), None)
        if root is None:
            return False
        sizes = json.loads((root / MARKER).read_bytes())
        files = list(_data_files(path)) if path.is_dir() else [path]
        if not files or not isinstance(sizes, dict):
            return False
        return all(sizes.get(file.relative_to(root).as_posix()) == file.stat().st_size for file in files)
    except (OSError, ValueError):
        return False


def _data_files(folder: Path) -> Iterator[Path]:
    """Yield the files below a folder that may be scans, and all links, which may lead to scans."""
    for path in folder.rglob("*"):
        may_be_scan = path.is_file() and not path.name.startswith(".") and path.suffix not in _DESCRIPTIONS
        if may_be_scan or path.is_symlink():
            yield path
