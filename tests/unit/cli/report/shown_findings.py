"""Read a run's findings, and check that its outputs agree on them."""

import html
import re

from tests.unit.cli import runs

from fedward_cli.records import LabelVerdict, Mean, read_result
from fedward_cli.report import write_report
from fedward_cli.report.content import Report
from fedward_cli.report.findings import write_result
from fedward_cli.runs import Run
from fedward_cli.terminal.cautions import is_for_report_only
from fedward_cli.terminal.summary import problems

MIRRORED = LabelVerdict(
    reason="MasksMirrored", detail="They are mirrored. Ask.", statement="They are mirrored.", remedy="Ask."
)
POOR = {"dice": Mean(sum=2.4, count=6), "hd95": Mean(sum=6, count=6), "too_large": Mean(sum=3, count=6)}


def assert_same_findings(terminal, out, before_training=()):
    """Check that all outputs have the findings of result.json, in their order and no others, and return them.

    The terminal's summary does not repeat the warnings with the codes `before_training`.
    """
    findings = [each for each in read_result(out).findings if not each.shown_in]
    report = html.unescape((out / "report.html").read_text("utf-8"))
    card = (out / "model-card.md").read_text("utf-8").replace("\\", "")
    codes = {terminal: r"(?m) \[(\w+)\]$", report: r'data-finding="(\w+)"', card: r"(?m)^- \*\*\w+\*\* \((\w+)\)"}
    summarised = [each for each in findings if not is_for_report_only(each) and each.code not in before_training]
    for text, pattern in codes.items():
        expected = summarised if text is terminal else findings
        assert re.findall(pattern, text) == [each.code for each in expected]
        for finding in expected:
            assert all(part in text for part in (finding.where, finding.message, finding.remedy))
    return findings


def shown(out, result, records=()):
    """Return the findings by their codes."""
    write_result(runs.write(out, result, records), result)
    write_report(out)
    return {each.code: each for each in assert_same_findings("\n".join(problems(Report.of(Run(out, result)))), out)}
