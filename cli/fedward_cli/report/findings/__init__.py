"""A run's one list of findings, which terminal, report, model card and `result.json` show.

To add one, yield a `Finding` where its fact is found, or from the module here that `listing.findings_of` calls for its
topic. A dataset's `SiteFinding` reaches this list by itself, without its names. See `fedward_protocol.findings`.
"""

from fedward_cli.report.findings.labels import label_pages
from fedward_cli.report.findings.listing import findings_of, write_result

__all__ = ["findings_of", "label_pages", "write_result"]
