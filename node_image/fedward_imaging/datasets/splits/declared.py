"""Decide on the split that a dataset declares.

`lists.search` says which sources are followed. split.json and dataset.json take precedence. If other sources disagree,
nobody trains whom one of them holds out.
"""

from __future__ import annotations

import os
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import LISTED_FORMATS, PAIRS_FORMAT
from fedward_imaging.datasets.description import DESCRIPTION, NO_SPLIT, SPLIT, VALIDATION_KEYS, Description, invalid
from fedward_imaging.datasets.documents import documents_among
from fedward_imaging.datasets.json_files import read_json
from fedward_imaging.datasets.refusals import ExplainedError, setting
from fedward_imaging.datasets.splits.lists.listings import LEFT_OUT
from fedward_imaging.datasets.splits.lists.search import HELD_OUT, Doubt, Source, find_sources
from fedward_imaging.datasets.tables.columns import has_column
from fedward_imaging.datasets.tables.table_search import declared_name, declared_tables
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import Split
from fedward_protocol.text import listed

_KEY = "splitFrom"
_FOLDERS = ("folders",)
_STRICTEST_FIRST = (Split.TEST, Split.VALIDATION, LEFT_OUT, Split.TRAINING, Split.UNDECIDED)
UNCHOSEN_FOLDS = SiteFinding.of(
    Code.SPLIT_NOT_APPLIED,
    1,
    "the dataset has cross-validation folds, but chooses none, so they do not decide who validates",
    'To validate on one of them, set "validationFold" in dataset.json. Leave it out if you use --folds.',
)

Splits = list[str | None]
"""The split of each case; "" if it is left out, and None if a job draws it."""


def with_declared_split(
    folder: CaseTable, description: Description, files: Sequence[Path], of_layout: Splits
) -> CaseTable:
    """Give each case its declared split, and record the sources and the warnings.

    A mistake in split.json or dataset.json is recorded as `split_fault`, because it must not stop a job that has begun.

    Args:
        folder: The cases with their patients.
        description: The dataset's dataset.json.
        files: The dataset's files.
        of_layout: The splits that were read together with the cases, from their folders, list or table.
    """
    if description.split_from == NO_SPLIT:
        sources = {topic: source for topic, source in folder.sources.items() if topic != "split"}
        cases = tuple(replace(case, split=Split.UNDECIDED) for case in folder.cases)
        return replace(folder, cases=cases, sources=sources, columns=_columns(folder, []))
    try:
        found = _find(folder, description, files)
        followed, has_open_folds = _choose_folds(_undoubted(found), description)
    except RefusedError as refused:
        return replace(folder, split_fault=RefusedError(refused.reason, refused.cause, refused.remedy))
    if not found and not has_open_folds:
        return folder

    layout = _layout(folder, description, of_layout)
    stated = [source for source in followed if _restricts(source, folder)]
    deciding = stated
    if stated:
        splits = _combine(folder, layout, followed)
    else:
        splits = [None if case.split is Split.UNDECIDED else case.split for case in folder.cases]
    if len(stated) > 1 and not _trained(folder, splits):
        # Folds that test every case in turn cannot all be obeyed.
        deciding = [_foremost(stated)]
        splits = _combine(folder, layout, deciding)
        has_open_folds = False  # the warning about their disagreement covers that

    trained = _trained(folder, splits)
    unlisted = set(trained)
    for source in followed:
        unlisted.difference_update(source.splits)
    notices = list(folder.notices)
    notices += _disagreements(folder, description, [*stated, layout], trained)
    notices += _doubts(folder, description, found, splits)
    notices += _flaws(folder, description, found, deciding, unlisted)
    if has_open_folds and Split.VALIDATION not in splits:
        notices.append(UNCHOSEN_FOLDS)

    final = [Split.UNDECIDED if split is None else Split(split or Split.UNUSED) for split in splits]
    cases = tuple(replace(case, split=split) for case, split in zip(folder.cases, final, strict=True))
    folder = replace(folder, cases=cases, notices=tuple(notices))
    if unsettled := _unsettled(folder, found, splits, stated):
        folder = replace(folder, split_fault=_fault(folder, description, found, unsettled))
    if not deciding:
        return folder
    return _with_sources(folder, description, [*deciding, layout])


