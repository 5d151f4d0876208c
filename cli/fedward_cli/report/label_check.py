"""Show the check of labels: the verdicts for the researcher, and the page of doubtful cases for a hospital."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from fedward_cli.records import Result
from fedward_cli.report.rendering import write_private_page
from fedward_protocol.kept_models import LABELS_PAGE
from fedward_protocol.label_check.findings import read_findings
from fedward_protocol.label_check.verdicts import NO_FAULT, NOT_COMPARED, WARNINGS, describe_cause, has_learnt
from fedward_protocol.plan import Plan


def label_warnings(result: Result) -> Iterator[str]:
    """Yield the verdict of each site whose labels and model disagree."""
    for site in result.sites:
        if site.label_check and site.label_check.reason in WARNINGS:
            yield f"{site.name}: {site.label_check.detail}"


def label_notes(result: Result) -> Iterator[str]:
    """Yield what the check has shown of the other sites, and how many cases people have set aside."""
    verdicts = {site.name: site.label_check for site in result.sites if site.label_check}
    sound = [name for name, each in verdicts.items() if each.reason == NO_FAULT and NOT_COMPARED not in each.detail]
    if sound:
        yield f"No systematic fault was found in the labels of {', '.join(sound)}. Single labels may still be wrong."
    by_message: dict[str, list[str]] = {}
    for name, each in verdicts.items():
        if each.reason not in WARNINGS and name not in sound:
            by_message.setdefault(each.detail, []).append(name)
    yield from (f"{', '.join(names)}: {message}" for message, names in by_message.items())
    if aside := [f"{site.set_aside_cases} at {site.name}" for site in result.sites if site.set_aside_cases]:
        yield f"Hospitals have set cases aside: {', '.join(aside)}. If these were hard cases, the scores are too high."


def write_page(source: Path, plan: Plan, site: str, folder: Path, *, is_synthetic: bool = False) -> Path | None:
    """Write a site's page into a folder, and return its path; None if `source` has no findings of this plan.

    The trainer is not trusted, so it writes only data. A page of its own could run scripts in the hospital's browser.
    """
    findings = read_findings(source, plan)
    page = folder / LABELS_PAGE
    if findings is None:
        page.unlink(missing_ok=True)
        return None
    write_private_page(
        page,
        LABELS_PAGE,
        job=plan.job.name,
        site=site,
        findings=findings,
        cause=describe_cause(findings.evidence),
        is_weak=findings.evidence.agreement is not None and not has_learnt(findings.evidence),
        is_synthetic=is_synthetic,
        pictures_of=lambda case: [(f"data:image/jpeg;base64,{each.jpeg}", each.caption) for each in case.pictures],
    )
    return page
