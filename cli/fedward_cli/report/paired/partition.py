"""Decide whether some runs are all folds of one partition of the patients, so that their tests can be joined."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import combinations, pairwise

from fedward_cli.folders.run import Folder
from fedward_cli.folders.run_cohorts import contents_of
from fedward_cli.folders.run_data import UsedData, training_data
from fedward_cli.records import Result
from fedward_cli.report.paired.cases import CaseKey, ScoredCase, held_out_cases
from fedward_cli.report.wording import plural
from fedward_cli.runs import Run
from fedward_protocol.datasets.enrolment import CohortFolder
from fedward_protocol.plan import Fold, Plan
from fedward_protocol.text import listed

LIMITS = (
    "Each patient is scored once, by the model that was neither trained nor validated on them. The CIs ignore the "
    "variation from retraining, so they may be too narrow."
)
_READING = {"dataset", "format", "modalities", "regions", "patient_pattern", "targets", "lesion", "class_level"}
"""The fields of `data` that decide which patients a job finds, and what it scores."""


class NoPartitionError(Exception):
    """The runs are not the folds of one cross-validation. The message has the cause and the remedy."""


@dataclass(frozen=True, slots=True)
class FoldRun:
    """The local run or the fetched job of one fold."""

    opened: Run
    plan: Plan
    fold: Fold

    @property
    def folder(self) -> Folder:
        return self.opened.files

    @property
    def result(self) -> Result:
        return self.opened.result

    def datasets(self) -> dict[str, UsedData]:
        """Return the data that the fold has divided; none for a job on a cluster."""
        return training_data(self.folder, self.plan)


class Partition:
    """All folds of one cross-validation.

    Attributes:
        runs: The runs in the order of their folds.
        cases: The scores of all tested cases. There are none for the jobs of a cluster.

    Raises:
        NoPartitionError: A fold is missing or unfinished, or the runs have divided other patients, or in another way.
    """

    def __init__(self, runs: Iterable[Run]) -> None:
        folds, others = [], []
        for run in runs:
            if run.plan and run.plan.data.fold:
                folds.append(FoldRun(run, run.plan, run.plan.data.fold))
            else:
                others.append(run.folder.name)
        if others:
            raise NoPartitionError(f"there is no data.fold in {listed(others)}; name only the folds")
        self.runs = sorted(folds, key=lambda run: run.fold.number)
        _check_same_draw(self.runs)
        _check_same_data(self.runs)
        _check_complete(self.runs)
        self.cases = _tested_once(self.runs)

    def warnings(self) -> Iterator[str]:
        """Yield a warning if a dataset seems to have changed between the folds, or their networks differ."""
        networks = {(each.name, each.pretrained) for run in self.runs if (each := run.plan.model.network)}
        if len(networks) > 1:
            yield "The folds differ in their network or its pretrained weights; set model.network to score one method."
        sizes: dict[str, set[int]] = defaultdict(set)
        for run in self.runs:
            for site, size in _sizes(run):
                sizes[site].add(size)
        if changed := [site for site, own in sizes.items() if len(own) > 1]:
            risk = "tested twice or never" if self.runs[0].result.fetched else "in no test"
            yield (
                f"The folds count different numbers of cases at {listed(changed)}. If cases were added or deleted "
                f"between the folds, some patients may be {risk}; train all folds again then."
            )
        elif changed := _sites_with_other_files(self.runs):
            yield (
                f"Files have changed between the folds at {listed(changed)}. If they include scans or labels, train "
                "all folds again."
            )


def _check_same_draw(runs: Sequence[FoldRun]) -> None:
    first, *others = map(_terms, runs)
    names = sorted(set(first).union(*others))
    if differing := [name for name in names if any(each.get(name) != first.get(name) for each in others)]:
        raise NoPartitionError(f"they differ in {', '.join(differing)}; give all folds the same")


def _terms(run: FoldRun) -> dict[str, object]:
    """Return what decides a run's patients and their folds, by the name that a message gives it."""
    plan = run.plan
    reading = plan.data.model_dump(by_alias=True, include=_READING)
    return {
        **{f"data.{name}": value for name, value in reading.items()},
        "data.fold.count": run.fold.count,
        "the seed of the split (data.splitSeed)": plan.split_seed,
        "their sites": (plan.federation, plan.training_sites),
        "their task": plan.model.built_in_task,
        # A private job divides near-duplicates, and exact sums cannot be added to noisy ones.
        "differential privacy": (plan.training.differential_privacy is None, plan.evaluation.noise is None),
    }