def with_fault_as_notice(folder: CaseTable) -> CaseTable:
    """Turn the fault of a dataset's split into a warning, for a job whose split is already fixed."""
    if not folder.split_fault:
        return folder
    cause, remedy = folder.split_fault.cause, folder.split_fault.remedy
    notice = SiteFinding.of(
        Code.SPLIT_NOT_APPLIED, 1, f"the job keeps its split, but {cause}", f"For a new job, {remedy}."
    )
    return replace(folder, split_fault=None, notices=(*folder.notices, notice))


def for_cross_validation(notices: Sequence[SiteFinding], folder: CaseTable) -> list[SiteFinding]:
    """Return a dataset's warnings for a job with `data.fold`, which never tests the cases that a dataset holds out.

    Advice to choose one of the dataset's own folds would take the patients of that fold out of the test.
    """
    kept = []
    has_own_folds = False
    for notice in notices:
        if notice == UNCHOSEN_FOLDS or notice.hint.startswith('"validationFold"'):
            has_own_folds = True
        else:
            kept.append(notice)
    held_out = [case.name for case in folder.cases if case.is_labelled and case.split in HELD_OUT]
    ignoring = setting(_KEY, NO_SPLIT[0])
    if has_own_folds:
        message = "the dataset's own folds are not used, because a cross-validation draws its folds itself"
        remedy = "Do not compare single folds with published results."
        if not held_out:
            # That line would also release a test set that must stay untouched.
            remedy += f" To accept this, add {ignoring} to dataset.json."
        kept.append(SiteFinding.of(Code.SPLIT_NOT_APPLIED, 1, message, remedy))
    if has_own_folds or any(case.split == Split.VALIDATION for case in folder.cases):
        message = "the dataset's own split holds out cases, which no fold tests"
        remedy = f"If every patient may be trained on and tested in turn, add {ignoring} to dataset.json."
        kept += finding_about(held_out, Code.CASES_LEFT_OUT, message, remedy)
    return kept


def _find(folder: CaseTable, description: Description, files: Sequence[Path]) -> list[Source]:
    """Return the sources in the files that "splitFrom" names, or else in all documents of the dataset."""
    if description.split_from == _FOLDERS:
        return []
    root = folder.root
    chosen = declared_tables(files, description, description.split_from, _KEY)
    if chosen:
        found = find_sources(folder, description, files, chosen)
        if not _undoubted(found):
            raise invalid(f'has a "{_KEY}" that puts no case under train, val or test', "correct it, or that file")
    else:
        # Read first, because the search would take a damaged split.json for a mere doubt.
        documents = {}
        for path in (root / SPLIT, description.folder / SPLIT):
            if os.path.lexists(path):
                documents[path] = read_json(path, Reason.MALFORMED)
        found = find_sources(folder, description, files, documents_among(root, files))
        found = [_with_empty_lists(source, documents.get(source.paths[0])) for source in found]
    _check_split_column(folder, description, found)
    return found


def _check_split_column(folder: CaseTable, description: Description, found: Sequence[Source]) -> None:
    """Refuse a "splitColumn" that was neither found by the search, nor read together with the cases."""
    column = description.columns.get("split")
    if not column:
        return
    if folder.has_masks and folder.format != PAIRS_FORMAT:
        # In a standard layout, the column may belong to a table that only classification reads.
        return
    for source in found:
        if source.is_own and source.column:
            return
    for table in folder.tables:
        if has_column(table, column):
            return
    raise invalid('has a "splitColumn" that no table of the scans has', "correct that name")


def _undoubted(sources: Iterable[Source]) -> list[Source]:
    return [source for source in sources if not source.doubt]


