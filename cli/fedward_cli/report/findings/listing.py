"""Collect a run's findings, merge those that state the same fact, and put the gravest first."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from fedward_cli.privacy.spent import protections
from fedward_cli.records import RESULT, Finding, Result, read_rounds, read_warnings, write_record
from fedward_cli.records.findings import RESULT_OUTDATED, SEVERITIES, WRONG_LABELS_LEARNT
from fedward_cli.report.data import filters
from fedward_cli.report.findings.course import course_findings
from fedward_cli.report.findings.data_sets import data_findings
from fedward_cli.report.findings.labels import label_findings
from fedward_cli.report.scoreboard import score_findings, scoreboard
from fedward_cli.report.weaknesses import model_findings
from fedward_protocol.datasets.notices import NoticeCode
from fedward_protocol.label_check.evidence import Cause

_FIRST = (NoticeCode.OPT_OUT_UNKNOWN, NoticeCode.OPT_OUT_UNCLEAR, RESULT_OUTDATED, *Cause, WRONG_LABELS_LEARNT)
"""The codes of the findings that are listed first within their severity, in this order.

They mean that a patient's opt-out may have been ignored, or that all other findings rest on faulty data.
"""


def findings_of(result: Result, out: Path) -> tuple[Finding, ...]:
    """Return the findings of a run of any release, the gravest first.

    Raises:
        InputError: a record in the run's folder is damaged.
    """
    board = scoreboard(result)
    applied = filters(read_rounds(out))
    found = _merged(
        [
            *label_findings(result),
            *course_findings(result, out),
            *model_findings(board, result, applied),
            *protections(result, applied),
            *data_findings(result, read_warnings(out)),
            *score_findings(board),
        ]
    )
    return tuple(sorted(found, key=_gravity))


def write_result(out: Path, result: Result) -> Result:
    """Write `result.json`, with the findings once the run has ended, and return what was written."""
    if result.state != "Running":
        result = result.model_copy(update={"findings": findings_of(result, out)})
    write_record(out / RESULT, result)
    return result


def _gravity(finding: Finding) -> tuple[int, int]:
    return SEVERITIES.index(finding.severity), _FIRST.index(finding.code) if finding.code in _FIRST else len(_FIRST)


def _merged(findings: Iterable[Finding]) -> list[Finding]:
    sites: dict[Finding, set[str]] = {}
    for finding in findings:
        sites.setdefault(finding.model_copy(update={"sites": ()}), set()).update(finding.sites)
    return [fact.model_copy(update={"sites": tuple(sorted(names))}) for fact, names in sites.items()]
