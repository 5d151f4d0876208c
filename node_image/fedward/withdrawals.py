"""Apply the hospital's opt-out lists to cases that a program has listed by itself, or refuse to go on."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import chain
from pathlib import Path

from fedward.declarations import Declarations
from fedward.given_cases import GivenCase, are_positions
from fedward_protocol.datasets.consent_columns import TABLES
from fedward_protocol.datasets.name_index import Named
from fedward_protocol.datasets.opt_out_files import find_lists, may_be_opt_out_list
from fedward_protocol.datasets.opt_out_forms import check_numbering
from fedward_protocol.datasets.opt_out_matching import Doubt, LineMatch, Matches, match_lines, places_of
from fedward_protocol.datasets.opt_outs import Line, read_opt_outs
from fedward_protocol.parsing.text import readable_text
from fedward_protocol.reasons import Reason, RefusedError

_WORKBOOK = ".xlsx"


def match_withdrawals(cases: Sequence[GivenCase], declarations: Declarations) -> Matches:
    """Find the patients among a training program's cases who are on the hospital's opt-out lists.

    Each line is compared with both the hospital's and the program's names. The result names the patients as the job's
    cohort does.
    """
    root = declarations.root
    of_program: dict[str, set[str]] = defaultdict(set)
    of_hospital: dict[str, set[str]] = defaultdict(set)
    for case in cases:
        of_program[case.own.patient].add(case.named.patient)
        if case.declared:
            of_hospital[case.declared.patient].add(case.named.patient)
    declared = {each.line: each for each in declarations.opt_outs.verdicts if _meant(each)}
    unknown = {case.own.patient for case in cases if case.declared is None}
    verdicts: list[LineMatch] = []
    for own in _own_verdicts(cases, root):
        theirs = declared.get(own.line)
        # The hospital's patient 17 need not be the one whom the program numbers 17.
        if theirs is None or _meant(own) & unknown or (theirs.leaving is None and own.leaving is not None):
            verdicts += _renamed(own, of_program)
    leaving = Matches(tuple(verdicts)).leaving
    for theirs in declared.values():
        verdicts += (each for each in _renamed(theirs, of_hospital) if each.leaving or each.held - leaving)
    return Matches(tuple(verdicts))


def check_enforced(cases: Sequence[GivenCase], declarations: Declarations, unsettled: Iterable[Line]) -> None:
    """Raise an error if a patient who has opted out may be among the cases that Fedward cannot identify.

    These are the cases that the training program has listed, and that match no case of the hospital's dataset.

    Args:
        cases: the program's cases.
        declarations: the hospital's declared cases and opt-outs.
        unsettled: the opt-out lines that match neither a case nor a patient who has already left the job's cohort.

    Raises:
        RefusedError: DATASET_UNREADABLE.
    """
    unknown = [case for case in cases if case.declared is None]
    if not unknown:
        return
    verdicts = _own_verdicts(unknown, declarations.root)
    unmatched = {each.line for each in verdicts if not _meant(each)}
    has_names = all(case.own.files for case in unknown) or not are_positions([case.own.patient for case in cases])
    present = [each for each in declarations.opt_outs.verdicts if _meant(each)]
    if has_names:
        present = [each for each in present if each.line in unmatched]
    recognised = {case.declared.patient for case in cases if case.declared}
    hidden = {each.line for each in present if not _meant(each) <= recognised}
    doubtful = unmatched.intersection(unsettled) | {each.line for each in present}
    # If one line fits, the program names its patients as the list does.
    uses_same_names = any(each.leaving for each in verdicts)
    if uses_same_names or all(case.own.files for case in unknown):
        doubtful = _named_in_tables(doubtful, declarations.root)
    if lines := hidden | doubtful:
        raise _not_enforceable(lines)


def check_no_opt_outs(declarations: Declarations) -> None:
    """Raise an error if a patient in the dataset may have opted out.

    This is for a program or a bundle whose own code finds its cases, so that Fedward cannot remove that patient's.
    """
    root = declarations.root
    absent = {each.line for each in declarations.opt_outs.verdicts if each.doubt is Doubt.NOBODY}
    if lines := [line for line in read_opt_outs(root).lines if line not in absent and not line.is_header]:
        raise _not_enforceable(lines)
    check_numbering(declarations.opt_outs, declarations.named(), absent)


def check_own_numbering(
    cases: Sequence[GivenCase], declarations: Declarations, matches: Matches, unsettled: Iterable[Line]
) -> None:
    """Raise an error if an opt-out has the form of neither the hospital's names nor the program's.

    `matches` is the result of `match_withdrawals`. The other arguments are those of `check_enforced`.
    """
    own = (each.named(declarations.root) for each in dict.fromkeys(case.own for case in cases))
    if are_positions([case.own.patient for case in cases]):
        own = (Named([], [""], each.files) for each in own)
    check_numbering(matches, chain(declarations.named(), own), unsettled)


def _not_enforceable(lines: Iterable[Line]) -> RefusedError:
    """Return the refusal for opt-outs that cannot be related to a program's cases. It names no patient."""
    detail = (
        f"{places_of(lines)}: the opt-out cannot be enforced, because the "
        "program's cases do not show whose they are; use federation.cases(), or list the cases by their files "
        "for federation.split() or in the bundle. Call either function before the loop over the tasks. "
        "Or remove the patient from the dataset, and then start the line with #"
    )
    return RefusedError(Reason.DATASET_UNREADABLE, detail)


def _own_verdicts(cases: Sequence[GivenCase], root: Path) -> tuple[LineMatch, ...]:
    distinct = dict.fromkeys(case.own for case in cases)
    return match_lines(read_opt_outs(root).lines, (each.named(root) for each in distinct)).verdicts


def _meant(verdict: LineMatch) -> frozenset[str]:
    return Matches((verdict,)).excluded


def _renamed(verdict: LineMatch, names: Mapping[str, set[str]]) -> Iterator[LineMatch]:
    held = frozenset(name for each in verdict.held for name in names.get(each, ()))
    leaving = sorted(names.get(verdict.leaving, ())) if verdict.leaving is not None else []
    for name in leaving:
        yield replace(verdict, leaving=name, held=held)
    if verdict.leaving is None or (held and not leaving):
        yield replace(verdict, leaving=None, held=held)


def _named_in_tables(lines: set[Line], root: Path) -> set[Line]:
    """Return the opt-out lines whose name occurs in a table or JSON file below `root`.

    An Excel workbook is not searched, so all lines are returned if there is one.
    """
    found: set[Line] = set()
    for path in find_lists(root, endings=(*TABLES, ".json", _WORKBOOK)) if lines else ():
        if may_be_opt_out_list(path):
            continue
        if path.suffix.lower() == _WORKBOOK:
            return lines
        text = readable_text((root / path).read_bytes()).casefold()
        found |= {line for line in lines if re.search(rf"(?<![\w.]){re.escape(line.name.casefold())}(?![\w.])", text)}
    return found
