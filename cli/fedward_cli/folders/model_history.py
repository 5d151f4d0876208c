"""Find the sites and data folders that have trained a model, through all of its ancestors and their pools."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from fedward_cli.errors import InputError
from fedward_cli.folders.run import Folder
from fedward_cli.folders.site_copy import receipt_of
from fedward_cli.folders.trained_model import data_folders_of, initial_weights_of, lineage_of, runs_behind
from fedward_cli.records import read_result
from fedward_protocol.datasets.cohort import Cohort
from fedward_protocol.datasets.pools import pooled_folders
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import RefusedError
from fedward_protocol.splits import Split


@dataclass(frozen=True, slots=True)
class RunSite:
    """One site of a local run, with the folder of its data."""

    run: Folder
    plan: Plan
    name: str
    data: Path


@dataclass(frozen=True, slots=True)
class ModelHistory:
    """What this machine has recorded about the training of a model.

    Attributes:
        sites: The training sites of the local runs behind the model, the newest run first.
        is_complete: Whether these are all. They are not if a job ran elsewhere, or began with foreign weights.
    """

    sites: tuple[RunSite, ...] = ()
    is_complete: bool = True

    @classmethod
    def of(cls, weights: Path) -> ModelHistory:
        """Read the history of the model in a weights file.

        Raises:
            InputError: The record of a run is damaged.
        """
        sites: list[RunSite] = []
        are_local = True
        has_first_job = False
        for run in runs_behind(weights):
            plan = run.read_plan()
            has_first_job = plan.model.initial is None
            if not plan.rounds.count:
                # Such a run only passes the weights on.
                continue
            own = [site for site in sites_of_run(run, plan) if not plan.is_external(site.name)]
            if not own:
                # The folder is the report of a job on a cluster.
                are_local = False
            sites += own
        return cls(tuple(sites), is_complete=are_local and has_first_job)

    def folders(self) -> set[Path]:
        """Return the data folders that have trained the model, also as part of a pool."""
        return {folder for site in self.trained_sites() for folder in with_pooled_folders(site.data)}

    def trained_sites(self) -> list[RunSite]:
        """Return the sites whose updates are in the model, the newest run first."""
        return [site for site in self.sites if Split.TRAINING not in unused_splits(site.run, site.name)]


def unused_splits(run: Folder, site: str) -> set[Split]:
    """Return the splits of a training site that have had no influence on a run's final model, because it was absent.

    If the run's result cannot be read, every split counts as used.
    """
    try:
        result = read_result(run.out)
    except (OSError, InputError):
        return set()
    if result.unfitted_sites.get(site) != 0:
        return set()
    for own in result.sites:
        # A site that only came later has still helped to choose the model and its threshold.
        if own.name == site and not own.rounds and not own.metrics:
            return {Split.TRAINING, Split.VALIDATION}
    return {Split.TRAINING}


def as_used(cohort: Cohort, run: Folder, site: str) -> Cohort:
    """Return a site's cohort without the patients whom the run's final model has not seen, as the site was absent."""
    unused = unused_splits(run, site)
    return replace(cohort, members=tuple(member for member in cohort.members if member.split not in unused))


def sites_of_run(run: Folder, plan: Plan) -> list[RunSite]:
    """Return the sites of a local run; none for a job on a cluster."""
    return [RunSite(run, plan, name, data) for name, data in data_folders_of(run).items()]


def with_pooled_folders(data: Path) -> set[Path]:
    """Return a data folder, and if it is a readable pool, the folders of its sites."""
    try:
        return {data, *pooled_folders(data).values()}
    except RefusedError:
        return {data}


def unfitted_sites_by_job(weights: Path) -> dict[str, tuple[str, ...]]:
    """Return the sites that the final model of each run behind a weights file lacked, by the UID of its job.

    Runs whose results cannot be read are left out.
    """
    found = {}
    for run in runs_behind(weights):
        with suppress(OSError, InputError):
            found[run.read_plan().job.uid] = tuple(read_result(run.out).unfitted_sites)
    return found


def _absent_sites(weights: Path) -> set[tuple[str, str]]:
    """Return the sites that a job behind a weights file has listed without an update, each with that job's UID.

    A run and a cluster's report record them in their result, and a hospital's copy in its receipt.
    """
    absent = set()
    oldest = weights
    for run in runs_behind(weights):
        plan = run.read_plan()
        absent |= {(plan.job.uid, site) for site in plan.training_sites if Split.TRAINING in unused_splits(run, site)}
        if run.weights.is_symlink():
            oldest = initial_weights_of(run)
    if receipt := receipt_of(oldest):
        missing = receipt.sites.missing if receipt.sites else {}
        absent |= {(receipt.job.uid, site) for site, last_round in missing.items() if not last_round}
    return absent


def sites_that_trained(weights: Path) -> dict[str, Path | None]:
    """Return the sites that are known to have trained the model in a weights file.

    Each site maps to its latest data folder if the run was local, and otherwise to None.
    """
    folders = {site.name: site.data for site in reversed(ModelHistory.of(weights).trained_sites())}
    absent = _absent_sites(weights)
    found = {}
    for ancestor in lineage_of(weights):
        for site in ancestor.sites:
            if (ancestor.job.uid, site) not in absent:
                found[site] = folders.get(site)
    return found
