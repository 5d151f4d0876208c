"""Score several trainings on the same patients: the mean over seeds, and the paired difference from a reference."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import fmean

from fedward_cli.records import SPLITS, ComparedScore, Result, Split, shown_metric
from fedward_cli.records.scores import OverlapState
from fedward_cli.report.paired.cases import CaseKey, ScoredCase, held_out_cases
from fedward_cli.report.paired.coverage import ByRun, Coverage
from fedward_cli.report.paired.decisions import right_decisions
from fedward_cli.report.paired.matching import has_changed, with_common_keys
from fedward_cli.report.paired.measures import Measured, measure_auc, measure_mean
from fedward_cli.report.paired.partition import NoPartitionError, Partition
from fedward_cli.report.wording import overlap_of, plural, split_term
from fedward_cli.runs import Run
from fedward_protocol.plan.evaluation import ACCURACY, AUC
from fedward_protocol.scores.estimates.means import UNLIMITED
from fedward_protocol.scores.known_metrics import known_metric, split_name
from fedward_protocol.scores.presence import FALSE_ALARMS
from fedward_protocol.text import listed


def training_name(variant: str, seed: int, fold: int | None = None) -> str:
    """Return the name of one training of a comparison, for messages."""
    return f"{variant}, seed {seed}, fold {fold}" if fold else f"{variant}, seed {seed}"


@dataclass(frozen=True)
class Trained(Run):
    """A completed run of a variant, whose `title` may be empty. `cpu_seconds` is None if it was not measured.

    `fold` is the number of the run's fold, if its test is to be joined with those of the other folds.
    """

    variant: str
    title: str = ""
    cpu_seconds: float | None = None
    fold: int | None = None

    def __str__(self) -> str:
        return training_name(self.variant, self.result.seed, self.fold)

    def steps_by_round(self) -> dict[int, int]:
        """Return the optimiser steps of each round, added up over the sites unless they take them together."""
        # A round that a later attempt has repeated counts once.
        latest = {(each.round, each.site): each.steps for each in self.rounds if each.has_update}
        steps: dict[int, int] = defaultdict(int)
        for (number, _), count in sorted(latest.items()):
            steps[number] += count
        return dict.fromkeys(steps, 1) if self.is_linear_head else dict(steps)


class PairedScores:
    """The scores of completed runs on the cases that all of them have scored.

    Args:
        runs: the runs, in the order of their variants' rows.
        reference: the variant that is subtracted from the others.

    Attributes:
        runs: the runs that can be compared. The first fold stands for a whole cross-validation.
        trainings: these runs with all their folds.
        folds: the number of folds; None without a cross-validation.
        metric: the score that is compared, which is the main one of the reference.
        changed_cases: the number of cases that are left out because their scans or labels differ between the runs.
        warnings: why runs or cases are left out.
        scores: a score for each split and variant, followed by those of each site's own patients.
        healthy: the false positives of the splits and sites that lack `metric`, because nothing is drawn there.
        shown: both kinds of rows, for the tables that people read.
    """

    def __init__(self, runs: Sequence[Trained], reference: str) -> None:
        self.reference = reference
        self.warnings: list[str] = []
        groups: dict[tuple[str, int], list[Trained]] = defaultdict(list)
        for run in runs:
            groups[run.variant, run.result.seed].append(run)
        self._folds = {group[0].folder: group for group in groups.values()}
        found = dict(self._cases_by_run())
        self._cases = dict(zip(found, with_common_keys(list(found.values())), strict=True))
        self.changed_cases = 0
        self.runs = self._comparable([run for run in runs if run.folder in self._cases])
        self.trainings = self._with_folds(self.runs)
        self.folds = max((run.fold for run in self.trainings if run.fold), default=None)
        self._variants: dict[str, list[Trained]] = defaultdict(list)
        for run in self.runs:
            self._variants[run.variant].append(run)
        self._steps = {run.folder: sum(run.steps_by_round().values()) for run in self.trainings}
        self._common = self._common_cases()
        self.metric = self._metric()
        self._values = self._covered_values()
        self._decisions = right_decisions(self._cases_in_runs(), self.runs[0].result) if self.runs else {}
        self.shown = tuple(self._scores())
        self.scores = tuple(each for each in self.shown if each.metric == self.metric)
        self.healthy = tuple(each for each in self.shown if each.metric != self.metric)

    @property
    def has_same_cases(self) -> bool:
        """Whether all given runs were scored on exactly the same cases."""
        return bool(self._common) and all(each.keys() == self._common.keys() for each in self._cases.values())

    @property
    def is_complete(self) -> bool:
        """Whether each given run has a score."""
        scored = {(each.variant, seed) for each in self.shown for seed in each.seeds}
        return len(scored) == len(self._folds)

    @property
    def counted(self) -> str:
        """The unit of the sample sizes: "patient", or "case" if a site has not declared its cases' patients."""
        return "case" if any(run.result.counted == "case" for run in self.runs) else "patient"

    def common_cases(self, run: Trained) -> list[tuple[ScoredCase, ScoredCase]]:
        """Return each common case twice: with the split, site and patient for all runs, and as `run` has it."""
        return [(case, self._cases[run.folder][key]) for key, case in self._common.items()]

    def of_patients(self, variant: str, split: Split) -> list[float]:
        """Return each patient's mean score over a variant's seeds; none for the AUC, which no single patient has."""
        if self._is_auc:
            return []
        keys = [key for key, case in self._common.items() if case.split == split]
        measured = self._measure(self.metric, self._variants[variant], keys)
        return list(measured.by_patient.values()) if measured else []

    def _cases_by_run(self) -> Iterator[tuple[Path, dict[CaseKey, ScoredCase]]]:
        """Yield the scored cases of each run, or of all folds together. An incomplete cross-validation has none."""
        for folder, group in self._folds.items():
            first = group[0]
            if first.fold is None:
                yield folder, held_out_cases(first)
                continue
            try:
                partition = Partition(group)
            except NoPartitionError as error:
                name = training_name(first.variant, first.result.seed)
                self.warnings.append(f"The folds of ({name}) are left out: {error}.")
            else:
                self.warnings += [each for each in partition.warnings() if each not in self.warnings]
                yield folder, partition.cases

    def _with_folds(self, runs: Sequence[Trained]) -> list[Trained]:
        return [fold for run in runs for fold in self._folds[run.folder]]

    def _comparable(self, runs: Sequence[Trained]) -> list[Trained]:
        """Return the runs that have scores of single cases, and predict the same as the reference."""
        scored = [run for run in runs if self._cases[run.folder]]
        left_out = [run for run in runs if run not in scored]
        untested = [run for run in left_out if run.result.lacks_test]
        if untested:
            self.warnings.append(
                f"These runs lack their test, and are left out: {listed(f'({run})' for run in untested)}. Their "
                "reports name the sites, and say how to run the missing test."
            )
        if unscored := [f"({run})" for run in left_out if run not in untested]:
            self.warnings.append(
                f"These runs have no per-case scores, and are left out: {listed(unscored)}. A training program must "
                "return `fedward.per_case` or `fedward.classification` from its test."
            )
        if not scored:
            return []
        first = next((run for run in scored if run.variant == self.reference), scored[0])
        if other_level := [run for run in scored if run.result.case_noun != first.result.case_noun]:
            names = listed(dict.fromkeys(run.variant for run in other_level))
            self.warnings.append(
                f"These variants have another data.classLevel than {first.variant}, and are left out: {names}. "
                "The scores of patients cannot be paired with those of single scans."
            )
            scored = [run for run in scored if run not in other_level]
        if different := [run for run in scored if _predicted(run.result) != _predicted(first.result)]:
            names = listed(dict.fromkeys(run.variant for run in different))
            self.warnings.append(
                f"These variants predict other regions or classes than {first.variant}, and are left out: {names}. "
                "Declare the same labels at all sites."
            )
        return [run for run in scored if run not in different]

    def _common_cases(self) -> dict[CaseKey, ScoredCase]:
        if not self.runs:
            return {}
        scored = [self._cases[run.folder] for run in self.runs]
        everywhere = set(scored[0]).intersection(*scored)
        anywhere = set[CaseKey]().union(*scored)
        if len(everywhere) < len(anywhere):
            lacking = listed(f"({run})" for run in self.runs if len(self._cases[run.folder]) < len(anywhere))
            self.warnings.append(
                f"{len(anywhere) - len(everywhere)} of {plural(len(anywhere), 'case')} are left out of all scores, "
                f"because these runs have not scored all of them: {lacking}. Their reports show the cause. "
                "If the data have changed between the runs, compare again in another folder."
            )
        changed = {key for key in everywhere if has_changed([cases[key] for cases in scored])}
        self.changed_cases = len(changed)
        if changed:
            self.warnings.append(
                f"{plural(len(changed), 'case')} cannot be compared, because the data have changed between the runs. "
                "Score all models on the same data, in another folder."
            )
        # An evaluation puts all its cases into one split. Only a training shows which of them are external.
        leading = min(self.runs, key=lambda run: (run.result.only_tests, bool(run.result.scored_masks)))
        cases = self._cases[leading.folder]
        # The order must not depend on the folders, because the resampling follows it.
        ordered = sorted(everywhere - changed, key=lambda key: (cases[key].site, key.case))
        return {key: cases[key] for key in ordered}

    def _metric(self) -> str:
        if not self._common:
            return ""
        first = self._variants.get(self.reference, self.runs)[0]
        cases = self._cases[first.folder].values()
        known = {name for case in cases for name in (*case.values, *([AUC] if case.predictions else []))}
        return shown_metric(first.result.main_metric if first.result.main_metric in known else "", known)

    @property
    def _is_auc(self) -> bool:
        return self.metric == AUC and any(case.predictions for case in self._common.values())

    def _cases_in_runs(self) -> dict[CaseKey, list[ScoredCase]]:
        return {key: [self._cases[run.folder][key] for run in self.runs] for key in self._common}

    def _covered_values(self) -> dict[str, ByRun]:
        """Return the cases' values of the main and the secondary metric. No single case has an AUC."""
        if not self._common:
            return {}
        metric = ACCURACY if self._is_auc else self.metric
        coverage = Coverage(metric, self.runs[0].result, self._cases_in_runs())
        if coverage.unequal:
            self.warnings.append(
                f"All rows leave out {plural(coverage.unequal, 'case')} for which only some runs have the score "
                f"{metric}. That can hide a model's failures. Let the program return NaN only where the label is empty."
            )
        if coverage.unclear:
            is_built_in = self.runs[0].result.is_built_in
            remedy = "Add a run of this version" if is_built_in else "Look at those cases in a run's cases.csv"
            self.warnings.append(
                f"All runs have a score of 0 in {plural(coverage.unclear, 'case')}, which counts as a miss but may be "
                f"a false positive. {remedy} to tell them apart."
            )
        return {FALSE_ALARMS: coverage.false_alarms, metric: coverage.values}

    def _scores(self) -> Iterator[ComparedScore]:
        groups: dict[tuple[Split, str], list[CaseKey]] = {(split, ""): [] for split in SPLITS}
        for key, case in self._common.items():
            groups[case.split, ""].append(key)
            groups.setdefault((case.split, case.site), []).append(key)
        for (split, site), keys in groups.items():
            is_only_site = bool(site) and len(keys) == len(groups[split, ""])
            if keys and not is_only_site:
                yield from self._scores_on(keys, split, site)

    def _scores_on(self, keys: Sequence[CaseKey], split: Split, site: str) -> Iterator[ComparedScore]:
        if self._is_auc and not site and _has_one_class(self._common[key] for key in keys):
            self.warnings.append(self._explain_missing_auc(split))
            return
        main = self._rows(self.metric, keys, split, site)
        other = ACCURACY if self._is_auc else FALSE_ALARMS
        secondary = self._rows(other, keys, split, site) if other != self.metric else {}  # a program may use that name
        if secondary and not self._is_auc and self._values[self.metric].keys().isdisjoint(keys):
            yield from secondary.values()  # all these patients are healthy
            return
        by_class = [] if site else [self._rows(metric, keys, split, site, label) for metric, label in self._decisions]
        for variant in self._variants:
            if variant in main:
                decisions = tuple(rows[variant] for rows in by_class if variant in rows)
                yield main[variant].model_copy(update={"secondary": secondary.get(variant), "decisions": decisions})
            elif not site:
                self.warnings.append(
                    f"{variant} has no finite {self.metric} on the {split_term(split, self.runs[0].result)} cases."
                )

    def _explain_missing_auc(self, split: Split) -> str:
        term = split_term(split, self.runs[0].result)
        cause = f"There is no AUC, because all {term} cases that the runs share have the same class."
        if any(site.may_withhold for run in self.trainings for site in run.result.sites):
            return (
                f"{cause} A site with minCases scores a class only if enough of its held-out patients have it. "
                "Add patients of the rare class, or score all patients of a site that has enough (--external-site)."
            )
        if split == "external":
            return f"{cause} Add an external site that has the missing class."
        return f"{cause} Hold out more patients (--test-fraction), or add patients of the missing class."

    def _rows(
        self, metric: str, keys: Sequence[CaseKey], split: Split, site: str, label: str = ""
    ) -> dict[str, ComparedScore]:
        """Return one metric on some cases, for each variant that has it. `label` is the class of a decision."""
        measured = {variant: self._measure(metric, runs, keys, label) for variant, runs in self._variants.items()}
        reference = measured.get(self.reference)
        held_out = {each.name for run in self.runs for each in run.result.sites if each.is_held_out_set}
        is_held_out_set = any(self._common[key].site in held_out for key in keys)
        # Masks alone do not show which sites have trained.
        is_held_out_set |= all(run.result.scored_masks for run in self.runs)
        rows = {}
        for variant, runs in self._variants.items():
            if (own := measured[variant]) is None:
                continue
            difference = own.minus(reference) if reference and variant != self.reference else None
            trainings = self._with_folds(runs)
            times = [run.cpu_seconds for run in trainings if run.cpu_seconds is not None]
            rows[variant] = ComparedScore(
                variant=variant,
                title=runs[0].title or variant,
                split=split,
                site=site,
                metric=metric,
                label=label,
                value=fmean(own.seeds),
                value_low=own.estimate.low,
                value_high=own.estimate.high,
                seeds={run.result.seed: value for run, value in zip(runs, own.seeds, strict=True)},
                reference=self.reference,
                difference=difference.value if difference else None,
                low=difference.low if difference else None,
                high=difference.high if difference else None,
                patients=len(own.by_patient),
                rare_classes=tuple(map(runs[0].result.label_name, own.rare_classes)),
                steps=round(fmean(self._steps[run.folder] for run in trainings)) or None,
                cpu_seconds=fmean(times) if times else None,
                folds=self.folds,
                is_held_out_set=split == "external" and is_held_out_set,
                by_fold=self._by_fold(metric, runs, keys, label),
                overlap=self._overlap(split),
            )
        return rows

    def _overlap(self, split: Split) -> OverlapState | None:
        """Return the most serious overlap of any training, because it affects the differences of all rows."""
        splits = [split]
        if split == "test" and all(case.split != "external" for case in self._common.values()):
            # Pooled training and training alone score these same patients at external sites.
            splits.append("external")
        of_runs = {overlap_of(each, run.result) for run in self.trainings for each in splits}
        if "found" in of_runs:
            return "found"
        return "unknown" if "unknown" in of_runs else None

    def _by_fold(self, metric: str, runs: Sequence[Trained], keys: Sequence[CaseKey], label: str) -> dict[int, float]:
        """Return a variant's score on each fold's share of some cases, averaged over the seeds."""
        scores = {}
        for fold in range(1, (self.folds or 0) + 1):
            tested = [key for key in keys if self._cases[runs[0].folder][key].fold == fold]
            if tested and (measured := self._measure(metric, runs, tested, label)):
                scores[fold] = fmean(measured.seeds)
        return scores

    def _measure(
        self, metric: str, runs: Sequence[Trained], keys: Sequence[CaseKey], label: str = ""
    ) -> Measured | None:
        """Score the runs of one variant on some cases. All runs group the cases into patients as the first does."""
        patients = {key: (key.data, self._common[key].patient) for key in keys}
        if metric == AUC and self._is_auc:
            return measure_auc([(patients[key], self._cases[run.folder][key]) for key in keys] for run in runs)
        values = self._decisions[metric, label] if label else self._values[metric]
        positions = map(self.runs.index, runs)
        by_run = ([(patients[key], values[key][position]) for key in keys if key in values] for position in positions)
        return measure_mean(by_run, (0.0, 1.0) if label else _limits(metric, runs[0].result))


def _has_one_class(cases: Iterable[ScoredCase]) -> bool:
    """Return whether no class has both positive and negative cases, which an AUC needs."""
    answers: dict[str, set[bool]] = defaultdict(set)
    for case in cases:
        for name, prediction in case.predictions.items():
            answers[name].add(prediction.is_positive)
    return bool(answers) and all(len(given) == 1 for given in answers.values())


def _limits(metric: str, result: Result) -> tuple[float, float]:
    if metric == FALSE_ALARMS:
        return 0.0, 1.0
    known = known_metric(split_name(metric, result.regions)[0])
    return known.limits if known and known.limits else UNLIMITED


def _predicted(result: Result) -> tuple[frozenset[str], frozenset[str]]:
    """Return the regions and the classes of a built-in task's model."""
    return frozenset(result.regions), frozenset(result.decision_rule.labels if result.decision_rule else ())
