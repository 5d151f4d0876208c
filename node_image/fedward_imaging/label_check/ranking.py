"""Order a site's cases by how doubtful their labels are, and group them by patient."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

from fedward_imaging.datasets.job_cases import Listed
from fedward_imaging.label_check.pictures import MOST_CASES, Section, draw_case
from fedward_protocol.label_check.findings import CaseFinding
from fedward_protocol.plan import Plan
from fedward_protocol.splits import Split

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Doubt:
    """How strongly the model contradicts one case's label.

    `value` runs from 0 to 1, `note` says what looks wrong, and `sections` are the slices that show it.
    """

    case: Listed[Any]
    value: float
    note: str
    sections: Sequence[Section] = ()


def ranked(doubts: Iterable[Doubt], plan: Plan, on_picture: Callable[[], object]) -> tuple[CaseFinding, ...]:
    """Return a record of each case's label check, sorted with the most doubtful label first.

    The most doubtful cases also get pictures. `on_picture` is called before the pictures of each such case are drawn.
    """
    findings = []
    for rank, doubt in enumerate(sorted(doubts, key=lambda each: -each.value)):
        listed = doubt.case
        if has_pictures := rank < MOST_CASES:
            on_picture()
        finding = CaseFinding(
            case=_printable(listed.case.name),
            patient=_printable(listed.patient),
            split=listed.split,
            doubt=round(doubt.value, 4),
            note=doubt.note,
            pictures=draw_case(listed, plan, doubt.sections) if has_pictures else (),
        )
        findings.append(finding)
    return tuple(findings)


def by_patient(pairs: Sequence[tuple[Listed[Any], T]]) -> list[list[T]]:
    """Group per-case values by patient, for the summary of a site's label quality.

    Test cases are left out, because they must not influence the researcher's choices, unless the site has no others.
    """
    groups: dict[str, list[T]] = {}
    for case, value in [pair for pair in pairs if pair[0].split != Split.TEST] or pairs:
        groups.setdefault(case.patient, []).append(value)
    return list(groups.values())


def _printable(name: str) -> str:
    """Escape the bytes of a file name that are no UTF-8, which JSON cannot hold."""
    return name.encode(errors="backslashreplace").decode()
