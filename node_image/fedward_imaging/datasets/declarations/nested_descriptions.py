"""Warn about a dataset.json in a sub-folder whose files are read with other channels or labels than it declares."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Case, Labels
from fedward_imaging.datasets.description import DESCRIPTION, Description, read_description
from fedward_imaging.datasets.names import stem_of
from fedward_imaging.datasets.parsing.words import relative_path
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.reasons import RefusedError
from fedward_protocol.text import listed


def nested_description_notices(table: CaseTable) -> tuple[SiteFinding, ...]:
    """Return a warning if a dataset.json that is nearer to a case than the followed one contradicts its reading."""
    followed = table.description
    nested: dict[Path, Description] = {}
    for path in table.snapshot.files:
        if path.name == DESCRIPTION and path.parent != followed.folder:
            with suppress(RefusedError):  # it may be another program's
                nested[path.parent] = read_description(path)
    if not nested:
        return ()

    cases_by_path = defaultdict(list)
    for case in table.cases:
        if contradicting := _contradicting(case, nested, followed):
            cases_by_path[relative_path(table.root, contradicting.folder / DESCRIPTION)].append(case.name)
    return finding_about(
        [name for names in cases_by_path.values() for name in names],
        Code.FIELDS_NOT_APPLIED,
        f"cases lie below a further {DESCRIPTION} that numbers the channels or labels differently, and is not followed",
        "If it is right, store these cases like the others. Then remove it:",
        listed(cases_by_path),
    )


def _contradicting(case: Case, nested: Mapping[Path, Description], followed: Description) -> Description | None:
    for channel, volume in case.images.items():
        nearest = _nearest(volume.path, nested)
        number = _number_of(volume.path) if volume.channel is None else volume.channel
        # A channel that has only got another name is read correctly.
        if nearest is None or channel not in nearest.channels.values():
            continue
        if number in nearest.channels and nearest.channels[number] != channel:
            return nearest
    nearest = _nearest(case.label.path, nested) if case.label else None
    return nearest if nearest and _values_differ(nearest.labels, followed.labels) else None


def _nearest(file: Path, nested: Mapping[Path, Description]) -> Description | None:
    return next((nested[folder] for folder in file.parents if folder in nested), None)


def _number_of(file: Path) -> int | None:
    match = re.search(r"_(0\d{3})$", stem_of(file.name))
    return int(match[1]) if match else None


def _values_differ(labels: Labels, others: Labels) -> bool:
    values = {label_name(name): each for name, each in others.items()}
    return any(values.get(label_name(name), each) != each for name, each in labels.items())
