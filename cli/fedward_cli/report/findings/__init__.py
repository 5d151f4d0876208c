"""A run's one list of findings, which terminal, report, model card and `result.json` show."""

from fedward_cli.report.findings.labels import label_pages
from fedward_cli.report.findings.listing import findings_of, write_result

__all__ = ["findings_of", "label_pages", "write_result"]
