"""List how each file of a dataset's folder is read: as a scan, a mask, a table, a declaration, or not at all.

This list is called an account. It names files and columns, so it stays at the site.
"""

from __future__ import annotations

import os
from collections import Counter, defaultdict
from collections.abc import Container, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from enum import StrEnum
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.case_table import CaseTable, Unused
from fedward_imaging.datasets.cases import PAIRS_FORMAT, Case
from fedward_imaging.datasets.description import DESCRIPTION
from fedward_imaging.datasets.guessing.pattern_writing import exact_patterns
from fedward_imaging.datasets.guessing.scan_groups import scan_files
from fedward_imaging.datasets.names import stem_of
from fedward_imaging.datasets.parsing.path_patterns import CLASS
from fedward_imaging.datasets.parsing.table import is_table
from fedward_imaging.datasets.parsing.words import relative_path
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.splits.patients import describe_patients
from fedward_imaging.io.formats import ending_of, is_unread_image
from fedward_imaging.io.reading import companions
from fedward_protocol.datasets.opt_out_files import may_be_opt_out_list
from fedward_protocol.datasets.pools import POOL_FILE
from fedward_protocol.plan import Data
from fedward_protocol.text import listed

_EXAMPLES = 3
_MAX_NAMES_IN_PLACE = 3


class Role(StrEnum):
    """What a file is read as."""

    SCAN = "scans"
    MASK = "masks"
    TABLE = "tables"
    DECLARATION = "declarations"
    OPT_OUTS = "opt-outs"
    UNUSED = "unused"


@dataclass(frozen=True, slots=True)
class FileGroup:
    """The files of a dataset that are read in the same way, such as all scans, or all that are unused for one reason.

    Attributes:
        why: the reason why the files are unused, or "" for any other role.
        place: a pattern that covers their paths, such as images/*.png.
        examples: the paths of the first few files.
    """

    role: Role
    why: str
    count: int
    place: str
    examples: tuple[str, ...]

    def __str__(self) -> str:
        if self.role is Role.UNUSED:
            more = f" and {self.count - len(self.examples)} more" if self.count > len(self.examples) else ""
            return f"{_count_unused(self)}: {', '.join(self.examples)}{more}"
        if self.role in (Role.SCAN, Role.MASK):
            return f"{self.count} {self.role.removesuffix('s')} file{'' if self.count == 1 else 's'} ({self.place})"
        return listed(self.examples)


@dataclass(frozen=True, slots=True)
class Account:
    """A report for the user of how Fedward reads a dataset's folder: which files are scans, masks, tables or unused.

    Each file is in exactly one of the groups in `files`.

    Attributes:
        sources: where the "cases", the "classes", the "patients" and the "split" come from.
        columns: the column names of the table of labels, by the role that they are read in.
        example: the name, files, patient and classes of one case.
        paths: the fields of dataset.json that give the files, whether declared or proposed.
    """

    files: tuple[FileGroup, ...]
    sources: Mapping[str, str] = field(default_factory=dict)
    columns: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    example: Mapping[str, str] = field(default_factory=dict)
    paths: Mapping[str, Any] = field(default_factory=dict)

    def groups(self, role: Role) -> list[FileGroup]:
        """Return the groups of files that are read as `role`.

        Only unused files form several groups, one for each reason.
        """
        return [group for group in self.files if group.role is role]

    def line(self) -> str:
        """Return the report as one line.

        It counts the scans, masks and unused files, and says where the cases, classes, patients and split come from.
        """
        files = ", ".join(str(group) for group in self.files if group.role in (Role.SCAN, Role.MASK))
        parts = [files, *(f"{topic}: {source}" for topic, source in self.sources.items())]
        if unused := self.groups(Role.UNUSED):
            parts.append("unused: " + listed(map(_count_unused, unused)))
        return "; ".join(parts)


def account_of(folder: CaseTable, data: Data, shown: Case | None = None) -> Account:
    """List how a job with these `data` settings reads each file and table column of a dataset.

    `shown` is the case to present as an example.
    """
    root = folder.root
    if folder.origins:
        return _account_of_pool(folder)
    files = folder.snapshot.files
    uses: dict[Path, Role | str] = dict(folder.unused)
    uses |= dict.fromkeys(_files_of(folder.test_cases), Unused.TEST)
    uses |= dict.fromkeys(_files_of(filter(folder.is_unclassified, folder.cases)), Unused.NO_CLASS)
    uses |= _uses_of([case for case in folder.cases if not folder.is_unclassified(case)])
    uses |= {path: Role.DECLARATION for case in folder.cases for path in case.legend_files}
    uses |= {table.path: Role.TABLE for table in folder.tables.read}
    uses |= dict.fromkeys(folder.case_tables + folder.tables.of_patients, Role.TABLE)
    uses |= dict.fromkeys(filter(None, [folder.description.path]), Role.DECLARATION)
    uses |= {path: Role.DECLARATION for path in folder.split_files if uses.get(path) is not Role.TABLE}
    uses |= {path: Role.OPT_OUTS for path in files if path not in uses and may_be_opt_out_list(path.relative_to(root))}
    split = f"from {folder.sources['split']}" if "split" in folder.sources else "automatic, by patient"
    sources = {"patients": describe_patients(folder, data), "split": split}
    given = {topic: f"from {folder.sources[topic]}" for topic in ("cases", "classes") if topic in folder.sources}
    given |= {topic: folder.sources[topic] for topic in ("slices", "grid") if topic in folder.sources}
    return Account(
        _groups(root, files, uses), given | sources, folder.tables.columns, _example(root, shown), _paths(folder)
    )


