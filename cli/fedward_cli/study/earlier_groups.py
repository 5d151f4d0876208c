"""Warn if a job's validation or test patients can differ from an earlier job's by fewer than `minCases`.

A job draws its patients only when it starts, and a review reads no patient's name. So this compares counts,
settings and the time of the last change that an inspection has found. It says "may" where the gateway has not found a
difference.
"""

from __future__ import annotations

from collections.abc import Iterator

from fedward_cli.privacy.account import Account
from fedward_cli.study.subject import Subject
from fedward_operator.conditions import read_time
from fedward_protocol.datasets.held_out import CohortCounts
from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.datasets.split_sizes import SplitSizes, split_sizes
from fedward_protocol.plan import Plan

_RISK = "Comparing the scores of two such jobs can reveal one patient's score or diagnosis."


def warnings(subject: Subject, account: Account) -> Iterator[str]:
    """Yield at most one warning, about the latest earlier job whose scores could be subtracted from this job's."""
    has_exact_scores = account.sends_scores and not account.protects_held_out
    if subject.has_held_out_changed:
        reason = (
            "Your earlier approval of this study does not cover this job, because the validation or test patients have "
            "changed. For example, a patient has withdrawn or is missing, or a scan or label was edited."
        )
        yield f"{reason} The change may affect only a few patients. {_RISK}" if has_exact_scores else reason
        return
    if not has_exact_scores:
        return

    min_cases = account.allowance.min_cases
    if account.is_policy_known and min_cases <= 1:
        return  # another warning says that a single patient's score can leave anyway
    patients = subject.inspected.patients if subject.inspected else None
    if subject.earlier_cohorts is None or patients is None:
        # At a hospital, only the gateway has a record of the jobs that were deleted.
        may_have_deleted_jobs = subject.digest is not None and subject.earlier_cohorts is None
        if subject.earlier_cohorts or may_have_deleted_jobs:
            yield (
                "Fedward could not check whether an earlier job scored almost the same patients. "
                f"{_RISK} For this check, the dataset must have been inspected, and you need the permission pods/exec."
            )
        return
    for earlier in reversed(subject.earlier_cohorts):
        if cause := _cause_of_small_difference(subject, earlier, patients, min_cases):
            yield (
                f"This job and {earlier.job} may score groups that differ by fewer than {min_cases} patients (your "
                f"minimum group size, minCases), because {cause}. {_RISK}"
            )
            return
    if any(each.uid != subject.plan.job.uid and (each.validation or each.test) for each in subject.earlier_cohorts):
        yield (
            "Earlier jobs have scored this dataset. If a patient, scan or label changes between the last daily "
            "inspection and the start of this job, comparing the jobs can reveal that patient's score."
        )


def _cause_of_small_difference(subject: Subject, earlier: CohortCounts, patients: int, min_cases: int) -> str | None:
    plan = subject.plan
    if earlier.uid == plan.job.uid:
        return None
    if earlier.is_intact and not (earlier.validation or earlier.test):
        return None  # that job has scored nobody
    if not earlier.is_intact:
        return "some of that job's patients have withdrawn or their data have changed"
    if earlier.patients != patients:
        tests_everybody = plan.is_external(subject.site) and earlier.test == earlier.patients
        if tests_everybody and abs(patients - earlier.patients) >= min_cases:
            return None
        # However many have joined, a drawn or declared split may hold out only a few of them.
        return f"that job found {earlier.patients} patients, and the dataset now has {patients}"
    if not _is_unchanged_since(subject, earlier):
        return "a patient, scan or label may have been replaced since that job, although the count is the same"
    return _cause_in_settings(subject, earlier, patients, min_cases)


def _cause_in_settings(subject: Subject, earlier: CohortCounts, patients: int, min_cases: int) -> str | None:
    """Return how the job's settings draw a slightly different group from an unchanged dataset, if they do."""
    plan = subject.plan
    before = SplitSizes(earlier.training, earlier.validation, earlier.test)
    earlier_plan = next((each for each in subject.other_plans if each.job.uid == earlier.uid), None)
    if earlier_plan and _are_drawn_apart(plan, earlier_plan):
        return None
    declared = subject.inspected.declared_split if subject.inspected else None
    now = split_sizes(patients, plan.data, min_cases, declared, is_program=not plan.model.is_built_in)
    if plan.is_external(subject.site):
        now = SplitSizes(0, 0, patients)
    for part, then, size in (("validation", before.validation, now.validation), ("test", before.test, now.test)):
        if size >= min_cases and is_small_group(abs(size - then), min_cases):
            return f"that job had {then} {part} patients, and this one is expected to have {size}"
    return None


def _is_unchanged_since(subject: Subject, earlier: CohortCounts) -> bool:
    """Return whether the inspections have found the same cases, scans and labels since before an earlier job began."""
    content = subject.inspected.content if subject.inspected else None
    since = read_time(content.since) if content else None
    return since is not None and since.timestamp() <= earlier.fixed_at


def _are_drawn_apart(plan: Plan, other: Plan) -> bool:
    """Return whether two jobs shuffle the patients differently, so that groups of similar size are still unlike."""
    return plan.split_seed != other.split_seed or plan.data.fold != other.data.fold
