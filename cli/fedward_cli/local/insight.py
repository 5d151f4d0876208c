"""Add facts from the sites' folders to the result of a local run. A hub cannot read these folders."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from fedward_cli.folders.run import Folder
from fedward_cli.folders.synthetic import is_synthetic
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.local.continuation import EARLIER
from fedward_cli.privacy.account import allowance_of
from fedward_cli.records import RESULT, Problem, Result, read_result
from fedward_cli.report.findings.labels import contradicted_cases
from fedward_protocol.findings import Code
from fedward_protocol.label_check.evidence import Cause
from fedward_protocol.label_check.verdicts import NO_FAULT
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import RefusedError


def has_synthetic_data(job: JobFile) -> bool:
    """Return whether all sites have only the scans of `fedward phantom`."""
    return all(map(is_synthetic, job.data_folders().values()))


def with_insight(result: Result, folder: Folder, job: JobFile, plan: Plan) -> Result:
    """Return the result of an ended run with each site's validation fold, and with warnings about its labels, added."""
    sites = result.sites
    if plan.model.is_built_in:
        sites = tuple(each.model_copy(update={"validation_fold": _fold(job.data_folder(each.name))}) for each in sites)
    problems = (*result.problems, *wrong_labels_learnt(result, folder), *_contradicted(result, folder, job, plan))
    return result.model_copy(update={"sites": sites, "problems": problems})


def wrong_labels_learnt(result: Result, folder: Folder) -> Iterator[Problem]:
    """Yield a warning for each site whose labels looked wrong before the run was continued with more rounds.

    The earlier rounds have trained on those labels. A site whose latest label check reports the same fault is skipped.
    """
    earlier = [read_result(path.parent) for path in folder.out.glob(f"{EARLIER}/rounds-*/{RESULT}")]
    latest = {site.name: site.label_check.reason for site in result.sites if site.label_check}
    faults = {}
    for before in sorted(earlier, key=lambda each: each.rounds_done):
        for site in before.sites:
            code = site.label_check.reason if site.label_check and site.rounds else ""
            if code in tuple(Cause) and code != latest.get(site.name):
                faults[site.name] = (code, before.rounds_done)
    for name, (code, rounds) in faults.items():
        yield Problem(
            reason=Code.WRONG_LABELS_LEARNT,
            site=name,
            round=rounds,
            detail=f"the first {rounds} of {result.rounds_done} rounds learnt from labels that looked wrong ({code})",
            remedy="Train again on the corrected labels, with a new --out folder.",
        )


def _contradicted(result: Result, folder: Folder, job: JobFile, plan: Plan) -> Iterator[Problem]:
    """Yield a problem for each site at which the model's prediction confidently contradicts at least one case's label.

    This reveals something about one patient, and `result.json` is shared with others. Sites whose policy forbids that,
    by a `minCases` above 1, are therefore left out.
    """
    for site in result.sites:
        if site.name in result.unfitted_sites:
            # A model that is not fitted to a site contradicts sound labels there.
            continue
        has_no_common_fault = site.label_check is not None and site.label_check.reason == NO_FAULT
        may_leave = allowance_of(plan, site.name, job.policies[site.name].spec).min_cases <= 1
        if has_no_common_fault and may_leave and contradicted_cases(folder, plan, site.name):
            yield Problem(
                reason=Code.LABELS_CONTRADICTED,
                site=site.name,
                detail="the model confidently disagrees with the ground truth of at least one case",
                remedy="The model may be mistaken. If the label is wrong, correct it and retrain with a new --out.",
            )


def _fold(root: Path) -> int | None:
    from fedward_imaging.datasets import Snapshot

    try:
        return Snapshot.take(root).description.fold
    except (OSError, RefusedError):  # the site's trainer has reported that
        return None
