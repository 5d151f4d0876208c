"""Find the cases of a BraTS release by their file names, and what its labels mean."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Case, Labels, Volume
from fedward_imaging.datasets.checking.label_maps import read_label_map
from fedward_imaging.datasets.names import stem_of
from fedward_imaging.datasets.parsing.files import distinct_images
from fedward_imaging.datasets.regions import BRATS_CHANNELS, RELEASES
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.io.formats import NIFTI, PICTURES, SEGMENTS, ending_of
from fedward_protocol.datasets.channels import channel_name
from fedward_protocol.datasets.labels import label_name
from fedward_protocol.findings import Code, finding_about
from fedward_protocol.reasons import Reason, RefusedError

_FILE = re.compile(r"(.+)([-_])(t1ce|t1c|t1gd|t1n|t1w|t1|t2w|t2f|t2|flair|seg)", re.IGNORECASE | re.DOTALL)
_PARTS = frozenset(("core", "oedema", "enhancing"))
# The core is non-enhancing tumour (2) and cyst (3).
_CHILDREN: Labels = {"enhancing": frozenset({1}), "core": frozenset({2, 3}), "oedema": frozenset({4})}


def find_brats(snapshot: Snapshot, wanted: str, declared: Labels) -> CaseTable | None:
    """Return the cases whose files are named as in the BraTS challenge; None if there are none.

    Args:
        snapshot: the dataset's folder.
        wanted: the job's `data.format`. If it names a BraTS edition, such as brats2021, that edition defines the label
            values, even if the files are named as in another one.
        declared: the dataset's own labels, which take precedence.
    """
    volumes = [path for path in distinct_images(snapshot.files) if ending_of(path.name) not in (*PICTURES, *SEGMENTS)]
    groups: dict[tuple[Path, str], list[tuple[str, Path]]] = defaultdict(list)
    separators: Counter[str] = Counter()
    for path in volumes:
        if match := _FILE.fullmatch(stem_of(path.name)):
            groups[path.parent, match[1]].append((channel_name(match[3]), path))
            separators[match[2]] += 1
    cases = [case for (_, name), found in groups.items() if (case := _case(name, found)).images]
    if any(map(_is_nifti, cases)):
        # An export beside the NIfTI files is no case, and must not move the split.
        cases = [case for case in cases if case.label or _is_nifti(case)]
    if not cases:
        return None
    release = "brats2023" if separators["-"] > separators["_"] else "brats2021"
    if wanted in RELEASES:
        release = wanted
    folder = CaseTable(snapshot, release, tuple(cases), BRATS_CHANNELS, declared or RELEASES[release])
    return folder if declared or wanted in ("brats2018", "brats2021") else _with_childrens_labels(folder)


def with_release(table: CaseTable) -> CaseTable:
    """Give a table of cases the format of BraTS if it lists the files of that layout, and has its labels.

    A job chooses the nested regions by that format, also at the sites that `fedward data split` has written.
    """
    if not (table.case_tables and set(map(label_name, table.labels)) >= _PARTS):
        return table
    standard = find_brats(table.snapshot, table.snapshot.layout, table.labels)
    if standard is None:
        return table
    files = {path for case in standard.cases for path in case.files}
    is_same = all(files.issuperset(case.files) for case in table.cases)
    return replace(table, format=standard.format) if is_same else table


def _is_nifti(case: Case) -> bool:
    return any(ending_of(path.name) in NIFTI for path in case.files)


def _case(name: str, found: list[tuple[str, Path]]) -> Case:
    volumes = {channel: Volume(path) for channel, path in found}
    images = {channel: volumes[channel] for channel in BRATS_CHANNELS if channel in volumes}
    return Case(name, images, volumes.get("seg"))


def _with_childrens_labels(table: CaseTable) -> CaseTable:
    """Switch the dataset to the four labels of paediatric BraTS if its cases use them.

    Early paediatric releases have the three labels of adults under the same file names, so the masks decide.
    """
    children = [case for case in table.cases if re.match(r"brats[-_]ped", case.name, re.IGNORECASE)]
    if not children:
        return table
    if not _has_four_labels(children):
        notices = finding_about(
            [case.name for case in children],
            Code.LABELS_ASSUMED,
            "paediatric BraTS cases do not have four labels, and are read like those of adults",
            'State what the values mean under "labels" in a dataset.json.',
        )
        return replace(table, notices=notices)
    if len(children) < len(table.cases):
        cause = "paediatric BraTS cases with four labels lie among cases whose values mean something else"
        remedy = 'keep them apart, or relabel them and give "labels" in a dataset.json'
        raise RefusedError(Reason.DATASET_FORMAT_UNKNOWN, cause, remedy)
    return replace(table, labels=_CHILDREN)


def _has_four_labels(cases: Sequence[Case]) -> bool:
    present: set[int] = set()
    for case in cases:
        with suppress(RefusedError):  # reported when the case is checked
            present |= read_label_map(case, _CHILDREN).present
        if present >= {3, 4}:
            return True
    return False
