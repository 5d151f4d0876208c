"""Show and store what the check before a local training has found in the sites' data."""

from __future__ import annotations

from collections.abc import Set
from pathlib import Path

from fedward_cli.jobs.findings import SiteData, by_cause, with_details
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.privacy.account import allowance_of
from fedward_cli.records import WARNINGS, Warnings, parse, write_record
from fedward_cli.records.preparation import severity_of
from fedward_cli.terminal.view import View
from fedward_protocol.findings import Code, Finding
from fedward_protocol.plan import Plan


def review_findings(
    out: Path, job: JobFile, plan: Plan, found: SiteData, view: View, only: Set[str] | None = None
) -> None:
    """Show the warnings that the plan leaves unsolved, and store them in `out` with the notes and the classes.

    If `only` names sites, what is stored about the others stays: repairing their data does not repair a trained model.
    """
    findings = found.unsolved(plan.data.modalities)
    for cause in by_cause(each for each in findings if severity_of(each.finding) == "warning"):
        view.warn_about_data(cause.finding, with_details(cause))
    classes = {site: each.targets for site, each in found.statistics.items() if each.targets}
    warnings = tuple(each.finding for each in findings)
    record = Warnings(warnings=warnings, classes=classes if _may_count(job, plan) else {})
    path = out / WARNINGS
    if only is not None and path.exists():
        record = _updated(parse(Warnings, path.read_bytes(), str(path)), record, only)
    write_record(path, record)


def _updated(stored: Warnings, fresh: Warnings, sites: Set[str]) -> Warnings:
    """Return the stored record with the fresh entries about `sites`; `record_near_copies` adds near-duplicates."""

    def is_replaced(warning: Finding) -> bool:
        return warning.code != Code.NEAR_COPIES and not sites.isdisjoint(warning.sites)

    kept = [each for each in stored.warnings if not is_replaced(each)]
    classes = stored.classes | {site: own for site, own in fresh.classes.items() if site in sites}
    return Warnings(warnings=(*kept, *filter(is_replaced, fresh.warnings)), classes=classes)


def _may_count(job: JobFile, plan: Plan) -> bool:
    """Return whether the report may have exact counts of classes.

    They would undermine noise, and subtracting the validation cases from them could reveal a group below `minCases`.
    """
    allowances = (allowance_of(plan, site, job.policies[site].spec) for site in plan.sites)
    return all(each.has_label_check and each.min_cases <= 1 for each in allowances)
