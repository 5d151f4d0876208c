"""A run's one list of findings, which terminal, report, model card and `result.json` show.

To add a finding, yield a `Finding` from the module for its topic, which `listing.findings_of` calls, and add its code
to the manual. Its message must name no case, because reports are passed on. A warning of the data check becomes a
finding by itself: add its `NoticeCode`, and yield a `Notice` as `fedward_imaging.survey.plausibility` does.
The terminal prints every finding, except for the notes that `terminal.cautions` leaves to the report.
"""

from fedward_cli.report.findings.labels import label_pages
from fedward_cli.report.findings.listing import findings_of, write_result

__all__ = ["findings_of", "label_pages", "write_result"]