def _own(sources: Iterable[Source]) -> list[Source]:
    """Return the sources that stand in split.json or dataset.json, or that dataset.json chooses."""
    return [source for source in sources if source.is_own]


def _foremost(sources: Sequence[Source]) -> Source:
    """Return the first of the dataset's own sources, or else the first of all."""
    return max(sources, key=lambda source: source.is_own)


def _any_is_complete(sources: Iterable[Source]) -> bool:
    return any(source.is_complete for source in sources)


def _with_empty_lists(source: Source, document: object) -> Source:
    """Apply the empty lists of a split.json: one for training, or one for validation if no test cases are listed."""
    if not isinstance(document, dict):
        return source
    if document.get(Split.TRAINING) == []:
        source = replace(source, is_complete=True)
    if document.get(Split.VALIDATION) == [] and not source.cases_in(Split.TEST):
        source = replace(source, trains_all=True)
    return source


def _layout(folder: CaseTable, description: Description, splits: Splits) -> Source:
    """Return the splits that were read together with the cases as one more source."""
    name = folder.sources.get("split", "")
    known = {position: split for position, split in enumerate(splits) if split is not None}
    return Source(name, (), known, is_own=_is_layout_own(folder, description, name))


def _is_layout_own(folder: CaseTable, description: Description, name: str) -> bool:
    """Return whether the split of the layout, whose source is `name`, is declared in dataset.json."""
    if description.split_from:
        # The files that it names overrule the lists of dataset.json.
        return False
    if folder.format not in LISTED_FORMATS or DESCRIPTION not in name:
        return False
    # The Decathlon lists all labelled cases under "training", which declares no split.
    lists_validation = any(map(description.document.get, VALIDATION_KEYS))
    return lists_validation or lists_folds(description)


def lists_folds(description: Description) -> bool:
    """Return whether dataset.json gives its training cases the numbers of folds."""
    entries = description.document.get("training")
    if not isinstance(entries, list):
        return False
    return any(isinstance(entry, dict) and "fold" in entry for entry in entries)


def _restricts(source: Source, folder: CaseTable) -> bool:
    """Return whether a source keeps any labelled case from training, or overrules those that do."""
    if source.is_own:
        return True
    unlisted = LEFT_OUT if source.is_complete else Split.TRAINING
    for position, case in enumerate(folder.cases):
        split = source.splits.get(position, unlisted)
        if case.is_labelled and split not in (Split.TRAINING, Split.UNDECIDED):
            return True
    return False


def _choose_folds(sources: Sequence[Source], description: Description) -> tuple[list[Source], bool]:
    """Return the sources with only the chosen one of any folds, and whether there are folds of which none is chosen.

    Folds are sources that differ only in a number, and divide the same cases differently. If none is chosen, only
    their test cases count.
    """
    families = defaultdict(list)
    for source in sources:
        families[source.family].append(source)
    # The folds of dataset.json were read, and one was chosen, together with the cases.
    has_folds = lists_folds(description)
    is_chosen = has_folds
    kept: list[Source] = []
    for family in families.values():
        are_folds = _are_folds(family)
        has_folds |= are_folds
        chosen = _with_number(family, description.fold)
        # A dataset may have kept only the chosen one of its folds.
        if chosen and (are_folds or len(family) == 1):
            is_chosen = True
            kept += [*chosen, _as_own_validation(chosen[0])]
        elif are_folds:
            kept += [_without_validation(fold) for fold in family if fold.cases_in(Split.TEST)]
        else:
            kept += family

    if description.fold is None:
        return kept, has_folds
    if is_chosen:
        return kept, False
    if has_folds:
        raise invalid('has a "validationFold" that no case belongs to', "choose another")
    raise invalid('has a "validationFold", but there are no folds', "put splits_final.json beside it")


