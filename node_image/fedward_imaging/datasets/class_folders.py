"""Give scans the class of the folder that they lie in: [SPLIT/]CLASS/[PATIENT/]FILE."""

from __future__ import annotations

import os
import re
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.columns import class_in
from fedward_imaging.datasets.split_files import side_named

_OF_IMAGES = re.compile(r"(images?|imgs?|scans?|pictures?|volumes?|data|dataset)(tr|ts|va)?", re.IGNORECASE)
_UNLABELLED = re.compile(r"unlabell?ed", re.IGNORECASE)


def with_folder_classes(root: Path, scans: Sequence[Case], target: str) -> list[Case]:
    """Return the scans with their class, and their side and patient if folders give them too."""
    paths = [_folders(root, scan) for scan in scans]
    sides = [next(filter(None, map(side_named, path)), None) for path in paths]
    paths = [[name for name in path if not side_named(name) and not _OF_IMAGES.fullmatch(name)] for path in paths]
    # An unpacked archive has one more folder around the classes.
    while all(len(path) > 1 for path in paths) and len({path[0] for path in paths}) == 1:
        paths = [path[1:] for path in paths]
    inner = defaultdict(set)
    for path in paths:
        if len(path) > 1:
            inner[path[0]].add(path[1])
    has_patients = any(len(names) > 1 for names in inner.values())
    cases = []
    for scan, path, side in zip(scans, paths, sides, strict=True):
        name = class_in(path[0]) if path and not _UNLABELLED.fullmatch(path[0]) else None
        patient = path[1] if has_patients and len(path) > 1 else None
        cases.append(
            replace(
                scan,
                classes={target: name} if name else {},
                patient=scan.patient or patient,
                side=side or scan.side,
                aliases=(patient,) if patient else (),
            )
        )
    return cases


def _folders(root: Path, scan: Case) -> list[str]:
    return list(Path(os.path.relpath(scan.files[0], root)).parts[:-1]) if scan.files else []
