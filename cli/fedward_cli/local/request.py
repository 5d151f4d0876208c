"""Turn the arguments of `fedward run`, or of its Python function, into a job."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from fedward_cli.automatic import sourceless_spec
from fedward_cli.errors import InputError
from fedward_cli.job_file import JobFile, load_job
from fedward_cli.local.numbering import RUNS, is_run_of
from fedward_cli.new_job import SOURCELESS_NAME


@dataclass(frozen=True, slots=True)
class Request:
    """What a user asks to run; see `load_job`."""

    source: Path | None
    folders: Mapping[str, Path]
    rounds: int | None = None
    overrides: Sequence[str] = ()
    arguments: Sequence[str] = ()
    include: Sequence[str] = ()
    effort: str | None = None

    def job(self, resumed: Path | None = None) -> JobFile:
        """Load the job; one without a source is automatic, unless the run in `resumed` was begun without that.

        Raises:
            InputError: with everything that is wrong.
        """
        changes = [*([] if self.rounds is None else [f"rounds.count={self.rounds}"]), *self.overrides]
        spec = None if self.source else sourceless_spec(resumed)
        job = load_job(self.source, changes, self.folders, self.arguments, spec=spec, include=self.include)
        if self.effort is None:
            return job
        if job.job.spec.model.auto is None:
            raise InputError(
                "--effort: applies to a new run without a source, or to a job with model.auto; leave it out"
            )
        return load_job(self.source, [*changes, f"model.auto.effort={self.effort}"], self.folders, spec=spec)

    def job_to_run(self, out: Path | None) -> JobFile:
        """Load the job of a run in `out`, or in a numbered folder."""
        if out or self.source or self.effort:
            return self.job(out)
        first = RUNS / SOURCELESS_NAME
        resumed = self.job(first)
        return resumed if is_run_of(first, resumed) else self.job()