def account_of_inputs(
    inputs: Sequence[Path], cases: Sequence[Case], dicom: Container[Path] = (), tables: Iterable[Path] = ()
) -> Account:
    """Report which of the files given to `fedward predict` are read as scans, and which are unused.

    Args:
        inputs: the files and folders that the user has named.
        cases: the scans that were found in `inputs`.
        dicom: the resolved paths of DICOM files. They are left out, because they are reported by series instead.
        tables: the tables from which the scans' patients are read.
    """
    files: list[Path] = []
    for given in inputs:
        files += Snapshot.take(given.resolve()).files if given.is_dir() else [given.parent.resolve() / given.name]
    files = [path for path in dict.fromkeys(files) if path.resolve() not in dicom]
    if not files:
        return Account(())
    folders = [given.resolve() if given.is_dir() else given.parent.resolve() for given in inputs]
    uses = {path: Role.DECLARATION for path in files if path.name == DESCRIPTION} | _uses_of(cases)
    uses |= dict.fromkeys(tables, Role.TABLE)
    return Account(_groups(Path(os.path.commonpath(folders)), files, uses))


def _count_unused(group: FileGroup) -> str:
    ending = "" if group.count == 1 else "s"
    # The reasons are also values in JSON output, so they are reworded only here.
    if group.why == Unused.TABLE:
        return f"{group.count} spreadsheet file{ending}"
    if group.why == Unused.NO_CASE:
        return f"{group.count} file{ending} without a matching case"
    return f"{group.count} file{ending} {group.why}"


def _account_of_pool(table: CaseTable) -> Account:
    counts = Counter(_uses_of(table.cases).values())
    groups = [FileGroup(role, "", counts[role], "in the sites' folders", ()) for role in Role if counts[role]]
    groups.append(FileGroup(Role.DECLARATION, "", 1, POOL_FILE, (POOL_FILE,)))
    sources = {"cases": f"from {table.sources['cases']}", "patients": "as at each site", "split": "as at each site"}
    return Account(tuple(groups), sources)


def _example(root: Path, case: Case | None) -> dict[str, str]:
    if case is None:
        return {}
    scans = [relative_path(root, path) for path in case.image_files]
    masks = [relative_path(root, path) for path in case.files if path not in case.image_files]
    parts = {
        "case": case.name,
        "scan": listed(scans),
        "mask": listed(masks, _EXAMPLES),
        "patient": case.patient,
        "class": listed(case.classes.values()),
    }
    return {part: text for part, text in parts.items() if text}


def _paths(table: CaseTable) -> dict[str, Any]:
    """Return the dataset.json fields, such as "scanPath", that would locate this dataset's files.

    A standard layout needs none. The result is also empty if no patterns give exactly the guessed cases.
    """
    description = table.description
    if table.case_tables:
        return {"caseTable": [relative_path(description.folder, path) for path in table.case_tables]}
    if table.has_masks and table.format != PAIRS_FORMAT:
        return {}
    if description.scan_paths:
        return {key: description.document[key] for key in ("scanPath", "maskPath") if key in description.document}
    if table.has_masks:
        cases = list(table.cases)
    elif table.tables.main:
        cases = [replace(case, classes={}) for case in table.cases if case.images]
    else:
        cases = [replace(case, classes={CLASS: name}) for case in table.cases for name in case.classes.values()]
    return exact_patterns(table.snapshot, cases)


def _files_of(cases: Iterable[Case]) -> list[Path]:
    return [path for case in cases for path in case.files]


def _uses_of(cases: Sequence[Case]) -> dict[Path, Role]:
    uses = dict.fromkeys(_files_of(cases), Role.MASK)
    uses |= {path: Role.SCAN for case in cases for path in case.image_files}
    for path, role in list(uses.items()):
        with suppress(OSError):  # reported when the case is read
            uses |= dict.fromkeys(companions(path), role)
    return uses


def _groups(root: Path, files: Sequence[Path], uses: Mapping[Path, Role | str]) -> tuple[FileGroup, ...]:
    unexplained = [path for path in files if path not in uses]
    scans = set(scan_files(root, unexplained))
    members = defaultdict(list)
    for path in files:
        use = uses.get(path) or _why_unused(path, is_scan=path in scans)
        key = (use, "") if isinstance(use, Role) else (Role.UNUSED, str(use))
        members[key].append(path.parts[len(root.parts) :])
    groups = [
        FileGroup(role, why, len(paths), _place(paths), tuple("/".join(parts) for parts in paths[:_EXAMPLES]))
        for (role, why), paths in members.items()
    ]
    return tuple(sorted(groups, key=lambda group: (list(Role).index(group.role), -group.count)))


def _why_unused(path: Path, *, is_scan: bool) -> Unused:
    if ending_of(path.name):
        return Unused.NO_CASE if is_scan else Unused.MASK
    if is_unread_image(path.name):
        return Unused.FORMAT
    return Unused.TABLE if is_table(path) else Unused.OTHER


def _place(paths: Sequence[tuple[str, ...]]) -> str:
    """Return a shell pattern that covers all `paths`, such as {benign,malignant}/*.png.

    Each path is a tuple of names.
    """
    if len(paths) == 1:
        return "/".join(paths[0])
    depth = min(map(len, paths)) - 1
    levels = [_choice({parts[level] for parts in paths}) for level in range(depth)]
    if any(len(parts) - 1 > depth for parts in paths):
        levels.append("**")
    names = [parts[-1] for parts in paths]
    endings = {name[len(stem_of(name)) :] if ending_of(name) else Path(name).suffix for name in names}
    return "/".join([*levels, f"*{_choice(endings).strip('*')}"])


def _choice(names: set[str]) -> str:
    if len(names) > _MAX_NAMES_IN_PLACE:
        return "*"
    return "{" + ",".join(sorted(names)) + "}" if len(names) > 1 else min(names)
