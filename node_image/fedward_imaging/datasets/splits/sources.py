"""Find each case's patient and split in dataset.json, in split files and in the names of folders.

Each of these sources makes proposals, and the one with the highest precedence is used. This is the same for
segmentation and classification.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable, Suspicion
from fedward_imaging.datasets.cases import LISTED_FORMATS, Case
from fedward_imaging.datasets.description import DESCRIPTION, Description, invalid
from fedward_imaging.datasets.refusals import competing, setting
from fedward_imaging.datasets.split_names import is_container
from fedward_imaging.datasets.splits import patient_folders
from fedward_imaging.datasets.splits.declared import with_declared_split
from fedward_imaging.datasets.splits.folder_splits import (
    splits_of_file_names,
    splits_of_folders,
    unfollowed_folder_notices,
)
from fedward_imaging.datasets.splits.patients import (
    declared_patients,
    group_cases,
    with_distinct_patients,
)
from fedward_imaging.datasets.splits.proposals import (
    Proposal,
    Rank,
    Topic,
    join_patients,
    proposals_in,
    propose,
    proposed_splits,
    resolve,
)
from fedward_imaging.datasets.unread.nested_descriptions import nested_description_notices
from fedward_imaging.datasets.unread.search import unread_description_notices
from fedward_imaging.datasets.words import folders_of
from fedward_protocol.findings import Code
from fedward_protocol.splits import Split


def declared_proposals(folder: CaseTable, description: Description) -> list[Proposal]:
    """Return the patients and splits that the list of cases and dataset.json state for the cases.

    Each statement is a `Proposal`, whose rank decides between sources that disagree.

    Raises:
        RefusedError: a declaration fits no case, or two contradict each other.
    """
    cases = folder.cases + folder.test_cases
    proposals = proposals_in(cases, Rank.CASE_LIST, folder.sources.get("cases", DESCRIPTION))
    # Of two proposals of one rank the first counts, so the map and the pattern precede the folders.
    proposals += _patients(Rank.DECLARATION, DESCRIPTION, cases, declared_patients(folder, description))
    if level := description.patient_level:
        names = patient_folders.folders_at(description.folder, cases, level)
        if not any(names):
            raise invalid('has a "patientFolder" below the deepest folder', "count from 1 for those beside it")
        proposals += _patients(Rank.DECLARATION, f"the folders of level {level}", cases, names)
    return proposals


def settle(
    folder: CaseTable,
    description: Description,
    proposals: Sequence[Proposal],
    grouping: Sequence[str | None] = (),
    files: Sequence[Path] = (),
) -> CaseTable:
    """Give each case its final patient and split, from `proposals`, from its folders and from the lists of splits.

    Args:
        folder: the dataset's cases with their labels.
        description: the dataset's dataset.json. If it lists the cases, the names of folders are ignored.
        proposals: the patients and splits that dataset.json and tables state for the cases.
        grouping: for each case, the folder that stands for its patient in the dataset's layout, whatever its name.
        files: the dataset's files, if the caller has listed them.

    Raises:
        RefusedError: DATASET_FORMAT_UNKNOWN if those folders may as well be years, centres or portions.
    """
    root = folder.root
    is_described = _is_described(folder, description)
    has_patients = any(each.topic is Topic.PATIENTS and each.rank > Rank.FOLDER for each in proposals)
    guessed: list[Proposal] = []
    if not is_described and description.patient_level is None:
        guessed += _folder_patients(resolve(folder, proposals), description, grouping, is_given=has_patients)
    if not is_described:
        splits = zip(folder.cases, splits_of_folders(root, folder.cases), strict=True)
        guessed += propose(Topic.SPLIT, Rank.FOLDER, "the folders", [(case, split) for case, split in splits if split])
    folder = join_patients(resolve(folder, [*proposals, *guessed]), proposals)
    if description.has_distinct_patients:
        folder = with_distinct_patients(folder, DESCRIPTION)
    if has_patients:
        folder = replace(folder, suspicions=tuple(each for each in folder.suspicions if each.joins_declared))
    elif not description.declares_patients:
        folder = replace(folder, suspicions=folder.suspicions + _shared_folders(folder, description.folder))
    files = folder.snapshot.files
    unread = unread_description_notices(root, files, description)
    unread += nested_description_notices(root, folder, files, description)
    folder = replace(folder, notices=folder.notices + unread)
    folder = with_declared_split(folder, description, files, proposed_splits(folder.cases, [*proposals, *guessed]))
    if description.split_from:
        return folder
    folder = _with_split_of_names(folder, description)
    if any(each.code == Code.SPLIT_NOT_APPLIED and each.cases for each in folder.notices):
        return folder
    return replace(folder, notices=folder.notices + unfollowed_folder_notices(root, folder.cases))


def _with_split_of_names(folder: CaseTable, description: Description) -> CaseTable:
    """Follow the names of the files, or of the folders that dataset.json's patterns skip, if nothing else splits."""
    if folder.split_files or any(case.split is not Split.UNDECIDED for case in folder.cases if case.is_labelled):
        return folder
    source = "the folders"
    splits = splits_of_folders(folder.root, folder.cases) if description.lists_cases else []
    if not any(splits):
        source = "the file names"
        splits = splits_of_file_names(folder.cases)
    if not any(splits):
        return folder
    if Split.VALIDATION not in splits:
        # A job draws its validation patients from the training cases.
        splits = [None if split == Split.TRAINING else split for split in splits]
    cases = tuple(replace(case, split=split or case.split) for case, split in zip(folder.cases, splits, strict=True))
    return replace(folder, cases=cases).with_source("split", source)


