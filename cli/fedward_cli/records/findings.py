"""One entry in a run's list of findings. `fedward_cli.report.findings` makes the list."""

from __future__ import annotations

from typing import Literal

from pydantic import Field

from fedward_protocol.records import Record
from fedward_protocol.text import listed

Severity = Literal["error", "warning", "note"]
"""An error has ended the job, a warning needs action, and a note matters to whoever quotes the result."""
SEVERITIES: tuple[Severity, ...] = ("error", "warning", "note")

CLASS_TABLE = "classes"
"""The report's table of the classes at each site."""

CASES_SET_ASIDE = "CasesSetAside"
MODEL_NOT_FITTED = "ModelNotFitted"
NOT_EVALUATED = "NotEvaluated"

# The codes of the problems that only a local run can record.
DATA_CHANGED = "DataChanged"
TEST_MISSING = "no result arrived before the job ended"
"""By these words a stored result is known to lack a site's test."""
RESULT_OUTDATED = "ResultOutdated"
TEST_EMPTY = "there is no test patient, or fewer than minCases"
"""The cause in the warning about the sites whose test has no score."""
LABELS_CONTRADICTED = "LabelsContradicted"
OVERLAP_UNKNOWN = "OverlapUnknown"
SEEN_CASES_LEFT_OUT = "SeenCasesLeftOut"
WRONG_LABELS_LEARNT = "WrongLabelsLearnt"


class Finding(Record):
    """A warning or note about one run. It names no case, because the run's report is shared with others."""

    code: str
    severity: Severity = "warning"
    sites: tuple[str, ...] = ()
    """The sites that the finding concerns; empty if it concerns the whole run."""
    message: str
    remedy: str = ""
    shown_in: str = Field(default="", exclude_if=lambda value: not value)
    """`CLASS_TABLE`, or the code of another finding, if pages and terminal show that instead of this finding."""

    @property
    def where(self) -> str:
        """The finding's sites as text. A long list is cut short, with the number of the remaining sites."""
        return listed(self.sites, 6)

    def __str__(self) -> str:
        text = f"{self.message} {self.remedy}".rstrip()
        return f"{self.where}: {text}" if self.sites else text
