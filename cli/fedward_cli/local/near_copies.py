"""Count the cases that a local run has scored although it trained on a near copy of them, at any of its sites."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

from fedward_cli.folders.run import Folder
from fedward_cli.jobs.findings import SiteData
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.jobs.program_files import asks_for_cases
from fedward_cli.local.cohorts import members_by_name
from fedward_cli.records import WARNINGS, DataWarning, Warnings, parse, write_record
from fedward_cli.report.wording import plural
from fedward_protocol.datasets.cohort import Member, Part
from fedward_protocol.datasets.notices import NoticeCode
from fedward_protocol.datasets.small_groups import is_small_group
from fedward_protocol.plan import Plan

_SCORED: tuple[Part, ...] = ("test", "validation")


def record_near_copies(
    folder: Folder, job: JobFile, plan: Plan, found: SiteData | None, *, again: bool = False
) -> None:
    """Replace a completed run's warnings about near copies by one that says what they mean for its scores.

    The splits are taken from the cohorts, because a resumed or continued job may have others than a new one would.
    With `again`, the model was trained earlier, so deleting a copy since then does not clear the stored warning.
    """
    if not (found and found.near_copies and plan.rounds.count):
        return
    path = folder.out / WARNINGS
    stored = parse(Warnings, path.read_bytes(), str(path)) if path.exists() else Warnings()
    others = [each for each in stored.warnings if each.code != NoticeCode.NEAR_COPIES]
    warning = _warning(folder, job, plan, found.near_copies)
    if again and not warning.needs_action and len(others) < len(stored.warnings):
        return
    write_record(path, stored.model_copy(update={"warnings": (warning, *others)}))


def _warning(folder: Folder, job: JobFile, plan: Plan, groups: Sequence[set[tuple[str, str]]]) -> DataWarning:
    from fedward_imaging.datasets.near_copies.cases import REMEDY
    from fedward_imaging.datasets.selection import may_be_private

    copies = {each for group in groups for each in group}
    known = members_by_name(folder, copies)
    lists_cases = not (plan.model.is_built_in or asks_for_cases(job.code or {}))
    if lists_cases:  # a member without files may have a case's name by chance
        known = {case: member for case, member in known.items() if member.image}
    is_incomplete = lists_cases and known.keys() != copies
    seen = _seen_in_training(known, groups)
    if not seen:
        sites = tuple(sorted({site for site, _ in copies}))
        if is_incomplete:
            message = "some scans are nearly the same, and the job's own code may train on one and score the other"
            return DataWarning(code=NoticeCode.NEAR_COPIES, sites=sites, message=message, remedy=REMEDY)
        message = "some scans are nearly the same, but no scored case was found to have a near copy in training"
        return DataWarning(code=NoticeCode.NEAR_COPIES, sites=sites, message=message, needs_action=False)
    # The report is passed on, so it gets no exact number beside noisy ones, and none about a few patients.
    is_secret = may_be_private(plan.training, plan.evaluation, plan.model.script) or any(
        is_small_group(len({each.patient for each in members}), job.policies[site].spec.privacy.min_cases)
        for (site, _), members in seen.items()
    )
    cases = "some scored cases" if is_secret else _counted(seen)
    if is_incomplete and not is_secret:
        cases = f"at least {cases}"
    message = f"the model was trained on a near copy of {cases}, so the scores may be too high"
    sites = tuple(sorted({site for site, _ in seen}))
    return DataWarning(code=NoticeCode.NEAR_COPIES, sites=sites, message=message, remedy=REMEDY)


def _seen_in_training(
    members: Mapping[tuple[str, str], Member], groups: Sequence[set[tuple[str, str]]]
) -> dict[tuple[str, str], list[Member]]:
    """Return the scored cases that have a near copy in training, by their site and split."""
    seen: dict[tuple[str, str], list[Member]] = {}
    for group in groups:
        enrolled = [(site, members[site, name]) for site, name in group if (site, name) in members]
        if not any(member.part == "training" for _, member in enrolled):
            continue
        for site, member in enrolled:
            if member.part in _SCORED and not member.has_left:
                seen.setdefault((site, member.part), []).append(member)
    return seen


def _counted(seen: Mapping[tuple[str, str], Sequence[Member]]) -> str:
    counts = Counter(member.part for members in seen.values() for member in members)
    return " and ".join(plural(counts[split], f"{split} case") for split in _SCORED if counts[split])