def _are_folds(family: Sequence[Source]) -> bool:
    """Return whether sources that differ only in a number are folds, and not the parts of one split."""
    if len(family) < 2:
        return False
    if _disputed(family):
        return True
    # Folds that list only their validation cases never contradict each other.
    for source in family:
        if set(source.splits.values()) != {Split.VALIDATION}:
            return False
        if "fold" not in str(source.paths).lower():
            return False
    return True


def _with_number(family: Sequence[Source], number: int | None) -> list[Source]:
    if number is None:
        return []
    return [source for source in family if _number(source, family) == number]


def _number(source: Source, family: Sequence[Source]) -> int | None:
    """Return the last number in which a fold's name differs from those of the others."""
    numbers = [re.findall(r"\d+", fold.group) for fold in [source, *family]]
    last = None
    for own, *others in zip(*numbers, strict=True):
        # A single fold has no other to differ from.
        if len(family) == 1 or set(others) != {own}:
            last = int(own)
    return last


def _as_own_validation(fold: Source) -> Source:
    """Return the validation cases of the fold that dataset.json chooses, which overrule other sources."""
    validation = dict.fromkeys(fold.cases_in(Split.VALIDATION), Split.VALIDATION)
    return replace(fold, splits=validation, is_own=True, is_complete=False)


def _without_validation(fold: Source) -> Source:
    return replace(
        fold, splits={**fold.splits, **dict.fromkeys(fold.cases_in(Split.TRAINING, Split.VALIDATION), Split.UNDECIDED)}
    )


def _votes(sources: Iterable[Source]) -> dict[int, set[str]]:
    """Return the splits that the sources give each case."""
    votes = defaultdict(set)
    for source in sources:
        validates = Split.VALIDATION in source.splits.values()
        for position, split in source.splits.items():
            if split == Split.TRAINING and not validates:
                # A source without validation cases leaves their choice among its training cases to others.
                votes[position].add(Split.UNDECIDED)
            else:
                votes[position].add(split)
    return dict(votes)


def _disputed(sources: Sequence[Source]) -> set[int]:
    """Return the cases that the sources put into different splits."""
    disputed = set()
    for position, votes in _votes(sources).items():
        # A source that leaves a case out contradicts nobody.
        splits = votes - {LEFT_OUT}
        if Split.TEST not in splits:
            # "Not test" agrees both with training and with validation.
            splits.discard(Split.UNDECIDED)
        if len(splits) > 1:
            disputed.add(position)
    return disputed


@dataclass(frozen=True, slots=True)
class _Votes:
    """The splits that all followed sources give each case, by its position.

    Attributes:
        own: Those of split.json and dataset.json.
        others: Those of any other source.
        is_closed: split.json or dataset.json lists all training cases.
    """

    own: Mapping[int, set[str]]
    others: Mapping[int, set[str]]
    is_closed: bool

    def counted(self, position: int) -> set[str]:
        """Return the votes on a case that are not overruled."""
        own = self.own.get(position)
        others = self.others.get(position, set())
        if own == {Split.UNDECIDED} and Split.VALIDATION in others:
            # The declaration left open who validates.
            return {Split.VALIDATION}
        if own:
            return own
        if self.is_closed:
            # The declaration omits this case, so another source can at most have it tested.
            return others & {Split.TEST}
        return others


def _combine(folder: CaseTable, layout: Source, stated: Sequence[Source]) -> Splits:
    """Return the split of each case, which is the strictest of those that the counted sources give it."""
    sources = [*stated, layout]
    others = [source for source in sources if not source.is_own]
    votes = _Votes(_votes(_own(sources)), _votes(others), is_closed=_any_is_complete(_own(stated)))
    unlisted = _split_of_unlisted(stated)
    splits = []
    for position in range(len(folder.cases)):
        splits.append(min(votes.counted(position), key=_STRICTEST_FIRST.index, default=unlisted))

    if Split.VALIDATION in splits or any(source.trains_all for source in stated):
        training = Split.TRAINING
    else:
        # Nobody validates yet, so a job draws its validation patients from the training cases.
        training = None
    return [training if split in (Split.TRAINING, Split.UNDECIDED) else split for split in splits]


