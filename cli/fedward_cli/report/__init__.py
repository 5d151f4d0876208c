"""Write a finished run's report, model card and tables, and decide what its scores mean for the reader.

It works from the run's folder, so a report can be written again at any time. `terminal` shows the same findings.
"""

from fedward_cli.report.page import write_report

__all__ = ["write_report"]
