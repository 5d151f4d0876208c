"""Write the HTML page that shows a hospital the cases whose labels the trained model contradicts."""

from __future__ import annotations

from pathlib import Path

from fedward_cli.report.findings.labels import firmly_contradicted
from fedward_cli.report.rendering import write_private_page
from fedward_protocol.kept_models import LABELS_PAGE
from fedward_protocol.label_check.findings import read_findings
from fedward_protocol.label_check.verdicts import describe_cause, has_learnt
from fedward_protocol.plan import Plan


def write_page(source: Path, plan: Plan, site: str, folder: Path, *, is_synthetic: bool = False) -> Path | None:
    """Write the HTML page of a site's doubtful labels into `folder`, and return its path.

    `source` holds the results of the trainer's label check. If it has none for this plan, any earlier page is deleted
    and None is returned. The page is rendered here because the trainer is not trusted: a page that it wrote could run
    scripts in the hospital's browser.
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
        cause=describe_cause(findings.evidence, plan),
        is_weak=findings.evidence.agreement is not None and not has_learnt(findings.evidence),
        is_firm=bool(firmly_contradicted(findings)),
        is_synthetic=is_synthetic,
        pictures_of=lambda case: [(f"data:image/jpeg;base64,{each.jpeg}", each.caption) for each in case.pictures],
    )
    return page
