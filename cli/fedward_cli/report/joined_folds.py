"""Add up what the sites have released for the tests of all folds. This needs no score of a single patient."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from fedward_cli.folders.fold_tests import read_fold_test
from fedward_cli.records import Score, scores_of
from fedward_cli.records.derived import WITHIN_SITES
from fedward_cli.records.overall_figures import has_overall_figure
from fedward_cli.records.site_evaluation import SiteEvaluation
from fedward_cli.records.split_results import SplitResults, part_of_test
from fedward_cli.report import wording
from fedward_cli.report.paired.partition import LIMITS, FoldRun, NoPartitionError, Partition
from fedward_cli.report.scoreboard import OF_PATIENTS, scoreboard
from fedward_cli.report.screening import table_of
from fedward_cli.report.settings import settings_of
from fedward_cli.report.site_classes import SiteClasses, scored_classes
from fedward_cli.report.table import Table
from fedward_protocol.findings import comparison_warning
from fedward_protocol.scores.estimates.histograms import Histogram
from fedward_protocol.text import listed

ALL_FOLDS = "all folds"
"""The name of the joined scores, beside those of the runs."""
_NO_PART_OF_THE_METHOD = ("job.", "study.", "ancestors", "data.fold.", "data.splitSeed", "seed", "rounds.deadlineS")


class JoinedFolds:
    """The test scores of a cross-validation, of all sites together and of each one.

    Raises:
        NoPartitionError: The folder of a fold has lost a site's test.
    """

    def __init__(self, partition: Partition) -> None:
        self._partition = partition
        self._result = partition.runs[0].result
        by_site = {
            site: {f"{site} in fold {run.fold.number}": _released(run, site) for run in partition.runs}
            for site in partition.runs[0].plan.training_sites
        }
        self._parts = {name: part for parts in by_site.values() for name, part in parts.items()}
        groups = {"": self._parts} | by_site
        joined = {site: self._joined(parts) for site, parts in groups.items()}
        self.scores = tuple(
            score.model_copy(update={"site": site})
            for site, each in joined.items()
            for score in (*each.scores, *each.of_scans)
            if not score.site
        )
        self.partial_scores = tuple(joined[""].partial)
        fields = {"scores": self.scores, "partial_scores": self.partial_scores}
        self._board = scoreboard(self._result.model_copy(update=fields))[:1] if any(fields.values()) else []
        self.heading = f"Cross-validation: pooled test results of all {len(partition.runs)} folds"

    def table(self) -> Table:
        """Return a row for each metric, followed by the main metric for each fold, site, and region or class."""
        return self._table("metric", is_apart=False)

    def tables(self) -> list[Table]:
        """Return `table`, then those of any metrics that count patients, and of a segmentation's answers for scans."""
        of_patients = self._table(OF_PATIENTS, is_apart=True)
        of_scans = table_of([score for score in self.scores if self._result.is_of_scans(score) and not score.site])
        partial = [board.of_some_sites() for board in self._board]
        return [table for table in (self.table(), of_patients, of_scans, *partial) if table.rows]

    def _table(self, heading: str, *, is_apart: bool) -> Table:
        rows: list[tuple[str, Score | None]] = []
        for board in self._board:
            metric = board.main[0]
            rows += [
                (board.name(score.metric), score) for score in board.overall if board.is_apart(score.metric) == is_apart
            ]
            if board.is_apart(metric) != is_apart:
                continue
            for run in self._partition.runs:
                rows.append((f"{board.name(metric)} in fold {run.fold.number}", _test_score(run, metric)))
            for name, _ in board.site_columns if board.shows_sites else ():
                rows += [(f"{board.name(name)} at {site}", board.get(site, name)) for site in board.sites]
            if len(board.labels) > 1:
                rows += [(board.name(metric, label), board.get("", metric, label)) for label in board.labels]
        cells = [_row(name, score) for name, score in rows if score]
        return Table([heading, "value (95% CI)", "basis"], cells)

    def scores_by_fold(self) -> dict[str, Sequence[Score]]:
        """Return each fold's own test scores by its name, followed by the joined ones."""
        scores: dict[str, Sequence[Score]] = {}
        for run in self._partition.runs:
            scores[f"fold {run.fold.number}"] = [each for each in scores_of(run.result) if each.split == "test"]
        return scores | {ALL_FOLDS: self.scores}

    def classes(self) -> SiteClasses | None:
        """Return a classifier's number of cases of each class at each site, over the test sets of all folds."""
        if not self._board or not (table := scored_classes(self._board[0])):
            return None
        counted = f"The test {self._result.case_noun}s of all folds together"
        if all(map(self._is_whole, self._parts.values())):
            return SiteClasses(table, f"{counted}. A dash means none.")
        return SiteClasses(table, f"{counted}, except those whose scores a site withheld.")

    def notes(self) -> Iterator[str]:
        """Yield what the joined scores leave out, and what they rest on."""
        yield from (comparison_warning(each).line() for each in self._partition.warnings())
        if withheld := [name for name, part in self._parts.items() if not self._is_whole(part)]:
            yield comparison_warning(
                f"The cross-validation lacks scores of {listed(withheld)}, so it may not cover every patient.",
                "Use fewer folds if a fold has fewer patients of a class than minCases.",
            ).line()
        if unjoined := self._without_overall_figure():
            yield (
                f"The folds have no joint {listed(unjoined)}. A site withheld that score in a fold, so the mean of the "
                "others could be biased, or the folds use different definitions of a lesion."
            )
        if fields := self._differing_settings():
            yield comparison_warning(
                f"The folds differ in {listed(fields)}, so the pooled scores do not describe a single method."
            ).line()
        if not self._partition.cases:
            yield (
                "The folds' patient lists are not available. Each patient was tested once, provided that no dataset "
                "changed between the jobs."
            )
        yield LIMITS

    def _joined(self, parts: Mapping[str, SiteEvaluation]) -> SplitResults:
        rule = self._result.decision_rule
        if rule:  # the sites have counted each fold's decisions at that model's own thresholds
            targets = tuple(each.model_copy(update={"threshold": None}) for each in rule.targets)
            rule = rule.model_copy(update={"targets": targets})
        return SplitResults(
            "test", parts, self._result.regions, rule, None, has_patients=self._result.counted == "patient"
        )

    def _without_overall_figure(self) -> list[str]:
        released = {name for part in self._parts.values() for name in part.scored}
        return sorted(name for name in released if not has_overall_figure(name, self._parts, self._result.regions))

    def _is_whole(self, part: SiteEvaluation) -> bool:
        """Return whether a site has released the main scores of a fold, and for a classifier those of every class."""
        if classes := {name for each in self._parts.values() for name in each.summaries.histograms}:
            return all(part.summaries.histograms.get(name, Histogram()) != Histogram() for name in classes)
        metric = self._result.main_metric
        return bool(part.summaries.noisy) or (part.has_mean(metric) if metric else bool(part.metrics))

    def _differing_settings(self) -> list[str]:
        runs = self._partition.runs
        settings = [settings_of(run.opened) for run in runs]
        names = {name for each in settings for name in each if not name.startswith(_NO_PART_OF_THE_METHOD)}
        first, *others = map(_given_fields, runs)
        if first and all(each == first for each in others):  # planning from each fold's own data is part of the method
            return []
        return sorted(name for name in names if len({each.get(name) for each in settings}) > 1)


def _test_score(run: FoldRun, metric: str) -> Score | None:
    for split in scoreboard(run.result):
        if split.split == "test":
            return split.find("", metric)
    return None


def _row(name: str, score: Score) -> list[str]:
    if score.metric == WITHIN_SITES:
        # Each fold has its own model, so cases of different folds are not compared either.
        return [f"{name} and folds", wording.figure(score), wording.basis(score, stratum="site and fold")]
    return [name, wording.figure(score), wording.basis(score)]


def _released(run: FoldRun, site: str) -> SiteEvaluation:
    test = read_fold_test(run.folder, run.result, site)
    if test is None:
        raise NoPartitionError(f"the test of {site} is missing from {run.folder.run}; fetch or train {run.fold} again")
    return part_of_test(next(each for each in run.result.sites if each.name == site), test)


def _given_fields(run: FoldRun) -> dict[str, object]:
    """Return what the user has set in an automatic local run besides its fold, and nothing for any other run."""
    stored = run.opened.configuration
    return stored.given | {"data": stored.given["data"] | {"fold": None}} if stored else {}