def _is_described(folder: CaseTable, description: Description) -> bool:
    """Return whether dataset.json lists the cases, in which case folder names are not taken for patients or splits.

    A labels.csv counts as part of that list, because the DICOM import puts scans that have a class but no mask in
    imagesTs.
    """
    if folder.ignores_labels and folder.format in LISTED_FORMATS:
        return True
    has_own_table = folder.is_table_chosen and not description.tables
    return description.lists_cases or (folder.format in LISTED_FORMATS and (folder.has_masks or has_own_table))


def _folder_patients(
    folder: CaseTable, description: Description, grouping: Sequence[str | None], *, is_given: bool
) -> list[Proposal]:
    """Return a patient for each case whose folder seems to be a patient's.

    `is_given` says that another source, such as a table, already names patients. Folders are then used only if they
    surely are patients. They serve as further names of the patients, and cover the cases that the other source omits.
    """
    if patient_folders.hold_several_subjects(folder.root, folder.cases, grouping):
        grouping = patient_folders.grouping_folders(folder.root, folder.cases)
    names = grouping if any(grouping) else _named_patients(folder)
    members = [(case, name) for case, name in zip(folder.cases, names, strict=False) if name]
    if not members:
        return []
    first, name = members[0]
    folders = folders_of(description.folder, first.files[0])
    level = folders.index(name) + 1 if name in folders else 1
    proposals = _patients(Rank.FOLDER, f"the folders of level {level}", folder.cases, names)
    distinct = {name for _, name in members}
    are_collections = patient_folders.are_collections(distinct)
    may_be_portions = patient_folders.may_be_portions(folder.root, members)
    if not (are_collections or may_be_portions) and patient_folders.are_surely_patients(members):
        return proposals
    if is_given:
        return []
    choices = [
        f"{setting('patientFolder', 0)} if no folder is a patient",
        f"{setting('patientFolder', level)} if {name} is one",
    ]
    # Trials number their patients from 2001 too, and many folders give a sound split whatever they are.
    if are_collections and len(distinct) < patient_folders.MANY_PATIENTS:
        raise competing("folders that are named like years or centres may hold one patient each, or many", choices)
    if may_be_portions:
        if len(folders) > level and not is_container(folders[level]):
            choices.append(f"{setting('patientFolder', level + 1)} if {folders[level]} is one")
        raise competing("numbered folders with many scans may hold one patient each, or many", choices)
    return proposals


def _shared_folders(folder: CaseTable, base: Path) -> tuple[Suspicion, ...]:
    """Return the folders below `base` that look like patients, although their cases count as different ones."""
    cases = [case for case in folder.cases if case.images and not folder.is_unclassified(case)]
    level = patient_folders.joining_level(base, cases, group_cases(cases, None))
    if not level:
        return ()
    named = zip(cases, patient_folders.folders_at(base, cases, level), strict=True)
    patients = {case.image_files[0]: name for case, name in named if name}
    remedy = "If these folders are patients, add to dataset.json:"
    return (Suspicion(patients, "their folders", remedy, setting("patientFolder", level)),)


def _named_patients(folder: CaseTable) -> Sequence[str | None]:
    """Return for each case its folder's name, if the folders are named like patients, such as P01 or patient_7.

    The result is empty unless some folder groups cases that would otherwise count as different patients.
    """
    names = patient_folders.grouping_folders(folder.root, folder.cases)
    patients = group_cases(folder.cases, None) if names else []
    members = {(name, patient) for name, patient in zip(names, patients, strict=True) if name}
    distinct = {name for name, _ in members}
    return names if len(distinct) < len(members) and patient_folders.are_named_patients(distinct) else ()


def _patients(rank: Rank, source: str, cases: Sequence[Case], names: Sequence[str | None]) -> list[Proposal]:
    named = [(case, name) for case, name in zip(cases, names, strict=True) if name]
    return propose(Topic.PATIENTS, rank, source, named)