def _split_of_unlisted(sources: Sequence[Source]) -> str | None:
    """Return the split of a case that no source names, or None if a job draws it."""
    if _any_is_complete(sources):
        return LEFT_OUT
    for source in sources:
        if source.column is None and source.cases_in(Split.VALIDATION):
            # A list of the validation cases means that all others train. An empty cell of a column says nothing.
            return Split.TRAINING
    return None


def _trained(folder: CaseTable, splits: Splits) -> set[int]:
    """Return the cases that a job may train on."""
    trained = set()
    for position, case in enumerate(folder.cases):
        if case.is_labelled and splits[position] in (Split.TRAINING, None):
            trained.add(position)
    return trained


def _paths(sources: Iterable[Source]) -> list[Path]:
    paths: list[Path] = []
    for source in sources:
        paths += source.paths
    return list(dict.fromkeys(paths))


def _names(description: Description, sources: Iterable[Source]) -> list[str]:
    return [declared_name(path, description) for path in _paths(sources)]


def _is_one_of_several_columns(source: Source, sources: Iterable[Source]) -> bool:
    """Return whether a source shares its table with another, so that naming the file would not choose it."""
    if not source.column:
        return False
    return sum(other.paths == source.paths for other in sources) > 1


def _disagreements(
    folder: CaseTable, description: Description, sources: Sequence[Source], trained: set[int]
) -> Iterator[SiteFinding]:
    """Warn about the cases that several sources, or the lists of one, put into different splits."""
    if description.split_from:
        # The user has already chosen among the sources.
        sources = _own(sources)
    disputed = _disputed(sources)
    for source in sources:
        disputed |= source.contradicted
    # The layout has no file that the remedy could name.
    involved = [source for source in sources if source.paths and not disputed.isdisjoint(source.splits)]
    if not involved:
        return
    if disputed & trained:
        outcome = "some of them are trained on, although one list holds them out"
    else:
        outcome = "none of them is trained on"
    first = _foremost(involved)
    if first.contradicted:
        remedy = "Keep each case in one list of:"
        line = listed(_names(description, [first]))
    else:
        remedy = "Correct the lists, or choose one source in dataset.json, such as:"
        line = _line_that_chooses(first, involved, description)
    names = tuple(folder.cases[position].name for position in sorted(disputed))
    message = f"the dataset puts cases into different splits, and {outcome}"
    yield SiteFinding.of(Code.SPLIT_NOT_APPLIED, len(names), message, remedy, names, line)


def _line_that_chooses(source: Source, rivals: Sequence[Source], description: Description) -> str:
    """Return the line of dataset.json that follows one source among its `rivals`, which include it."""
    folds = {rival.group: rival for rival in rivals if rival.family == source.family}
    if len(folds) > 1:
        return setting("validationFold", _number(source, list(folds.values())))
    if _is_one_of_several_columns(source, rivals):
        return setting("splitColumn", source.column)
    return setting(_KEY, _names(description, [source]))


def _choice(folder: CaseTable, description: Description, found: Iterable[Source], *added: Source) -> str:
    """Return the line of dataset.json that follows the plain sources among `found`, and those that are `added`."""
    plain = [source for source in _undoubted(found) if _restricts(source, folder)]
    return setting(_KEY, _names(description, [*plain, *added]) or _FOLDERS[0])


def _doubts(
    folder: CaseTable, description: Description, found: Sequence[Source], splits: Splits
) -> Iterator[SiteFinding]:
    """Warn about the files that are not followed, unless the split that is followed makes up for them."""
    trained = _trained(folder, splits)
    reported: set[Path] = set()
    # A file gets one warning, and the doubts that a line of dataset.json can settle come first.
    for doubt in reversed(Doubt):
        suspects = []
        for source in found:
            if source.doubt is not doubt or reported.issuperset(source.paths):
                continue
            if _would_matter(source, folder, splits, trained):
                suspects.append(source)
        if suspects:
            reported.update(_paths(suspects))
            yield _doubt_notice(folder, description, found, suspects)


