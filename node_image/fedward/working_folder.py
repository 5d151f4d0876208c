"""Choose a training program's working folder, and note where a local run differs from one at a hospital."""

from __future__ import annotations

import ast
import os
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from fedward.job_file import Job

LEFT_BEHIND = "modules-left-behind"
"""The name of a file in the state folder, which lists the imported modules that a hospital would not receive."""
SHARED = "files-shared"
"""The name of a file in the state folder, which lists what the program has changed in a folder that sites share."""
IN_USERS_FOLDER = "in-users-folder"
"""The name of an empty file in the state folder, which shows that the program could read the user's other files."""
_LISTS_A_FOLDER = ("getcwd", "cwd", "listdir", "Path")
"""The functions that stand for the working folder if they get no argument."""
_TEXT_METHODS = frozenset(
    {
        "count",
        "endswith",
        "find",
        "partition",
        "replace",
        "rfind",
        "rpartition",
        "rsplit",
        "split",
        "startswith",
        "strip",
    }
)


@dataclass(slots=True)
class _Start:
    """The working folder in which this process was started, and what is needed to notice its use by the program.

    Attributes:
        shared: if the program stays in that folder, the modification time of each file that its code may name.
        modules: the number of imported modules at the last check.
    """

    folder: Path | None = None
    shared: dict[str, int] = field(default_factory=dict)
    modules: int = 0


_start = _Start()


def enter(program: Path, job: Job) -> None:
    """Choose the training program's working folder, and change to it.

    That is usually a folder in the site's own state, so that sites on one machine do not overwrite each other's files.
    The program stays in the current folder if it seems to need files there, provided that the folder is writable or the
    program refers to its parent. A script with `include` runs in the folder of its own files.
    """
    script = job.plan["model"].get("script") or {}
    start = _start.folder = Path.cwd()
    if script.get("include"):
        os.chdir(program.parent)
        return
    sources = list(script.get("files", {}).values())
    names = _names_in(sources or [program.read_text(errors="replace")], script.get("args", ()))
    # The root, where a container starts by default, has none of the program's files.
    may_read = start != Path("/") and (not sources or any(os.path.lexists(start / name) for name in names))
    if may_read:
        (job.state / IN_USERS_FOLDER).touch()
    # Links cannot stand in for the folder above.
    if may_read and (os.access(start, os.W_OK) or ".." in names):
        others = (name for name in names - {".", ".."} if not job.state.is_relative_to(start / name))
        _start.shared = {name: _changed_at(start / name) for name in others}
        return
    own = job.state / "working-folder"
    own.mkdir(exist_ok=True)
    for entry in start.iterdir() if may_read else ():
        with suppress(FileExistsError):
            (own / entry.name).symlink_to(entry)
    os.chdir(own)


def note_differences(job: Job) -> None:
    """Record how a local run has relied on the folder that it was started in, which a hospital would not have.

    Two files in the state folder list the modules imported from there, and the files changed there.
    """
    start = _start.folder
    if start is None or not (job.plan["model"].get("script") or {}).get("files"):
        return
    if changed := [name for name, before in _start.shared.items() if _changed_at(start / name) != before]:
        (job.state / SHARED).write_text("\n".join(sorted(changed)))
    if _start.modules != len(sys.modules):
        _start.modules = len(sys.modules)
        if found := sorted(_modules_from(start)):
            (job.state / LEFT_BEHIND).write_text("\n".join(found))


def _modules_from(folder: Path) -> Iterator[str]:
    for name, module in list(sys.modules.items()):
        file = getattr(module, "__dict__", {}).get("__file__")
        if isinstance(file, str) and not name.startswith("fedward"):
            path = file.removesuffix(".py").removesuffix("/__init__")
            if path.removesuffix(name.replace(".", "/")) in (f"{folder}/", f"{folder}/src/"):
                yield name


def _changed_at(path: Path) -> int:
    with suppress(OSError, ValueError):  # most texts of a program name no file
        return path.stat().st_mtime_ns
    return 0


def _names_in(sources: Iterable[str], arguments: Iterable[str]) -> set[str]:
    """Return the file and folder names that a program may use: the first path component of each string and argument."""
    texts = {each.rpartition("=")[2] for each in arguments}.union(*map(_strings_in, sources))
    return {text.removeprefix("./").partition("/")[0] or ("." if text == "./" else "") for text in texts} - {""}


def _strings_in(source: str) -> Iterator[str]:
    """Yield the string literals in a module's source code that could be paths, and "." for the working folder.

    Literals that only serve to process text are skipped, such as the dots in `name.split(".")` and
    `f"{name}.{ending}"`.
    """
    with suppress(SyntaxError, ValueError):
        no_paths: set[ast.AST] = set()
        for node in ast.walk(ast.parse(source.removeprefix("\ufeff"))):
            match node:
                case ast.Call(func=ast.Attribute(attr=name) | ast.Name(id=name), args=[]) if name in _LISTS_A_FOLDER:
                    yield "."
                case ast.Call(func=ast.Attribute(attr=method), args=arguments) if method in _TEXT_METHODS:
                    no_paths.update(arguments)
                case ast.Call(func=ast.Attribute(attr="join", value=separator)):
                    no_paths.add(separator)
                case ast.JoinedStr(values=[_, *others]):
                    no_paths.update(each for each in others if getattr(each, "value", "") == ".")
                case ast.Constant(value=str(text)) if node not in no_paths:
                    yield text
