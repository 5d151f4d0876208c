"""Find the test scans that dataset.json lists, if another layout than the Decathlon's gives the cases."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import LISTED_FORMATS, Case
from fedward_imaging.datasets.description import TEST_KEYS, VALIDATION_KEYS, invalid
from fedward_imaging.datasets.names import CaseNames, plain_channel, stem_of
from fedward_imaging.io.formats import ending_of
from fedward_protocol.splits import Split


def with_test_scans(table: CaseTable) -> CaseTable:
    """Add the test scans without labels that dataset.json lists, so that their patients are not trained on."""
    if table.format in LISTED_FORMATS:
        return table
    description = table.description
    document = description.document
    for key in (Split.TRAINING, *VALIDATION_KEYS, *TEST_KEYS):
        if not isinstance(document.get(key) or [], list):
            raise invalid(f'must give "{key}" as a list of cases', "correct or remove it")
    paths = [description.folder / _first_text(entry) for key in TEST_KEYS for entry in document.get(key) or []]
    paths = [path for path in paths if ending_of(path.name) and os.path.lexists(path)]
    used = {_file_key(path) for case in table.cases for path in case.files} if paths else set()
    known = CaseNames(case.name for case in table.cases)
    scans = [_scan_name(path, table.channels) for path in paths if _file_key(path) not in used]
    names = [name for name in scans if known.resolve(name) not in known.names]
    return replace(table, test_cases=(*table.test_cases, *(Case(name, {}, None) for name in names)))


def _scan_name(path: Path, channels: Sequence[str]) -> str:
    """Return a scan's name from the path of one of its files, without the channel.

    For example, P1/ct.nii.gz, P1-t1c.nii.gz and P1_0000.nii.gz all give P1.
    """
    stem = stem_of(path.name)
    if plain_channel(stem) in channels:
        return path.parent.name
    match = re.fullmatch(r"(.+)[-_]([^-_]+)", stem)
    return match[1] if match and (match[2] == "0000" or plain_channel(match[2]) in channels) else stem


def _first_text(entry: Any) -> str:
    """Return the text that identifies an entry in a case list of dataset.json: its name, or its first image's path."""
    if isinstance(entry, dict):
        entry = entry.get("image", entry.get("images"))
    first = entry[0] if isinstance(entry, list) and entry else entry
    return str(first).replace("\\", "/").replace("\0", "")


def _file_key(path: Path) -> str:
    return stem_of(os.path.abspath(path))  # noqa: PTH100 - links are not followed
