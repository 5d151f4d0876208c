"""Choose a training program's working folder, and list the imported modules that its job does not include."""

from __future__ import annotations

import ast
import os
import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from fedward.job_file import Job

LEFT_BEHIND = "modules-left-behind"
"""The name of a file in the state folder, which lists the imported modules that a hospital would not receive."""
_STARTED_IN = "FEDWARD_STARTED_IN"
_LISTS_A_FOLDER = re.compile(r"\b(getcwd|cwd|listdir|Path)\(\)")


def enter(program: Path, job: Job) -> None:
    """Change to a writable folder of this site, unless the program may need files of the current one."""
    script = job.plan["model"].get("script") or {}
    start = Path.cwd()
    os.environ[_STARTED_IN] = str(start)
    if script.get("include"):
        os.chdir(program.parent)
    elif not _may_read(start, script):
        own = job.state / "working-folder"
        own.mkdir(exist_ok=True)
        os.chdir(own)


def note_left_behind(job: Job) -> None:
    """List the modules that were imported from the folder in which the program was started."""
    if _STARTED_IN not in os.environ or not (job.plan["model"].get("script") or {}).get("files"):
        return
    start = Path(os.environ[_STARTED_IN])
    found = []
    for name, module in list(sys.modules.items()):
        file = getattr(module, "__dict__", {}).get("__file__")
        base = start.joinpath(*name.split("."))
        if file in (f"{base}.py", f"{base}/__init__.py") and not name.startswith("fedward"):
            found.append(name)
    if found:
        (job.state / LEFT_BEHIND).write_text("\n".join(sorted(found)))


def _may_read(folder: Path, script: dict[str, Any]) -> bool:
    """Return whether a script may read from its start folder. The root, where a container starts, never counts."""
    sources = script.get("files", {}).values()
    if folder == Path("/"):
        return False
    if not sources or any(map(_LISTS_A_FOLDER.search, sources)):
        return True
    texts = {each.rpartition("=")[2] for each in script.get("args", ())}.union(*map(_strings_in, sources))
    names = {text.removeprefix("./").partition("/")[0] for text in texts} - {""}
    return any(os.path.lexists(folder / name) for name in names)


def _strings_in(source: str) -> Iterator[str]:
    with suppress(SyntaxError, ValueError):
        for node in ast.walk(ast.parse(source.removeprefix("\ufeff"))):
            if isinstance(node, ast.Constant) and isinstance(node.value, str):
                yield node.value