def _check_same_data(runs: Sequence[FoldRun]) -> None:
    """Refuse folds of other datasets, or of corrected cases. Patients may have joined or left, which gets a warning."""
    for one, other in combinations(runs, 2):
        data, other_data = one.datasets(), other.datasets()
        if data.keys() != other_data.keys() or not all(data[site].is_continued_by(other_data[site]) for site in data):
            raise NoPartitionError("they differ in their data folders; give all folds the same")
    if not _sites_with_other_files(runs):
        return
    contents = [contents_of(run.folder, run.plan.training_sites) for run in runs]
    if any(one - other and other - one for one, other in combinations(contents, 2)):
        raise NoPartitionError("scans or labels have changed between the runs; train all folds again in another folder")


def _sites_with_other_files(runs: Sequence[FoldRun]) -> list[str]:
    pairs = list(pairwise(run.datasets() for run in runs))
    return [site for site in runs[0].datasets() if not all(one[site].is_same_as(other[site]) for one, other in pairs)]


def _check_complete(runs: Sequence[FoldRun]) -> None:
    count = runs[0].fold.count
    given = Counter(run.fold.number for run in runs)
    if repeated := [f"fold {number}" for number, times in given.items() if times > 1]:
        raise NoPartitionError(f"there are several runs of {listed(repeated)}; name one run for each fold")
    if missing := [f"fold {number}" for number in range(1, count + 1) if number not in given]:
        raise NoPartitionError(f"there is no result of {listed(missing)}; all {count} folds are needed")
    for run in runs:
        if run.result.state != "Completed" or run.result.lacks_test:
            raise NoPartitionError(f"{run.fold} lacks the test of a site; its report says how to go on")


def _tested_once(runs: Sequence[FoldRun]) -> dict[CaseKey, ScoredCase]:
    cases: dict[CaseKey, ScoredCase] = {}
    folders = {site: data.folder for site, data in runs[0].datasets().items()}
    for run in runs:
        own = {}
        for key, case in held_out_cases(run.opened).items():
            if case.split == "test":
                # The data may have been moved between the folds. A site alone also tests other sites' patients.
                folder = folders.setdefault(case.site, key.data)
                own[CaseKey(folder, key.case)] = case
        patients = {(key.data, case.patient) for key, case in cases.items()}
        if repeated := sum(key in cases or (key.data, case.patient) in patients for key, case in own.items()):
            raise NoPartitionError(
                f"{run.fold} has tested {plural(repeated, 'case')} of another fold's patients, because the data have "
                "changed between the runs; train all folds again in another folder"
            )
        cases |= {key: replace(case, fold=run.fold.number) for key, case in own.items()}
    return cases


def _sizes(run: FoldRun) -> Iterator[tuple[str, int]]:
    """Yield each training site with its number of cases, as far as its cohort or its released counts show that."""
    for site in run.result.sites:
        if site.is_external:
            continue
        members = CohortFolder.of_trainer(run.folder.trainer(site.name)).read_fixed().members
        scores = (each for each in run.result.scores if (each.split, each.site) == ("test", site.name))
        tested = max((each.cases or 0 for each in scores if each.metric == run.result.main_metric), default=0)
        if members:
            yield site.name, len(members)
        elif site.training_cases and site.validation_cases and tested and not run.plan.data.classifies_patients:
            yield site.name, site.training_cases + site.validation_cases + tested
