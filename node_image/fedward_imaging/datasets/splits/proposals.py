"""Decide each case's patient and split when several sources give them, such as folders, tables and dataset.json.

Each source makes a `Proposal`, and `resolve` follows the one with the highest `Rank`. Where declarations of
patients contradict each other, `join_patients` then keeps together what any of them has as one patient.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import IntEnum, StrEnum, auto
from pathlib import Path

from fedward_imaging.datasets.case_table import CaseTable
from fedward_imaging.datasets.cases import Case
from fedward_imaging.datasets.splits.patients import with_common_patients, with_joined_patients
from fedward_protocol.splits import Split

_Key = tuple[str, tuple[Path, ...]]


class Topic(StrEnum):
    """Whether a proposal gives the cases' patients or their split. The values are keys of `CaseTable.sources`."""

    PATIENTS = "patients"
    SPLIT = "split"


class Rank(IntEnum):
    """The kinds of sources that can give a case's patient or split, from the lowest precedence to the highest."""

    STUDY = auto()
    """A table row that covers several scans, which therefore count as one patient's."""
    FOLDER = auto()
    """The names of folders."""
    FOUND_TABLE = auto()
    """The columns of a table that lies beside scans and masks."""
    CASE_LIST = auto()
    """The patterns, the table or the lists that give the cases themselves."""
    DECLARATION = auto()
    """The fields of dataset.json about patients."""
    LABEL_TABLE = auto()
    """The columns of the table of classes, or those that dataset.json names beside it."""


@dataclass(frozen=True, slots=True)
class Proposal:
    """The patients, or the splits, that one source such as a table gives some cases.

    A case whose split is None is assigned at random.
    """

    topic: Topic
    rank: Rank
    source: str
    values: Mapping[_Key, str | None]


def propose(topic: Topic, rank: Rank, source: str, values: Iterable[tuple[Case, str | None]]) -> list[Proposal]:
    """Record the patient, or the split, that one `source` such as a table gives each case in `values`.

    `topic` says which of the two is given, and `rank` is the source's precedence. The result is a list of one
    `Proposal`, or an empty list if `values` is empty.
    """
    by_key = {_key(case): value for case, value in values}
    return [Proposal(topic, rank, source, by_key)] if by_key else []


def proposals_in(cases: Sequence[Case], rank: Rank, source: str) -> list[Proposal]:
    """Record the patients and splits that `cases` already have as given by `source`, whose precedence is `rank`.

    The result has at most one `Proposal` for the patients, and one for the splits.
    """
    patients = propose(Topic.PATIENTS, rank, source, [(case, case.patient) for case in cases if case.patient])
    return patients + propose(Topic.SPLIT, rank, source, [(case, case.split) for case in cases if case.split.is_used])


def resolve(folder: CaseTable, proposals: Sequence[Proposal]) -> CaseTable:
    """Give each case the patient and the split from the highest-ranking source that has one, and record these sources.

    Cases to which dataset.json gives one patient stay together, even if a table of classes separates them. Every name
    that any source has for the patient is kept as an alias, so that an opt-out can use it. If no case is proposed for
    validation, the training cases get no split, so that some are chosen for validation at random.
    """
    ranked = sorted(proposals, key=lambda each: -each.rank)
    of_patients = [each for each in ranked if each.topic is Topic.PATIENTS]
    of_split = [each for each in ranked if each.topic is Topic.SPLIT]
    has_validation = any(_value(case, of_split) == Split.VALIDATION for case in folder.cases)

    def settle(case: Case) -> Case:
        split = _value(case, of_split)
        if split == Split.TRAINING and not has_validation:
            split = None
        names = list(filter(None, (_value(case, [each]) for each in of_patients)))
        aliases = tuple(dict.fromkeys([*case.aliases, *names]))
        return replace(
            case, patient=names[0] if names else None, split=Split(split or Split.UNDECIDED), aliases=aliases
        )

    cases = list(map(settle, folder.cases))
    declared = [each for each in of_patients if each.rank in (Rank.CASE_LIST, Rank.DECLARATION)]
    if declared and of_patients[0].rank is Rank.LABEL_TABLE:
        cases = with_common_patients(cases, [replace(case, patient=_value(case, declared)) for case in cases])
    sources = {topic: source for topic, source in folder.sources.items() if topic not in tuple(Topic)}
    for topic, own in ((Topic.PATIENTS, of_patients), (Topic.SPLIT, of_split)):
        if followed := sorted({strongest.source for case in cases if (strongest := _strongest(case, own))}):
            sources[topic.value] = " and ".join(followed)
    return replace(folder, cases=tuple(cases), test_cases=tuple(map(settle, folder.test_cases)), sources=sources)


def join_patients(folder: CaseTable, proposals: Sequence[Proposal]) -> CaseTable:
    """Give cases one patient if any declaration does. Folders and studies are guesses, which a declaration overrules.

    Taking two people for one costs a little data. Taking one for two tests the model on a patient who trained it, and
    makes `minCases` and ε count scans.
    """
    cases = folder.cases + folder.test_cases
    for proposal in proposals:
        if proposal.topic is Topic.PATIENTS and proposal.rank > Rank.FOLDER:
            folder = with_joined_patients(folder, [_value(case, [proposal]) for case in cases], proposal.source)
    return with_joined_patients(folder, [case.table_patient for case in cases], "a table")


def proposed_splits(cases: Sequence[Case], proposals: Sequence[Proposal]) -> list[str | None]:
    """Return the split that the highest-ranking source gives each case, before any is left to chance."""
    ranked = sorted((each for each in proposals if each.topic is Topic.SPLIT), key=lambda each: -each.rank)
    return [_value(case, ranked) for case in cases]


def _key(case: Case) -> _Key:
    return case.name, case.image_files


def _strongest(case: Case, ranked: Sequence[Proposal]) -> Proposal | None:
    return next((each for each in ranked if _key(case) in each.values), None)


def _value(case: Case, ranked: Sequence[Proposal]) -> str | None:
    strongest = _strongest(case, ranked)
    return strongest.values[_key(case)] if strongest else None
