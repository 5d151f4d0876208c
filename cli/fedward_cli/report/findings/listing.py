"""Collect a run's findings, merge those that state the same fact, and put the gravest first."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from fedward_cli.privacy.spent import protections
from fedward_cli.records import RESULT, Result, write_record
from fedward_cli.report.data import filters
from fedward_cli.report.findings.absence import passed_over_findings
from fedward_cli.report.findings.checkpoint_choice import choice_findings
from fedward_cli.report.findings.course import course_findings
from fedward_cli.report.findings.data_sets import data_findings
from fedward_cli.report.findings.labels import label_findings
from fedward_cli.report.findings.server_steps import short_step_findings
from fedward_cli.report.score_caveats import score_findings
from fedward_cli.report.scoreboard import scoreboard
from fedward_cli.report.weaknesses import POOR_MODEL, model_findings
from fedward_cli.runs import Run
from fedward_cli.tasks import unused_fields
from fedward_protocol.findings import SEVERITIES, Finding, Mark

CLASS_TABLE = "classes"
"""The `shown_in` of the findings that the report's table of classes replaces."""


def findings_of(run: Run) -> tuple[Finding, ...]:
    """Return the findings to show for a run of any release: each cause once, and the gravest first.

    Raises:
        InputError: a record in the run's folder is damaged.
    """
    return tuple(each for each in _all_findings(run) if not each.shown_in)


def _all_findings(run: Run) -> tuple[Finding, ...]:
    result, records, checked = run.result, run.rounds, run.checked
    board = scoreboard(result)
    applied = filters(records)
    found = _merged(
        [
            *label_findings(result),
            *course_findings(run),
            *passed_over_findings(result, records),
            *choice_findings(result, records),
            *short_step_findings(run),
            *model_findings(board, result, applied, unused_fields(run.plan) if run.plan else set()),
            *protections(result, applied, records),
            *data_findings(result, checked.warnings),
            *score_findings(board),
        ]
    )
    if checked.classes:
        found = [_beside_class_table(each) for each in found]
    return tuple(sorted(_with_one_poor_model(found), key=_gravity))


def write_result(out: Path, result: Result) -> Result:
    """Write `result.json`, with the findings once the run has ended, and return what was written."""
    if result.state != "Running":
        result = result.model_copy(update={"findings": _all_findings(Run(out, result))})
    write_record(out / RESULT, result)
    return result


def _gravity(finding: Finding) -> tuple[int, int]:
    first = Mark.FIRST.codes
    return SEVERITIES.index(finding.severity), first.index(finding.code) if finding.code in first else len(first)


def _merged(findings: Iterable[Finding]) -> list[Finding]:
    sites: dict[Finding, set[str]] = {}
    for finding in findings:
        sites.setdefault(finding.model_copy(update={"sites": ()}), set()).update(finding.sites)
    causes: dict[Finding, list[Finding]] = {}
    for fact, names in sites.items():
        cause = fact.model_copy(update={"message": ""}) if names and fact.remedy else fact
        causes.setdefault(cause, []).append(fact.model_copy(update={"sites": tuple(sorted(names))}))
    return [_joined(group) if group[1:] else group[0] for group in causes.values()]


def _joined(group: Sequence[Finding]) -> Finding:
    """Return one finding for sites that need the same remedy, but whose figures differ."""
    sites = tuple(sorted({site for each in group for site in each.sites}))
    parts = (each.message if each.sites == sites else f"At {each.where}: {each.message}" for each in group)
    return group[0].model_copy(update={"sites": sites, "message": " ".join(parts)})


def _beside_class_table(finding: Finding) -> Finding:
    is_fact = finding.severity == "note" and finding.code in Mark.TABULATED.codes
    return finding.model_copy(update={"shown_in": CLASS_TABLE}) if is_fact else finding


def _with_one_poor_model(findings: Sequence[Finding]) -> Iterator[Finding]:
    """Yield the findings, with all symptoms of a poor model stated by the first of them."""
    symptoms = [each for each in findings if each.code in POOR_MODEL]
    for finding in findings:
        if finding not in symptoms:
            yield finding
        elif finding is symptoms[0]:
            yield finding.model_copy(update={"message": " ".join(each.message for each in symptoms)})
        else:
            yield finding.model_copy(update={"shown_in": symptoms[0].code})
