"""A run's one list of findings, which terminal, report, model card and `result.json` show.

To add a finding, yield a `Finding` from the module for its topic, which `listing.findings_of` calls, and add its code
to the manual. Its message must name no case, because reports are passed on. A warning of the data check becomes a
finding by itself: add its `Code`, and yield a `SiteFinding` as `fedward_imaging.survey.plausibility` does.
The terminal prints every finding, except for the notes that `terminal.cautions` leaves to the report.

A warning has five forms on its way here:

- A `SiteFinding` is about a dataset. It may name cases, so it stays at the hospital.
- A `DataWarning` is what remains of a notice without those names, or a difference between sites.
- An `Advice` is a statement with its remedy, about a job's settings.
- A `Problem` is a refusal, a failure or a warning that a run has recorded, with its reason code.
- A `Finding` is what the reader gets of any of them, with a severity.
"""

from fedward_cli.report.findings.labels import label_pages
from fedward_cli.report.findings.listing import findings_of, write_result

__all__ = ["findings_of", "label_pages", "write_result"]
