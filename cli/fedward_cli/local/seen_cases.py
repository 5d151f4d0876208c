"""Keep a local run from scoring the cases that its model has seen at another site, or in an earlier run.

A hospital's trainer recognises the patients of its own earlier jobs. A local run can also compare the scans of
different sites, and lists what it finds in each site's `CohortFolder` before the cohort is fixed.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING

from fedward_cli.errors import InputError, visible
from fedward_cli.folders.model_history import sites_of_run
from fedward_cli.folders.run import Folder
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.local.cohorts import ensure_key
from fedward_cli.local.overlap import (
    Gap,
    Overlap,
    cohorts_of,
    initial_history,
    overlap_with_ancestors,
    overlap_within_run,
)
from fedward_cli.report.wording import plural
from fedward_protocol.datasets.cohort import Cohort, Member
from fedward_protocol.datasets.enrolment import CohortFolder
from fedward_protocol.files import write_file
from fedward_protocol.plan import Plan
from fedward_protocol.splits import HELD_OUT_SPLITS
from fedward_protocol.text import listed

if TYPE_CHECKING:
    from fedward_cli.local.cohort_scans import ExpectedCase


def leave_out_seen_cases(
    folder: Folder,
    job: JobFile,
    plan: Plan,
    near_duplicates: Sequence[set[tuple[str, str]]],
    say: Callable[[str], None],
) -> None:
    """List the cases that each site must not score, unless its cohort is already fixed.

    Args:
        near_duplicates: The groups that the data check has found, with the site and the name of each case.

    Raises:
        InputError: The model has seen every case of an external site, or an unknown part of them.
    """
    spans_sites = any(len({site for site, _ in group}) > 1 for group in near_duplicates)
    if not (plan.model.initial or plan.evaluation.external_sites or spans_sites):
        return
    try:
        from fedward_cli.local.cohort_scans import expected_cases
    except ModuleNotFoundError:  # a program also runs without the libraries that read scans
        return

    ensure_key(folder)
    cohorts = cohorts_of(folder, plan)
    waiting = [site for site in sites_of_run(folder, plan) if site.name in cohorts and not cohorts[site.name].members]
    if not waiting:
        return
    expected = {site.name: expected_cases(site, job.min_cases[site.name]) for site in waiting}
    cohorts |= {site: Cohort(members=tuple(case.member for case in cases)) for site, cases in expected.items()}
    earlier = overlap_with_ancestors(folder, plan, cohorts)
    rescored = _rescored_sites(folder, job, plan)
    _refuse_unknown_patients({site: cases for site, cases in expected.items() if site in rescored}, earlier)
    seen = earlier.seen
    is_private = plan.has_patient_privacy
    if is_private:
        # One patient's scan must not decide whether another is scored.
        seen = [each for each in seen if not each.is_near_duplicate]
    else:
        seen += overlap_within_run(folder, plan, near_duplicates, cohorts, lists_own_cases=False).seen

    for site, cases in expected.items():
        members = {each.member for each in seen if each.site == site}
        left_out = _left_out(cases, members, is_external=plan.is_external(site))
        has = "has"
        if site in rescored and (is_private or earlier.gaps):
            # Any other scan may be a training patient's, exported again under a new name.
            known = set(left_out)
            left_out = [case for case in cases if case in known or case.member.image not in earlier.tested_scans]
            if len(left_out) > len(known):
                has = "may have"
        if left_out and len(left_out) == len(cases):
            raise InputError(
                f"{site}: the model {has} seen every case, so none is left to score; test it on other patients"
            )
        listing = CohortFolder.of_trainer(folder.trainer(site)).seen
        listing.unlink(missing_ok=True)
        if left_out:
            write_file(listing, "".join(f"{case.member.case}\n" for case in left_out))
            names = listed([case.name for case in left_out], 3)
            cause = f"because the model {has} seen their patients or scans"
            say(visible(f"note: {site}: {plural(len(left_out), 'case')} left out of the scores, {cause} ({names})"))


def _rescored_sites(folder: Folder, job: JobFile, plan: Plan) -> set[str]:
    """Return the external sites whose folders have trained `model.initial`."""
    trained = initial_history(folder).folders()
    return {site for site in plan.evaluation.external_sites or () if job.data_folder(site) in trained}


def _refuse_unknown_patients(rescored: Mapping[str, Sequence[ExpectedCase]], earlier: Overlap) -> None:
    for site, cases in rescored.items():
        if Gap.NO_COHORT in earlier.gaps or not cases:
            raise InputError(
                f"{site}: the model was trained on this dataset, and its patients cannot be compared with those of "
                "each of the model's runs; test it on other patients"
            )


def _left_out(cases: Sequence[ExpectedCase], seen: set[Member], *, is_external: bool) -> list[ExpectedCase]:
    """Return the scored cases that share a patient or a lot with the `seen` ones."""
    lots = {case.lot for case in cases if case.member in seen}
    left_out = []
    for split in HELD_OUT_SPLITS:
        scored = [case for case in cases if case.member.split == split]
        affected = [case for case in scored if case.lot in lots]
        # A site that trains keeps a split that would be empty, and its scores get a warning.
        if is_external or len(affected) < len(scored):
            left_out += affected
    return left_out
