"""Report the cases that a local run has left out because its model has seen them, and those that it has scored anyway.

A begun job keeps its cohort, a private job leaves out no near-duplicate, and a program may list its own cases.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence

from fedward_cli.folders.program_calls import has_read_own_files
from fedward_cli.folders.run import Folder
from fedward_cli.folders.run_cohorts import cohort_of
from fedward_cli.jobs.findings import SiteData
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.local.cohorts import SCORED_AFTER_TRAINING
from fedward_cli.local.overlap import (
    Gap,
    Overlap,
    SeenCase,
    left_out_as_seen,
    overlap_with_ancestors,
    overlap_within_run,
)
from fedward_cli.records import WARNINGS, Problem, Result, Warnings, parse, write_record
from fedward_cli.report.wording import plural
from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.findings import Code, Finding
from fedward_protocol.plan import Plan
from fedward_protocol.splits import Split

_VERBS = {Split.TRAINING: "trained", Split.VALIDATION: "validated"}


def with_overlap(result: Result, folder: Folder, job: JobFile, own: Overlap, earlier: Overlap) -> Result:
    """Return a result with the warnings about `model.initial`, and with whether each site's test is independent.

    Args:
        own: The overlap within the run, which `record_near_copies` has reported.
        earlier: The overlap with the runs behind `model.initial`.
    """
    reported = set(own.seen)
    further = Overlap([each for each in earlier.seen if each not in reported], earlier.gaps)
    problems = (*result.problems, *scored_after_training(folder, folder.read_plan(), job, further))

    for name in (site.name for site in result.sites if left_out_as_seen(folder, site.name)):
        detail = "cases whose patients or scans the model has seen are not scored; the site's trainer log names them"
        problems += (Problem(reason=Code.SEEN_CASES_LEFT_OUT, site=name, detail=detail),)

    affected = {each.site for each in (*own.seen, *earlier.seen) if each.member.split == Split.TEST}
    sites = []
    for site in result.sites:
        if site.name in affected:
            overlap = "found"
        elif own.gaps or earlier.gaps:
            overlap = "unknown"
        else:
            overlap = "not found"
        sites.append(site.model_copy(update={"test_overlap": overlap}))
    return result.model_copy(update={"problems": problems, "sites": tuple(sites)})


def scored_after_training(
    folder: Folder, plan: Plan, job: JobFile | None = None, overlap: Overlap | None = None
) -> Iterator[Problem]:
    """Yield a warning for each site and split with patients that `model.initial` has seen, and for a failed check.

    Args:
        job: The job whose policies decide which numbers the warnings may have.
        overlap: The result of `overlap_with_ancestors`, if the caller has it.
    """
    overlap = overlap or overlap_with_ancestors(folder, plan)
    if Gap.NO_COHORT in overlap.gaps:
        detail = (
            "a run that trained model.initial has no comparable record of its patients, so it is not known whether "
            "the model was trained on the scored patients"
        )
        yield Problem(reason=SCORED_AFTER_TRAINING, detail=detail)
    if Gap.SCANS_GONE in overlap.gaps:
        detail = (
            "the search for near-duplicates of the model's training data is incomplete, because scans have been "
            "moved, changed or excluded since they were used"
        )
        yield Problem(reason=Code.OVERLAP_UNKNOWN, detail=detail)
    for (site, split), seen in sorted(_by_site_and_split(overlap.seen).items()):
        patients = f"some {split} patients"
        if _may_count(seen, plan, job):
            patients = f"{_count_patients(seen)} of the {cohort_of(folder, site).patients(split)} {split} patients"
        evidence = "their scans or names"
        if any(each.is_near_duplicate for each in seen):
            evidence = "identical or near-duplicate scans"
        statement = (
            f"in an earlier run, the model was {_verb(seen)} on {patients} at {site}, judging by {evidence}, "
            "so the scores may be too high"
        )
        remedy = "evaluate it on other patients"
        if plan.rounds.count:
            remedy += ", or train without model.initial"
        yield Problem.of(Finding(code=SCORED_AFTER_TRAINING, message=statement, remedy=remedy))


def record_near_copies(
    folder: Folder, job: JobFile, plan: Plan, found: SiteData | None, *, again: bool = False
) -> Overlap:
    """Replace a completed run's warnings about near-duplicates by one that says what they mean for its scores.

    With `again`, the model was trained earlier, so deleting a copy since then does not clear the stored warning.

    Returns:
        The overlap within the run.
    """
    groups = found.near_copies if found else []
    overlap = overlap_within_run(folder, plan, groups, lists_own_cases=has_read_own_files(folder, plan))
    if not plan.rounds.count or not (groups or overlap.seen):
        return overlap
    path = folder.out / WARNINGS
    stored = parse(Warnings, path.read_bytes(), str(path)) if path.exists() else Warnings()
    others = [each for each in stored.warnings if each.code != Code.NEAR_COPIES]
    warning = _near_duplicate_warning(overlap, job, plan, groups)
    if again and not warning.needs_action and len(others) < len(stored.warnings):
        return overlap
    write_record(path, stored.model_copy(update={"warnings": (warning, *others)}))
    return overlap


def _near_duplicate_warning(
    overlap: Overlap, job: JobFile, plan: Plan, groups: Sequence[set[tuple[str, str]]]
) -> Finding:
    from fedward_imaging.datasets.checking import REMEDY

    if not overlap.seen:
        sites = tuple(sorted({site for group in groups for site, _ in group}))
        if overlap.gaps:
            message = "some scans are near-duplicates, and the job's own code may train on one and score the other"
            return Finding(code=Code.NEAR_COPIES, sites=sites, message=message, remedy=REMEDY)
        message = "some scans are near-duplicates, but no scored case was found to have one in the training set"
        return Finding(code=Code.NEAR_COPIES, sites=sites, message=message, severity="note")
    cases = "some scored cases"
    if _may_count(overlap.seen, plan, job):
        counts = Counter(each.member.split for each in overlap.seen)
        cases = " and ".join(plural(count, f"{split} case") for split, count in sorted(counts.items()))
        if overlap.gaps:
            cases = f"at least {cases}"
    message = f"the model was {_verb(overlap.seen)} on a near-duplicate of {cases}, so the scores may be too high"
    sites = tuple(sorted({each.site for each in overlap.seen}))
    return Finding(code=Code.NEAR_COPIES, sites=sites, message=message, remedy=REMEDY)


def _may_count(seen: Sequence[SeenCase], plan: Plan, job: JobFile | None) -> bool:
    """Return whether the report, which is passed on, may have the numbers of these cases."""
    if plan.has_patient_privacy:
        # An exact number would undermine the noisy ones.
        return False
    if job is None:
        return True
    for (site, _), own in _by_site_and_split(seen).items():
        if is_small_group(_count_patients(own), job.policies[site].spec.privacy.min_cases):
            return False
    return True


def _by_site_and_split(seen: Sequence[SeenCase]) -> dict[tuple[str, Split], list[SeenCase]]:
    groups = defaultdict(list)
    for each in seen:
        groups[each.site, each.member.split].append(each)
    return groups


def _count_patients(seen: Sequence[SeenCase]) -> int:
    return len({each.member.patient for each in seen})


def _verb(seen: Sequence[SeenCase]) -> str:
    return " or ".join(sorted({_VERBS[each.use] for each in seen}))
