"""Give each case the split that its dataset declares. `find_split` has the rule for every task."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.description import DESCRIPTION, NO_SPLIT, SPLIT, VALIDATION_KEYS, Description, invalid
from fedward_imaging.datasets.json_files import read_json
from fedward_imaging.datasets.parsing.documents import documents_among
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.splits import folder_splits
from fedward_imaging.datasets.splits.lists.folds import choose_fold, lists_folds
from fedward_imaging.datasets.splits.lists.objections import FOLDERS, Objections, names_of
from fedward_imaging.datasets.splits.lists.search import Source, Verdict, find_sources, splits_by_case
from fedward_imaging.datasets.tables.columns import has_column
from fedward_imaging.datasets.tables.given import Given, first_values
from fedward_imaging.datasets.tables.table_search import declared_tables, table_in
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import HELD_OUT_SPLITS, Split
from fedward_protocol.text import listed

UNCHOSEN_FOLDS = SiteFinding.of(
    Code.SPLIT_NOT_APPLIED,
    1,
    "the dataset has cross-validation folds, but chooses none, so they do not decide who is held out",
    'To follow one of them, set "validationFold" in dataset.json. Leave it out if you use --folds.',
)
_MOST_SPECIFIC_FIRST = (Split.TEST, Split.VALIDATION, Split.UNUSED, Split.TRAINING, Split.UNDECIDED)


@dataclass(frozen=True, slots=True)
class OwnSplit:
    """The cases with the splits that their dataset declares.

    Attributes:
        source: Where the split comes from; empty if each job draws it.
        files: The lists and tables that are followed.
        columns: The headings of the columns that are followed, each with its table.
        absent_names: The names in the `files` that fit no case.
        fault: Why the split cannot be followed. It is not raised yet, because it must not stop a job that has begun.
    """

    cases: Sequence[Case]
    source: str = ""
    files: tuple[Path, ...] = ()
    columns: tuple[tuple[Path, str], ...] = ()
    absent_names: tuple[str, ...] = ()
    fault: RefusedError | None = None
    findings: tuple[SiteFinding, ...] = ()


def find_split(
    snapshot: Snapshot,
    cases: Sequence[Case],
    given: Sequence[Given[Split]],
    read_with_cases: Collection[Path],
    *,
    reads_folders: bool,
    lacks_split_column: bool = False,
) -> OwnSplit:
    """Follow the split in the cases' own table or folders, and in the dataset's lists, or else in the files' names.

    split.json and dataset.json take precedence, and so does what "splitFrom" names. Other sources must agree.

    Args:
        snapshot: The dataset's folder.
        cases: The cases with their patients, whom a list may name.
        given: The splits that were read together with the cases. The first source that has a case counts.
        read_with_cases: The files in which these were read.
        reads_folders: Folders such as test/ count as a source. That is not so if dataset.json lists the cases.
        lacks_split_column: None of the tables that were read has the column that "splitColumn" names.
    """
    description = snapshot.description
    if description.split_from == NO_SPLIT:
        return OwnSplit(_with_splits(cases, [Split.UNDECIDED] * len(cases)))
    if reads_folders:
        given = [*given, Given.by("the folders", cases, folder_splits.splits_of_folders(snapshot.root, cases))]
    layout = _as_source(description, cases, given, read_with_cases)
    if _names_table_of_cases(snapshot, layout):
        # The table of the cases has already been read, and is the only source.
        placed = _with_splits(cases, _combine(len(cases), [layout]))
        return OwnSplit(placed, layout.group, findings=_overruled_split_notices(snapshot, placed))
    try:
        found = _search(snapshot, cases, read_with_cases, lacks_split_column=lacks_split_column)
        followed, has_open_folds = choose_fold(
            [each for each in found if each.verdict is Verdict.FOLLOWED], description
        )
    except RefusedError as refused:
        return OwnSplit(_with_splits(cases, _combine(len(cases), [layout])), layout.group, fault=refused)

    lists = [source for source in followed if source.restricts(cases)]
    splits = _combine(len(cases), [layout, *followed] if lists else [layout])
    source = layout.group
    is_open = all(split is Split.UNDECIDED for case, split in zip(cases, splits, strict=True) if case.is_labelled)
    if is_open and not (lists or description.split_from):
        by_names = _by_names(snapshot, cases)
        if by_names.splits:
            source = by_names.group
            splits = _combine(len(cases), [layout, by_names])

    placed = _with_splits(cases, splits)
    objections = Objections(description, placed, layout, found, followed)
    findings = objections.findings()
    if has_open_folds and Split.VALIDATION not in splits:
        findings += (UNCHOSEN_FOLDS,)
    if not description.split_from:
        findings += folder_splits.unfollowed_folder_notices(snapshot.root, placed)
    result = OwnSplit(placed, source, fault=objections.fault(), findings=findings)
    return _with_lists(result, description, [*lists, layout]) if lists else result


def _names_table_of_cases(snapshot: Snapshot, layout: Source) -> bool:
    """Return whether "splitFrom" names just the table of the cases, whose column of splits may well be empty."""
    description = snapshot.description
    if not description.case_tables or description.split_from != description.case_tables:
        return False
    paths = declared_tables(snapshot.files, description, description.case_tables, "caseTable")
    return bool(layout.splits) or all(has_column(table_in(snapshot, path, ["mask"]), "split") for path in paths)


def _overruled_split_notices(snapshot: Snapshot, cases: Sequence[Case]) -> tuple[SiteFinding, ...]:
    """Warn if a split.json holds out cases that the table of the cases does not."""
    path = snapshot.description.folder / SPLIT
    sources = find_sources(snapshot, cases, [path], ()) if path in snapshot.files else []
    held_out = (cases[position] for source in sources for position in source.cases_in(*HELD_OUT_SPLITS))
    return finding_about(
        sorted({case.name for case in held_out if case.split in (Split.TRAINING, Split.UNDECIDED)}),
        Code.SPLIT_NOT_APPLIED,
        f'{SPLIT} holds out cases that may be trained on, because "splitFrom" names only the table of cases',
        f'Copy its split into the column "split" of that table, or remove {SPLIT}.',
    )


def with_open_training(cases: Sequence[Case]) -> list[Case]:
    """Leave the split of the training cases open if none validates, so that a table can still choose some for that."""
    if any(case.split is Split.VALIDATION for case in cases):
        return list(cases)
    return [replace(case, split=Split.UNDECIDED) if case.split is Split.TRAINING else case for case in cases]


def _with_splits(cases: Sequence[Case], splits: Sequence[Split]) -> list[Case]:
    return [
        case if case.split is split else replace(case, split=split) for case, split in zip(cases, splits, strict=True)
    ]


def _as_source(
    description: Description, cases: Sequence[Case], given: Sequence[Given[Split]], read_with_cases: Collection[Path]
) -> Source:
    """Return the splits that came with the cases as one source, which has a name instead of a file."""
    splits, name = first_values(cases, given)
    # The Decathlon lists all labelled cases under "training", which declares no split.
    has_lists = any(map(description.document.get, VALIDATION_KEYS)) or lists_folds(description)
    is_own = has_lists and description.path in read_with_cases and DESCRIPTION in name and not description.split_from
    return Source(name, (), {position: split for position, split in enumerate(splits) if split}, is_own=is_own)


def _by_names(snapshot: Snapshot, cases: Sequence[Case]) -> Source:
    """Return the splits in the folders that the patterns of dataset.json skip, or else in the names of the files."""
    name = "the folders"
    splits = folder_splits.splits_of_folders(snapshot.root, cases) if snapshot.description.lists_cases else []
    if not any(splits):
        name = "the file names"
        splits = folder_splits.splits_of_file_names(cases)
    return Source(name, (), {position: split for position, split in enumerate(splits) if split})


def _search(
    snapshot: Snapshot, cases: Sequence[Case], read_with_cases: Collection[Path], *, lacks_split_column: bool
) -> list[Source]:
    """Return the sources in the files that "splitFrom" names, or else in all documents of the dataset."""
    description = snapshot.description
    if description.split_from == FOLDERS:
        return []
    if chosen := declared_tables(snapshot.files, description, description.split_from, "splitFrom"):
        found = find_sources(snapshot, cases, chosen, read_with_cases)
        has_split = any(source.verdict in (Verdict.FOLLOWED, Verdict.OTHER_FORM) for source in found)
        if not has_split and description.split_from != description.case_tables:
            raise invalid('has a "splitFrom" that puts no case under train, val or test', "correct it, or that file")
    else:
        # Read first, so that the error of a damaged split.json gives its line.
        own = filter(os.path.lexists, (snapshot.root / SPLIT, description.folder / SPLIT))
        documents = {path: snapshot.read(read_json, path, Reason.MALFORMED) for path in own}
        found = find_sources(snapshot, cases, documents_among(snapshot.root, snapshot.files), read_with_cases)
        found = [_with_empty_lists(source, documents.get(source.paths[0])) for source in found]
    if lacks_split_column and not any(source.is_own and source.column for source in found):
        raise invalid('has a "splitColumn" that no table of the scans has', "correct that name")
    return found


def _with_empty_lists(source: Source, document: object) -> Source:
    """Apply the empty lists of a split.json: one for training, or one for validation if no test cases are listed."""
    if not isinstance(document, dict):
        return source
    return replace(
        source,
        is_complete=source.is_complete or document.get(Split.TRAINING) == [],
        trains_all=document.get(Split.VALIDATION) == [] and not source.cases_in(Split.TEST),
    )


def _combine(count: int, sources: Sequence[Source]) -> list[Split]:
    """Return the split of each of `count` cases. `Objections` refuses sources that contradict each other."""
    own = splits_by_case(source for source in sources if source.is_own)
    others = splits_by_case(source for source in sources if not source.is_own)
    is_closed = any(source.is_own and source.is_complete for source in sources)
    unlisted = _split_of_unlisted(sources)

    def split_of(position: int) -> Split | None:
        further = others.get(position, set())
        if own.get(position) == {Split.UNDECIDED} and Split.VALIDATION in further:
            # The declaration has left open who validates.
            return Split.VALIDATION
        if is_closed:
            # If the declaration omits the case, another source can at most have it tested.
            further = further & {Split.TEST}
        return min(own.get(position) or further, key=_MOST_SPECIFIC_FIRST.index, default=unlisted)

    splits = list(map(split_of, range(count)))
    # If nobody validates yet, a job draws its validation patients from the training cases.
    is_whole = Split.VALIDATION in splits or any(source.trains_all for source in sources)
    training = Split.TRAINING if is_whole else Split.UNDECIDED
    return [training if split in (Split.TRAINING, Split.UNDECIDED) else split or Split.UNDECIDED for split in splits]


def _split_of_unlisted(sources: Sequence[Source]) -> Split | None:
    """Return the split of a case that no source names, or None if a job draws it."""
    if any(source.is_complete for source in sources):
        return Split.UNUSED
    # Cases outside a list of validation cases train. An empty cell of a column leaves the split open.
    lists = [source for source in sources if source.paths and source.column is None]
    return Split.TRAINING if any(source.cases_in(Split.VALIDATION) for source in lists) else None


def _with_lists(result: OwnSplit, description: Description, sources: Sequence[Source]) -> OwnSplit:
    """Record the sources that split.json and dataset.json do not overrule entirely, for the check to show."""
    own = [source for source in sources if source.is_own]
    is_closed = any(source.is_complete for source in own)
    settled = {position for source in own for position in source.cases_in(*HELD_OUT_SPLITS)}

    def decides(source: Source) -> bool:
        further = source.cases_in(*HELD_OUT_SPLITS) - settled
        holds_out_more = any(result.cases[position].split is source.splits[position] for position in further)
        return source.is_own or holds_out_more or (bool(source.paths) and not is_closed)

    followed = list(filter(decides, sources))
    absent = sorted({name for source in followed for name in source.absent})
    text = listed([*names_of(description, followed), *(source.group for source in followed if not source.paths)])
    return replace(
        result,
        source=f"{text} (listed, but not in the folder: {len(absent)})" if absent else text,
        files=tuple(_paths(followed)),
        columns=tuple((source.paths[0], source.column) for source in followed if source.column),
        absent_names=tuple(absent),
    )


def _paths(sources: Iterable[Source]) -> list[Path]:
    return list(dict.fromkeys(path for source in sources for path in source.paths))
