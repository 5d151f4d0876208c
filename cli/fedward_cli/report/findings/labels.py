"""Report the sites and cases whose labels disagree with the model's predictions."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

from fedward_cli.folders.run import Folder
from fedward_cli.records import Result
from fedward_cli.report.findings.absence import absent_sites
from fedward_cli.runs import Run
from fedward_protocol.findings import Code, Finding
from fedward_protocol.kept_models import LABELS_PAGE
from fedward_protocol.label_check.evidence import FEWEST_PATIENTS
from fedward_protocol.label_check.findings import Findings, findings_path, read_findings
from fedward_protocol.label_check.verdicts import MODEL_TOO_WEAK, NOT_REPORTED, WARNINGS, may_come_from_poor_fit
from fedward_protocol.plan import Plan

_FIRM_DOUBT_OF_MASK = 0.75
"""The doubt score, from 0 to 1, at or above which the model counts as firmly contradicting a case's mask.

A mask gets this score if it does not overlap a prediction whose confidence is 0.5.
"""
_FIRM_DOUBT_OF_CLASS = 0.9


def label_findings(result: Result) -> Iterator[Finding]:
    """Yield findings for the sites whose labels disagree with the model's predictions, or could not be judged."""
    verdicts = {site.name: site.label_check for site in result.sites if site.label_check}
    for site in absent_sites(result) & verdicts.keys():
        # The warning that the model is not fitted to the site explains these. A stored result can list them as faults.
        if verdicts[site].reason == NOT_REPORTED or may_come_from_poor_fit(verdicts[site].reason):
            del verdicts[site]
    too_small = _too_small_for_a_verdict(result)
    for site, verdict in verdicts.items():
        if verdict.reason in WARNINGS:
            message = verdict.statement or verdict.detail
            yield Finding(code=verdict.reason, sites=(site,), message=message, remedy=verdict.remedy)
        elif verdict.reason == NOT_REPORTED:
            message = verdict.statement or verdict.detail
            if site in too_small:
                message = f"The check for label errors has no result. It needs at least {FEWEST_PATIENTS} patients."
            yield Finding(code=NOT_REPORTED, severity="note", sites=(site,), message=message, remedy=verdict.remedy)
    if weak := tuple(site for site, verdict in verdicts.items() if verdict.reason == MODEL_TOO_WEAK):
        yield Finding(
            code=MODEL_TOO_WEAK,
            severity="note",
            sites=weak,
            message="The check for label errors was inconclusive, because the predictions matched the ground truth "
            "poorly. Either the model was too weak at that point, or many labels are wrong or swapped.",
            remedy=f"If the final model also scores poorly, review the cases in {LABELS_PAGE}.",
        )


def _too_small_for_a_verdict(result: Result) -> set[str]:
    """Return the sites that are known to have too few cases for their labels to be judged.

    A site that reports a count of 0 is not included, because it may have withheld the number. No site is included if
    the run has test scores, because the test cases would add to the counts.
    """
    if any(score.split != "validation" for score in result.scores):
        return set()
    counts = {site.name: (site.training_cases, site.validation_cases) for site in result.sites}
    return {site for site, cases in counts.items() if all(cases) and sum(cases) < FEWEST_PATIENTS}


def contradicted_cases(folder: Folder, plan: Plan, site: str) -> list[str]:
    """Return the cases at a local site whose labels the model contradicts firmly, the most doubtful first.

    Test cases are left out, because correcting just those labels would bias the test in favour of the model. In a
    cross-validation, each case is tested by some fold.
    """
    checked = read_findings(findings_path(folder.trainer(site)), plan)
    if checked is None or plan.data.fold:
        return []
    tested = {each.case for each in checked.cases if each.split == "test"}
    return [case for case in firmly_contradicted(checked) if case not in tested]


def firmly_contradicted(checked: Findings) -> list[str]:
    """Return the names of the cases whose labels the model firmly contradicts, the most doubtful first.

    `checked` is the result of comparing one site's labels with the model's predictions.
    """
    least = _FIRM_DOUBT_OF_CLASS if checked.evidence.is_of_classes else _FIRM_DOUBT_OF_MASK
    return [each.case for each in checked.cases if each.note and each.doubt >= least]


def label_pages(finding: Finding, run: Run) -> dict[str, Path]:
    """Return, by site, the HTML page that shows the cases behind a finding about doubtful labels.

    The paths are relative to the run's folder. Only a local run has such pages.
    """
    if finding.code not in (*WARNINGS, MODEL_TOO_WEAK, NOT_REPORTED, Code.LABELS_CONTRADICTED):
        return {}
    folder = run.files
    pages = {site: folder.trainer(site) / LABELS_PAGE for site in finding.sites}
    # Only the owner of a run may look into its trainers' folders.
    return {site: page.relative_to(folder.out) for site, page in pages.items() if os.access(page, os.R_OK)}
