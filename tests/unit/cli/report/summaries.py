"""What a completed run prints."""

from fedward_cli.report.content import Report
from fedward_cli.runs import Run
from fedward_cli.terminal import summary


def achievements(result, folder):
    """Yield the lines of standard output: the scores, and the next steps."""
    yield from summary.scores(Report.of(Run(folder, result)))
    yield from summary.next_steps(Report.of(Run(folder, result)))
