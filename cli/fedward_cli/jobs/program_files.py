"""Collect the files that are sent to the sites with a training program: its imports, and those of `--include`."""

from __future__ import annotations

import ast
import glob
import os
import re
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from fedward_cli.errors import InputError
from fedward_protocol.bundle import MOST_NBYTES
from fedward_protocol.plan import Script
from fedward_protocol.plan.model import INCLUDED_PATH

_ELSEWHERE = "name weights with --set model.initial.file=FILE, and put other such files into an image"


def included_paths(program: Path, patterns: Sequence[str], data: Collection[Path]) -> list[str]:
    """Return the paths that `--include` names, relative to the program's folder.

    Args:
        program: the entry file.
        patterns: shell patterns of files or folders, from the program's folder or else the working directory.
        data: the sites' folders, resolved.

    Raises:
        InputError: a pattern matches nothing, or matches a file that is outside the program's folder, is a site's data,
            or has an unsupported name.
    """
    root = program.parent.resolve()
    paths: set[str] = set()
    for pattern in patterns:
        matches = list(_matches(root, pattern)) or list(_matches(Path.cwd(), pattern))
        if not matches:
            raise InputError(f"--include {pattern}: matches no file in {root}")
        for file in matches:
            where = f"--include {pattern}: {file}"
            if not file.is_relative_to(root):
                raise InputError(f"{where} is outside the program's folder; name a folder with both as --root")
            if any(file.resolve().is_relative_to(folder) for folder in data):
                raise InputError(f"{where} is a site's data, and would reach every other site; narrow the pattern")
            path = file.relative_to(root).as_posix()
            if not re.fullmatch(INCLUDED_PATH, path):
                raise InputError(f"{where}: rename it with letters, digits and -_. only, and no dot first")
            paths.add(path)
    return sorted(paths)


def _matches(start: Path, pattern: str) -> Iterator[Path]:
    """Yield the files that match a shell pattern, except those in `__pycache__` and in the folders of runs."""
    for match in glob.glob(pattern, root_dir=start, recursive=True):  # noqa: PTH207 - pathlib matches hidden files
        path = Path(os.path.normpath(start / match))
        for file in _matches(path, "*") if path.is_dir() else [path]:
            folders = [each for each in file.parents if not start.is_relative_to(each)]
            if not any(each.name == "__pycache__" or _is_run(each) for each in folders):
                yield file


def _is_run(folder: Path) -> bool:
    return (folder / "run" / "plan.json").exists() and (folder / "logs").is_dir()


def program_files(program: Path, included: Sequence[str] = (), root: Path | None = None) -> dict[str, str]:
    """Return the program, the included files and every module that these import, by their keys in a ConfigMap.

    A key has no slashes, so models/unet.py becomes models.unet.py. Paths start at `root`, or in the program's folder.

    Raises:
        InputError: a file cannot be read or stored.
    """
    files: dict[str, str] = {}
    origins: dict[str, Path] = {}
    root = root or program.parent
    pending = [*(root / path for path in included), program]
    while pending:
        path = pending.pop()
        key = ".".join(path.relative_to(root).parts)
        if not re.fullmatch(r"[-._a-zA-Z0-9]+", key):
            raise InputError(f"{path}: rename it with letters, digits, hyphens and underscores only")
        if origins.setdefault(key, path) != path:
            raise InputError(f"{path} and {origins[key]} would both be stored as {key}; rename one")
        if key in files:
            continue
        files[key] = _read_text(path)
        if path.suffix == ".py":
            try:
                pending += _imported_files(_parse(files[key]), path, root)
            except SyntaxError as error:
                raise InputError(f"{path}: line {error.lineno}: {error.msg}") from error
    return files


def _read_text(path: Path) -> str:
    no_text = f"{path}: is not UTF-8 text; save it as that, or {_ELSEWHERE}"
    try:
        if path.stat().st_size > MOST_NBYTES:
            raise InputError(f"{path}: is too large, a job takes {MOST_NBYTES} bytes; {_ELSEWHERE}")
        text = path.read_text(encoding="utf-8") if path.suffix == ".py" else path.read_bytes().decode()
    except OSError as error:
        raise InputError(f"{path}: {error.strerror}") from error
    except UnicodeDecodeError as error:
        raise InputError(no_text) from error
    if "\0" in text:
        raise InputError(no_text)
    return text


def _imported_files(tree: ast.Module, path: Path, folder: Path) -> Iterator[Path]:
    """Find the modules below a folder that a file imports, with the packages that contain them."""
    package = path.relative_to(folder).parts[:-1]
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            names = [tuple(each.name.split(".")) for each in node.names]
        elif isinstance(node, ast.ImportFrom):
            parent = package[: len(package) + 1 - node.level] if node.level else ()
            module = (*parent, *(node.module.split(".") if node.module else ()))
            names = [(*module, each.name) for each in node.names]
        else:
            continue
        for name in names:
            for length in range(1, len(name) + 1):
                base = folder.joinpath(*name[:length])
                yield from (each for each in (base.with_suffix(".py"), base / "__init__.py") if each.is_file())


def _parse(text: str) -> ast.Module:
    """Parse the text of a Python file, which may begin with a byte order mark."""
    return ast.parse(text.removeprefix("\ufeff"))


def syntax_nodes(script: Script) -> Iterator[ast.AST]:
    """Yield the AST nodes of a program's Python files, each before its children. Base only hints on them."""
    for key, text in script.files.items():
        if key.endswith(".py"):
            with suppress(SyntaxError, ValueError):  # reported when the program starts
                yield from ast.walk(_parse(text))


def files_left_behind(program: Path, script: Script) -> list[str]:
    """Return the files in the program's folder that its code or arguments name, but that the job does not include."""
    named = {argument.rpartition("=")[2] for argument in script.args}
    for node in syntax_nodes(script):
        named.add(_literal_path(node))
    root = program.parent.resolve()
    found = set()
    for name in named:
        for start in (root, Path.cwd()):
            file = Path(os.path.normpath(start / name))
            with suppress(OSError):  # too long for a path
                if file.is_relative_to(root) and file.is_file():
                    found.add(file.relative_to(root).as_posix())
    return sorted(found - script.paths().keys())


def _literal_path(node: ast.AST) -> str:
    """Return the file path that an expression in a program's source code spells out, or "" if it spells none.

    A string literal gives its text. The expression `folder / "configs" / "a.yaml"` gives "configs/a.yaml".
    """
    match node:
        case ast.Constant(value=str(text)):
            return text
        case ast.BinOp(left=left, op=ast.Div(), right=ast.Constant(value=str(name))):
            return str(Path(_literal_path(left), name))
    return ""