def _unsettled(folder: CaseTable, found: Sequence[Source], splits: Splits, stated: Sequence[Source]) -> list[Source]:
    """Return the doubtful sources that can be neither followed nor ignored without a declaration."""
    trained = _trained(folder, splits)
    has_whole_split = _any_is_complete(stated) or any(split in HELD_OUT for split in splits)
    unsettled = []
    for source in found:
        if source.doubt is Doubt.STRAY:
            is_grave = not has_whole_split
        elif source.doubt is Doubt.NO_CASE:
            # A test.txt with a few words is a note.
            identifiers = [name for name in source.absent if re.search(r"\d", name)]
            is_grave = source.is_plain and 2 * len(identifiers) > len(source.absent)
        else:
            # A split.yaml that mentions no case has the settings of a script.
            is_grave = source.doubt is Doubt.UNREADABLE and source.is_plain and bool(source.unplaced)
        if is_grave and _would_matter(source, folder, splits, trained):
            unsettled.append(source)
    return [source for source in unsettled if source.doubt is unsettled[0].doubt]


def _fault(
    folder: CaseTable, description: Description, found: Sequence[Source], unsettled: Sequence[Source]
) -> RefusedError:
    """Return the refusal for sources that share one doubt. Their names may be a person's, so they stay at the site."""
    doubt = unsettled[0].doubt
    cause = f"a file that looks like a split {doubt}"
    ignoring = f"add {_choice(folder, description, found)} to {DESCRIPTION} to ignore it"
    if doubt is Doubt.STRAY:
        site_remedy = f"{ignoring}, or {_choice(folder, description, found, *unsettled)} to follow it"
    else:
        site_remedy = f"list its cases in a {SPLIT}, or {ignoring}"
    explanation = f"{cause} ({listed(_names(description, unsettled), 3)})"
    return ExplainedError(
        Reason.MALFORMED, cause, explanation, f'choose the split with "{_KEY}" in {DESCRIPTION}', site_remedy
    )


def _would_matter(source: Source, folder: CaseTable, splits: Splits, trained: set[int]) -> bool:
    """Return whether following a doubtful source could change who trains, or who is scored."""
    if not source.splits:
        return _may_hold_missing_split(source, splits)
    if source.is_complete and not trained <= source.splits.keys():
        # Cases that it omits are trained on.
        return True
    if not trained.isdisjoint(source.cases_in(LEFT_OUT)):
        return True
    for position in source.cases_in(*HELD_OUT):
        if folder.cases[position].is_labelled and splits[position] not in HELD_OUT:
            return True
    return False


def _may_hold_missing_split(source: Source, splits: Splits) -> bool:
    """Return whether a source that names no case may be meant to hold out cases which no other source does."""
    if source.is_own:
        return True
    promised = set(source.absent.values()).intersection(HELD_OUT)
    if promised:
        return not promised.issubset(splits)
    # Nothing shows which split it holds, so any held-out case makes up for it.
    return set(HELD_OUT).isdisjoint(splits)


def _doubt_notice(
    folder: CaseTable, description: Description, found: Sequence[Source], suspects: Sequence[Source]
) -> SiteFinding:
    """Return the warning about sources that share one doubt."""
    first = suspects[0]
    names = _names(description, suspects)
    place = "a table's column" if all(source.column for source in suspects) else "a file"
    message = f"{place} that looks like a split {first.doubt}, and is not followed"
    if first.doubt in (Doubt.OTHER_PURPOSE, Doubt.NOT_PLAIN, Doubt.STRAY):
        # These can be followed as they are.
        remedy = "Add the first line to dataset.json if it is the split, or the second if it is not:"
        if _is_one_of_several_columns(first, found):
            line = setting("splitColumn", first.column)
        else:
            line = _choice(folder, description, found, *suspects)
    else:
        remedy = f"If it is the split, list its cases in a {SPLIT}. Otherwise add the last line to dataset.json:"
        line = listed(names)
    ignoring = _choice(folder, description, found)
    return SiteFinding.of(Code.SPLIT_NOT_APPLIED, len(names), message, remedy, hint=f"{line}\n{ignoring}")


