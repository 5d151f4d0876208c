"""Keep each patient in the same split when a local run starts from an earlier run's model (`model.initial`).

A cohort is a site's record of the patients that a job used, and of their splits. A hospital's gateway keeps the cohorts
of earlier jobs. A local run has new gateways, so the cohorts are copied from the earlier runs.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from fedward_cli.errors import InputError
from fedward_cli.folders.model_history import ModelHistory, as_used, with_pooled_folders
from fedward_cli.folders.run import Folder
from fedward_cli.folders.run_cohorts import key_file
from fedward_cli.folders.trained_model import data_folders_of, runs_behind
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.local.cohorts import earlier_runs
from fedward_cli.local.outdated import has_data_of
from fedward_node.gateway.storage.cohort_store import CohortStore
from fedward_protocol.classifier import has_exact_head
from fedward_protocol.datasets.cohort import Cohort, CohortRecord, key_id
from fedward_protocol.datasets.enrolment import EarlierCases
from fedward_protocol.plan import Plan

_OTHER_DATA = "another folder"
"""A placeholder dataset name, which makes a gateway match patients only by their scans and their declared IDs."""


def adopt_cohorts(folder: Folder, plan: Plan) -> None:
    """Copy the patient records of the jobs that trained `model.initial`, so that patients keep their split.

    A site that has already recorded its patients for this run is skipped.
    """
    if not plan.ancestors:
        return
    key = key_id(key_file(folder).read_bytes())
    ancestors = {each.job.uid for each in plan.ancestors}
    for site, data in data_folders_of(folder).items():
        store = CohortStore(folder.gateway(site))
        if store.cohort(plan.job.uid).members:
            continue
        # The oldest run comes last, so that its own cohort replaces a later run's copy.
        for run in earlier_runs(folder):
            with suppress(InputError, OSError, ValueError):  # `overlap` checks the resulting split
                for record, cohort in _cohorts_in(run, site, data, plan.data.dataset, plan.is_external(site)):
                    if record.job.uid in ancestors and cohort.key == key:
                        store.write_cohort(record.job.uid, cohort)
                        store.write_record(record)


def earlier_cases(weights: Path, site: str, data: Path) -> EarlierCases | None:
    """Return the cases whose splits a site would inherit in a run from these weights; None if it has none."""
    key = b""
    by_job = {}
    for run in runs_behind(weights):
        with suppress(InputError, OSError, ValueError):  # as in `adopt_cohorts`
            key = key or key_file(run).read_bytes()
            for record, cohort in _cohorts_in(run, site, data, ""):
                if cohort.key == key_id(key):
                    by_job[record.job.uid] = cohort.as_earlier(is_same_dataset=record.dataset != _OTHER_DATA)
    members = tuple(each for of_job in by_job.values() for each in of_job)
    return EarlierCases(key, members) if members else None


def drop_adopted_fingerprints(folder: Folder, plan: Plan) -> None:
    """Remove the scan fingerprints from the earlier jobs' patient records that `adopt_cohorts` copied.

    The record of which patients were used stays. Call this after the run's gateways have stopped.
    """
    for site in plan.sites:
        store = CohortStore(folder.gateway(site))
        for ancestor in plan.ancestors:
            if store.record(ancestor.job.uid):
                store.change_cohort(ancestor.job.uid, _without_fingerprints)


def with_forgotten_sites(job: JobFile) -> JobFile:
    """Return the job with the sites that have fitted its initial linear head, and whose data it does not train on."""
    earlier = job.earlier
    if earlier is None or job.weights is None or not (has_exact_head(earlier.plan) and earlier.plan.lineage):
        return job
    latest = earlier.plan.lineage[0].job
    fitted = [site for site in ModelHistory.of(job.weights).trained_sites() if site.plan.job == latest]
    if not (fitted and job.policies):  # the head was or will be fitted elsewhere, so only names can be compared
        return job

    external = job.job.spec.evaluation.external_sites or ()
    own = [folder for site, folder in job.data_folders().items() if site not in external]
    folders = {part for folder in own for part in with_pooled_folders(folder)}
    forgotten = []
    for site in fitted:
        pooled = with_pooled_folders(site.data) - {site.data}
        if folders.issuperset(pooled or {site.data}):
            continue
        if site.name in job.policies and site.name not in external and not site.data.exists():
            # The folder was moved, and may have got new cases since. Only the name is left, as on a cluster.
            continue
        # The data may have been moved or copied.
        if not any(has_data_of(site.run, site.name, folder) for folder in own):
            forgotten.append(site.name)
    return replace(job, earlier=replace(earlier, forgotten_sites=tuple(forgotten)))


def _cohorts_in(
    run: Folder, site: str, data: Path, dataset: str, is_external: bool = False
) -> Iterator[tuple[CohortRecord, Cohort]]:
    """Yield the records and cohorts of one site of an earlier run, ready to be stored in a new run."""
    folders = data_folders_of(run)
    for name, folder in folders.items():
        if folder != data and has_data_of(run, name, data):
            # The data have been moved or copied.
            folders[name] = data
    site = _site_with(folders, site, data)
    store = CohortStore(run.gateway(site))
    for record in store.records():
        cohort = store.cohort(record.job.uid)
        if is_external and record.job == run.read_plan().job:
            # An external test leaves out only whom the model has seen. A site that trains keeps all its splits.
            cohort = as_used(cohort, run, site)
        is_same_data = folders.get(site) == data and record.dataset != _OTHER_DATA
        adopted = record.model_copy(update={"dataset": dataset if is_same_data else _OTHER_DATA})
        yield adopted, replace(cohort, members=tuple(replace(each, label="") for each in cohort.members))


def _site_with(folders: Mapping[str, Path], site: str, data: Path) -> str:
    """Return which of an earlier run's sites stands for today's `site` with the folder `data`."""
    if folders.get(site) == data:
        return site
    for name, folder in folders.items():
        if folder == data:
            # The site has been renamed.
            return name
    for name, folder in folders.items():
        if data in with_pooled_folders(folder):
            return name
    # The data may have moved and changed, and their scans are still recognised.
    return site


def _without_fingerprints(cohort: Cohort) -> Cohort:
    return cohort.without_fingerprints({member.patient for member in cohort.members})
