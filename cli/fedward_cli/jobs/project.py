"""Package a training program that is part of a larger project, whose top folder `--root` names.

A generated entry file in that folder starts the program. To a site the job is therefore an ordinary script.
"""

from __future__ import annotations

import glob
import os
from collections.abc import Collection, Sequence
from pathlib import Path

from fedward_cli.errors import InputError
from fedward_cli.jobs.program_files import included_paths, program_files
from fedward_protocol.plan import Script

ENTRY = "fedward_entry.py"
_TEXT = '''"""Run the project's program from the project's root."""

import runpy
import sys
from pathlib import Path

root = Path(__file__).parent
for marker in {markers!r}:
    (root / marker).touch()
program = root / {program!r}
sys.path.insert(0, str(program.parent))
runpy.run_path(str(program), run_name="__main__")
'''
MARKERS = (".project-root", ".here")
"""The hidden files by which libraries find a project's root.

Hidden files are not sent to the sites, so the generated entry file creates them there as empty files.
"""


def project_files(
    program: Path, root: Path, patterns: Sequence[str], data: Collection[Path]
) -> tuple[list[str], dict[str, str]]:
    """Return the relative paths of the project's files that a job needs, and their contents by ConfigMap key.

    The contents also include a generated entry file, which starts `program`. A package that contains the program, or
    that the program imports, is included whole, because a configuration file may name any of its modules.

    Raises:
        InputError: the program is not below the root, or a file may not be sent to the sites.
    """
    root = root.expanduser().resolve()
    program = program.parent.resolve() / program.name
    if not program.parent.is_relative_to(root):
        raise InputError(f"--root {root}: does not contain {program}; name the top folder of the project")
    relative = program.relative_to(root).as_posix()
    paths = {relative, *included_paths(root / ENTRY, [each for each in patterns if each not in MARKERS], data)}
    modules = {relative}
    packages: set[str] = set()
    while True:
        new = {path.partition("/")[0] for path in modules if "/" in path} - packages
        packages |= new
        paths.update(included_paths(root / ENTRY, [f"{glob.escape(each)}/**/*.py" for each in sorted(new)], data))
        files = program_files(program, sorted(paths), root)
        found = Script.model_construct(entry=ENTRY, files=files, include=tuple(paths)).paths()
        before, modules = modules, {path for path in found if path.endswith(".py")}
        if modules == before:
            break
    markers = [name for name in MARKERS if os.path.lexists(root / name)]
    return sorted(paths), files | {ENTRY: _TEXT.format(markers=markers, program=relative)}


def entry_beside(program: Path, script: Script) -> Path:
    """Return the local path of a job's entry file.

    This is `program` itself, or for a job made with `--root` the path that the generated entry file would have in the
    project's top folder.
    """
    if script.entry != ENTRY:
        return program
    program = program.parent.resolve() / program.name
    roots = (each for each in reversed(program.parents) if program.relative_to(each).as_posix() in script.paths())
    return next(roots, program.parent) / ENTRY
