"""Remember the jobs whose cohorts a restore has lost. The audit log names no patient, so it cannot bring them back."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from pydantic import TypeAdapter

from fedward_protocol.files import write_file


@dataclass(frozen=True, slots=True)
class LostCohort:
    """What the audit log has last recorded about a cohort: the job's name, its dataset and the cohort's digest."""

    job: str
    dataset: str
    digest: str


class LostCohorts:
    """The list of these jobs in a gateway's state, where it outlasts the archiving of the log."""

    def __init__(self, state: Path) -> None:
        self._path = state / "cohorts" / "lost.json"

    def read(self) -> dict[str, LostCohort]:
        """Return the lost cohorts by their job's uid, including those that a trainer has found again since."""
        if not self._path.exists():
            return {}
        return TypeAdapter(dict[str, LostCohort]).validate_json(self._path.read_bytes())

    def add(self, lost: Mapping[str, LostCohort]) -> None:
        """Add cohorts to the list, by their job's uid."""
        if lost:
            write_file(self._path, TypeAdapter(dict[str, LostCohort]).dump_json({**self.read(), **lost}))