def _flaws(
    folder: CaseTable, description: Description, found: Sequence[Source], deciding: Sequence[Source], unlisted: set[int]
) -> Iterator[SiteFinding]:
    """Warn about followed sources that join cohorts, or that may mean to hold out the `unlisted` training cases."""
    for source in deciding:
        names = _unplaced_names(source, unlisted)
        if names:
            message = "the split has names that could not be placed, while cases that it does not list are trained on"
            remedy = "List each case in full, one on a line. To ignore the file, add the last line to dataset.json:"
            ignoring = _choice(folder, description, [other for other in found if other.paths != source.paths])
            lines = f"{listed(_names(description, [source]))}: {listed(names, 3)}\n{ignoring}"
            yield SiteFinding.of(Code.SPLIT_NOT_APPLIED, 1, message, remedy, hint=lines)
            return
        if source.joins_cohorts and not source.is_own:
            message = "cohorts with different names fall into one split"
            remedy = 'Write "test" for a cohort that must not choose the model. If all is right, add to dataset.json:'
            yield SiteFinding.of(Code.SPLIT_NOT_APPLIED, 1, message, remedy, hint=_choice(folder, description, found))


def _unplaced_names(source: Source, unlisted: set[int]) -> list[str]:
    """Return the names in a source that may be meant to hold out some of the `unlisted` training cases."""
    if not unlisted:
        return []
    names = []
    for name, split in source.absent.items():
        if split in HELD_OUT:
            names.append(name)
    for name, cases in source.unplaced.items():
        if cases & unlisted:
            names.append(name)
    return names


def _with_sources(folder: CaseTable, description: Description, sources: Sequence[Source]) -> CaseTable:
    """Record the sources that decide on any case, for the check to show."""
    followed = _deciding(folder, sources)
    names = _names(description, followed)
    absent: set[str] = set()
    headings = []
    for source in followed:
        absent.update(source.absent)
        if not source.paths:
            # The layout has a name instead, such as "the folders".
            names.append(source.group)
        if source.column and folder.table in source.paths:
            headings.append(source.column)
    text = listed(names)
    if absent:
        text += f" (listed, but not in the folder: {len(absent)})"
    if headings:
        folder = replace(folder, columns=_columns(folder, [*folder.columns.get("split", ()), *headings]))
    folder = replace(folder, split_files=tuple(_paths(followed)), absent_names=tuple(sorted(absent)))
    return folder.with_source("split", text)


def _deciding(folder: CaseTable, sources: Sequence[Source]) -> list[Source]:
    """Return the sources that split.json and dataset.json do not overrule entirely."""
    own = _own(sources)
    is_closed = _any_is_complete(own)
    settled: set[int] = set()
    for source in own:
        settled |= source.cases_in(*HELD_OUT)
    deciding = []
    for source in sources:
        further = source.cases_in(*HELD_OUT) - settled
        holds_out_more = any(folder.cases[position].split == source.splits[position] for position in further)
        if source.is_own or holds_out_more:
            deciding.append(source)
        elif source.paths and not is_closed:
            # It may still decide who trains.
            deciding.append(source)
    return deciding


def _columns(folder: CaseTable, followed: Sequence[str]) -> Mapping[str, tuple[str, ...]]:
    """Return the uses of the table's columns, of which those that are `followed` give the split."""
    uses = dict(folder.columns)
    others = (*uses.pop("split", ()), *uses.pop("unused", ()))
    uses["split"] = tuple(name for name in others if name in followed)
    uses["unused"] = tuple(name for name in others if name not in followed)
    return {use: names for use, names in uses.items() if names}
