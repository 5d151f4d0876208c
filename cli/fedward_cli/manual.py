"""Read the manual and copy the examples, both of which the wheel contains."""

from __future__ import annotations

import re
import shutil
from pathlib import Path, PurePosixPath

from fedward_cli.errors import InputError

_PACKAGE = Path(__file__).parent
_CODE_OR_HEADING = re.compile(r"^```.*?^```|^(?P<level>#+) (?P<title>[^\n]+)", re.MULTILINE | re.DOTALL)
"""Blocks of code match too, so that a comment in one is not taken for a heading."""


def read_page(link: str) -> str:
    """Return the Markdown of a page, or of one section if the link has its anchor.

    Only the file's name counts, so a relative link works as it stands on another page.

    Raises:
        InputError: the manual has no such page.
    """
    path, _, anchor = link.partition("#")
    name = PurePosixPath(path).stem
    pages = {page.stem: page for page in _folder("docs").rglob("*.md")}
    if name not in pages:
        raise InputError(f"the manual has no page {path}; `fedward manual` lists the pages")
    text = pages[name].read_text(encoding="utf-8")
    # A site of another release may name a section that this manual lacks.
    return _section(text, anchor) or text


def copy_examples(out: Path) -> int:
    """Copy the examples that `out` lacks into it, and return the number of new files."""
    source = _folder("examples")
    copied = 0
    for file in sorted(source.rglob("*")):
        relative = file.relative_to(source)
        target = out / relative
        if file.is_dir() or "__pycache__" in relative.parts or target.exists():
            continue
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(file, target)
        copied += 1
    return copied


def _folder(name: str) -> Path:
    """Return a folder of the repository. A wheel has it in this package, and an editable installation in its clone."""
    if (_PACKAGE / name).is_dir():
        return _PACKAGE / name
    clone = _PACKAGE.parents[1]
    if (clone / "pyproject.toml").is_file() and (clone / name).is_dir():
        return clone / name
    raise InputError(f"Fedward's container images have no {name}; run this command where pip has installed Fedward")


def _section(text: str, anchor: str) -> str | None:
    """Return the section whose heading has an anchor, with its subsections."""
    start = None
    for heading in _CODE_OR_HEADING.finditer(text):
        if heading["title"] is None:
            continue
        if start is None:
            slug = re.sub(r"[^\w\- ]", "", heading["title"]).lower().replace(" ", "-")
            if slug == anchor:
                start = heading
        elif len(heading["level"]) <= len(start["level"]):
            return text[start.start() : heading.start()]
    return text[start.start() :] if start else None
