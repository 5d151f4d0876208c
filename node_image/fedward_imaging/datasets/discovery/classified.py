"""Find the cases of a dataset for classification: scans with a table of labels, or in one folder for each class."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from dataclasses import replace

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import FOLDERS_FORMAT, TABLE_FORMAT, Case
from fedward_imaging.datasets.description import (
    Description,
)
from fedward_imaging.datasets.discovery.class_source import FOLDER_TARGET, from_folders, from_tables
from fedward_imaging.datasets.discovery.scans import find_scans_of_any_layout
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.splits.proposals import resolve
from fedward_imaging.datasets.splits.sources import declared_proposals, settle
from fedward_imaging.datasets.tables.other_tables import read_beside_classes
from fedward_imaging.datasets.tables.row_index import RowIndex
from fedward_imaging.datasets.tables.table_reading import Reading
from fedward_imaging.datasets.tables.table_search import Candidates, find_tables
from fedward_imaging.datasets.voxels.colours import with_colours
from fedward_protocol.datasets.classes import ABSENT, PRESENT, Wanted, class_name
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import Split

TableReader = Callable[[Candidates, RowIndex, CaseTable, Wanted, Description], Reading | None]


def find_classified(snapshot: Snapshot, targets: Wanted | None = None) -> CaseTable:
    """Find a folder's scans with their classes, without reading masks. A case may have no class at all.

    Args:
        snapshot: the dataset's folder.
        targets: the classes by target. The default is the targets of dataset.json, or every column that could be a
            target.

    Raises:
        RefusedError: as `find_cases`, or LABEL_MISSING or LABEL_CONVENTION if no case has a class of the job.
    """
    return find_with_targets(snapshot, targets, from_tables, has_classes=True)


def find_with_targets(snapshot: Snapshot, targets: Wanted | None, read: TableReader, *, has_classes: bool) -> CaseTable:
    """Find a folder's scans with their patients, their splits and, in `Case.classes`, the values of their targets.

    Args:
        snapshot: the dataset's folder.
        targets: the classes by target. The default is the targets of dataset.json.
        read: a function that reads the values from the tables, or returns None if the names of folders give them.
        has_classes: whether the values are classes, which are then spelt as the job spells them.

    Raises:
        RefusedError: as `find_classified`.
    """
    root, description, files = snapshot.root, snapshot.description, snapshot.files
    wanted = targets or dict.fromkeys(description.targets, ())
    candidates = find_tables(root, files, description, list(wanted))
    folder, stored_channels = find_scans_of_any_layout(snapshot, snapshot.layout, candidates.tables)
    proposals = declared_proposals(folder, description)
    folder = resolve(folder, proposals)  # a table's rows may name the declared patients
    scans = folder.cases
    extras = with_colours(replace(folder, cases=folder.test_cases, channels=stored_channels)).cases
    grouping: Sequence[str | None] = ()
    index = RowIndex(root, [*scans, *extras])
    reading = read(candidates, index, folder, wanted, description)
    if reading and targets and (findings := reading.findings.keys() - wanted.keys()):
        # The plan names each finding instead of their column, so the check must read what the trainer will.
        wanted = {name: (ABSENT, PRESENT) if name in findings else own for name, own in reading.wanted.items()}
        candidates = find_tables(root, files, description, list(wanted))
        reading = read(candidates, index, folder, wanted, description)
    if reading:
        wanted = reading.wanted
        proposals += reading.proposals
        cases = [case for position, case in enumerate(reading.cases) if position < len(scans) or case.lines]
        folder = replace(reading.record_in(folder), is_table_chosen=candidates.are_chosen)
        folder = replace(folder, cases=tuple(cases))
    else:
        wanted = wanted or {FOLDER_TARGET: ()}
        folder, grouping = from_folders(folder, wanted, description)
    folder, of_columns = read_beside_classes(folder, candidates, wanted, description)
    folder = settle(replace(folder, targets=tuple(wanted)), description, of_columns + proposals, grouping, files)
    cases, notices = _with_wanted_classes(folder, wanted) if has_classes else (list(folder.cases), ())
    return replace(
        folder,
        format=TABLE_FORMAT if reading else FOLDERS_FORMAT,
        cases=tuple(sorted(cases, key=lambda case: case.name)),
        test_cases=tuple(case for case in folder.test_cases if case.split == Split.TEST),
        notices=folder.notices + notices,
        has_classes=has_classes,
    )


def _with_wanted_classes(folder: CaseTable, wanted: Wanted) -> tuple[list[Case], tuple[SiteFinding, ...]]:
    """Give each class the spelling that the job lists, or else its commonest spelling, and return warnings too.

    A class that the job does not list is treated as unknown.
    """
    cases = folder.cases
    explained = {name for each in folder.notices if each.code == Code.CLASS_UNKNOWN for name in each.cases}
    spellings = {target: _spellings(cases, target, classes) for target, classes in wanted.items()}
    notices: tuple[SiteFinding, ...] = ()
    for target, known in spellings.items():
        given = [case for case in cases if target in case.classes]
        foreign = [case.name for case in given if class_name(case.classes[target]) not in known]
        if given and len(foreign) == len(given):
            detail = f'no case has one of the job\'s classes of "{target}": {", ".join(wanted[target])}'
            remedy = (
                'use these names at every site, or map the cells of a table to them with "cellValues" in dataset.json'
            )
            raise RefusedError(Reason.LABEL_CONVENTION, detail, remedy)
        message = f'cases have a class of "{target}" that the job does not name, which counts as unknown'
        remedy = (
            'If it is another name for a class of the job, rename it, or map it with "cellValues" in dataset.json. '
            "To train on it, add it to data.targets."
        )
        notices += finding_about(foreign, Code.CLASS_NOT_IN_JOB, message, remedy)
    notices += finding_about(
        [case.name for case in cases if not case.classes and case.name not in explained],
        Code.CLASS_UNKNOWN,
        "scans have no class, and are left out",
        "If their classes are known, add them to the table, or move the scans into the folders of their classes.",
    )
    spelt = []
    for case in cases:
        names = {target: spellings[target].get(class_name(name)) for target, name in case.classes.items()}
        listed = {target: name for target, name in names.items() if name}
        spelt.append(replace(case, classes=listed, has_other_class=len(listed) < len(names)))
    if not any(case.classes for case in spelt):
        cause = f"no scan has a class of {', '.join(wanted)}"
        remedy = "fill in the column, or choose another target"
        if explained:
            cause += ", because a column selects among each patient's scans, and its cells fit none of their paths"
            remedy = 'correct that column, or set it to false under "selectingColumns" in dataset.json'
        raise RefusedError(Reason.LABEL_MISSING, cause, remedy)
    return spelt, notices


def _spellings(cases: Sequence[Case], target: str, classes: Sequence[str]) -> dict[str, str]:
    if classes:
        return {class_name(name): name for name in classes}
    counts: dict[str, Counter[str]] = defaultdict(Counter)
    for name in sorted(case.classes[target] for case in cases if target in case.classes):
        counts[class_name(name)][name] += 1
    return {key: count.most_common(1)[0][0] for key, count in counts.items()}
