"""Choose which of a run's findings follow its scores in the terminal. The report lists all of them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from fedward_cli.records.preparation import sites_of
from fedward_cli.report.content import Report
from fedward_cli.report.findings import label_pages
from fedward_cli.report.findings.labels import contradicted_cases
from fedward_cli.report.wording import plural, sentence
from fedward_cli.runs import Run
from fedward_protocol.findings import Code, Finding, Mark
from fedward_protocol.text import listed


def is_for_report_only(finding: Finding) -> bool:
    """Return whether a finding neither needs action nor casts doubt on a score."""
    return finding.severity == "note" and finding.code in (Mark.QUIET | Mark.TABULATED).codes


def findings(report: Report, printed: Sequence[Finding] = ()) -> Iterator[str]:
    """Yield the lines with a run's errors and warnings, and with the notes that matter to a reader of its scores.

    Args:
        printed: The warnings that the command has printed so far. One line refers to them.
    """
    earlier = []
    for finding in report.findings:
        if is_for_report_only(finding):
            continue
        if is_needless_repeat(finding, printed):
            earlier.append(finding.code)
            continue
        yield finding_line(finding)
        if finding.severity != "note":
            yield from _pages(finding, report.run)
    if earlier:
        yield Finding(code="EarlierWarnings", message=refer_to_earlier(earlier)).line()


def refer_to_earlier(codes: Sequence[str]) -> str:
    """Return the reminder that replaces the warnings with these codes, which were printed before."""
    return f"see {plural(len(codes), 'earlier warning')} above ({', '.join(dict.fromkeys(codes))})"


def finding_line(finding: Finding) -> str:
    """Format a finding with its severity and code."""
    return finding.line(f"{finding} [{finding.code}]")


def is_needless_repeat(finding: Finding, printed: Sequence[Finding]) -> bool:
    """Return whether a warning was `printed` for all of its sites, and casts no doubt on the scores."""
    if finding.severity != "warning" or finding.code in Mark.UNDERMINES.codes:
        return False
    same = [each for each in printed if _cause(each) == _cause(finding)]
    return bool(same) and set(finding.sites) <= set(sites_of(same))


def _cause(finding: Finding) -> tuple[str, str]:
    # A report merges the messages of findings with one remedy.
    return finding.code, sentence(finding.remedy or finding.message)


def _pages(finding: Finding, run: Run) -> Iterator[str]:
    """Yield a line with the path of each page that shows the doubtful labels behind a finding.

    The lines may name cases. Only terminal output does so, because reports are shared with others.
    """
    for site, page in label_pages(finding, run).items():
        cases = (
            contradicted_cases(run.files, run.required_plan(), site) if finding.code == Code.LABELS_CONTRADICTED else []
        )
        yield f"  see {listed(cases, 3)} in {run.folder / page}" if cases else f"  see {run.folder / page}"
