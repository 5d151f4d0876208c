"""What a run's report says. Terminal, page, model card and tables only arrange it."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property

from fedward_cli.privacy.spent import Filters
from fedward_cli.records import Result, Split
from fedward_cli.report import data, guarantees
from fedward_cli.report.evaluated import run_title
from fedward_cli.report.findings import findings_of
from fedward_cli.report.missing_channels import missing_channels
from fedward_cli.report.paired.tables import SplitTables, baseline_tables
from fedward_cli.report.patients import PatientTables, patient_tables
from fedward_cli.report.prediction_checks import prediction_checks
from fedward_cli.report.score_caveats import limits
from fedward_cli.report.scoreboard import SplitScores, scoreboard
from fedward_cli.report.screening import ScanAnswers, scan_answers
from fedward_cli.report.settings import settings_of
from fedward_cli.report.site_classes import SiteClasses, site_classes
from fedward_cli.report.study import StudySection, study_section, with_local_training_sizes
from fedward_cli.report.subgroups import SubgroupSection, subgroup_sections
from fedward_cli.runs import Run
from fedward_protocol.findings import Finding


@dataclass(frozen=True)
class Report:
    """The sections that several outputs show. Each is computed when it is first used, and only once.

    To add a section, add a property here, and use it in the templates as `report.NAME`.
    """

    run: Run

    @staticmethod
    def of(run: Run) -> Report:
        """Return the report of a run. A section raises `InputError` if a record that it needs is damaged."""
        return Report(run)

    @property
    def result(self) -> Result:
        return self.run.result

    @cached_property
    def sized_result(self) -> Result:
        """The result with the sites' numbers of training cases, which a local run knows even if they did not leave."""
        return with_local_training_sizes(self.run)

    @cached_property
    def title(self) -> str:
        return run_title(self.run)

    @cached_property
    def board(self) -> list[SplitScores]:
        """The splits that have scores, the test first."""
        return scoreboard(self.result)

    @cached_property
    def tabulated(self) -> list[SplitScores]:
        """The splits that get tables and charts. The validation gets none if the training data have a test."""
        is_held_out = any(site.is_held_out_set for site in self.result.sites)
        tests = ("test", "external") if is_held_out else ("test",)
        has_test = any(each.split in tests for each in self.board)
        return [each for each in self.board if not (has_test and each.split == "validation")]

    def is_tabulated(self, split: Split) -> bool:
        return split != "validation" or self.tabulated == self.board

    @cached_property
    def findings(self) -> tuple[Finding, ...]:
        return findings_of(self.run)

    @cached_property
    def settings(self) -> dict[str, str]:
        return settings_of(self.run)

    @cached_property
    def study(self) -> StudySection:
        return study_section(self.sized_result, self.board, self.settings)

    @cached_property
    def patients(self) -> PatientTables | None:
        return patient_tables(self.run, self.board)

    @cached_property
    def classes(self) -> SiteClasses | None:
        return site_classes(self.run.checked, self.board)

    @cached_property
    def scan_answers(self) -> list[ScanAnswers]:
        """How well a segmentation finds the scans that have a structure."""
        return [each for each in scan_answers(self.result, self.board) if self.is_tabulated(each.split)]

    @cached_property
    def subgroups(self) -> list[SubgroupSection]:
        return [each for each in subgroup_sections(self.result) if self.is_tabulated(each.split)]

    @cached_property
    def compared(self) -> list[SplitTables]:
        """The comparison with pooled data and with training alone, if the run has baselines."""
        baselines = self.run.baselines
        return baseline_tables(baselines.shown, self.result) if baselines else []

    @cached_property
    def missing_channels(self) -> list[str]:
        return list(missing_channels(self.result, self.board, self.run.rounds))

    @cached_property
    def prediction_checks(self) -> list[str]:
        return list(prediction_checks(self.run, self.board))

    @cached_property
    def filters(self) -> Filters:
        """The privacy filters that each site has applied."""
        return data.filters(self.run.rounds)

    @cached_property
    def privacy_notes(self) -> list[str]:
        """What the task's updates and its model reveal."""
        return guarantees.task_notes(self.run)

    @cached_property
    def limits(self) -> list[str]:
        return list(limits(self.board, self.result))
