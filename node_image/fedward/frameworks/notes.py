"""Warn once about a script's settings, in the site's log and in a file from which `fedward run` repeats the warning."""

from __future__ import annotations

import json
import os
import warnings
from collections.abc import Iterator
from pathlib import Path

from fedward.job_file import job
from fedward_protocol.files import write_file
from fedward_protocol.findings import Finding

_FOLDER = "framework-notes"


def note(topic: str, statement: str, remedy: str) -> None:
    """Warn, unless this site has already given the same warning. A new text replaces the topic's earlier one."""
    if os.environ.get("RANK", "0") != "0":
        return
    file = job().state / _FOLDER / f"{topic}.json"
    text = json.dumps([statement, remedy])
    if file.exists() and file.read_text() == text:
        return
    write_file(file, text)
    warnings.warn(f"{statement}; {remedy}", stacklevel=2)


def read_notes(state: Path) -> Iterator[Finding]:
    """Yield the warnings in a program's state folder."""
    for file in sorted((state / _FOLDER).glob("*.json")):
        statement, remedy = json.loads(file.read_text())
        yield Finding(code="TrainerSettings", message=statement, remedy=remedy)
