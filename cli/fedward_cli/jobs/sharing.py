"""Limit what a local job is planned from to what its sites' policies would send to a hub."""

from __future__ import annotations

from dataclasses import replace

from fedward_autoconfig.inputs.silent_sites import STATE_SIZE, SilentSites
from fedward_cli.errors import InputError
from fedward_cli.jobs.findings import SiteData
from fedward_cli.jobs.job_file import JobFile
from fedward_operator.api.policy_status import InspectedDataset, SharedDataset
from fedward_operator.hub.planning import UnresolvableError, described_sites
from fedward_operator.site.sharing import shared_of
from fedward_protocol.plan.evaluation import training_sites


def as_shared(job: JobFile, found: SiteData) -> tuple[SiteData, SilentSites]:
    """Return `found` without the statistics and sizes that stay at their sites, and those of these sites that train.

    Raises:
        InputError: a hub would not know that a training site has the dataset.
    """
    if job.has_own_folders:
        return found, {}
    spec = job.job.spec
    shared = {site: _shared_by(job, found, site) for site in found.statistics}
    sharing = [site for site, each in shared.items() if each and each.statistics]
    silent = [site for site in training_sites(shared, spec.evaluation) if site not in sharing]
    try:
        described = described_sites(spec, shared)
    except UnresolvableError as error:
        raise InputError(f"{job.path}: {error}") from error
    for site in silent:
        if spec.model.auto and shared[site] is None and site not in described:
            raise InputError(f"{job.path}: {site} has share: none, so a hub would wait for its dataset; {STATE_SIZE}")
    known = replace(
        found,
        statistics={site: found.statistics[site] for site in sharing},
        splits={site: sizes for site, sizes in found.splits.items() if site in sharing},
    )
    counts = {site: each.cases for site, each in shared.items() if each}
    return known, {site: counts.get(site) for site in silent}


def _shared_by(job: JobFile, found: SiteData, site: str) -> SharedDataset | None:
    """Return what the site's operator would send about the job's dataset after inspecting it."""
    name = job.job.spec.data.dataset
    dataset = job.policies[site].spec.dataset(name)
    assert dataset is not None
    cases, patients = found.usable[site]
    offered = SharedDataset(name=name, statistics=found.statistics[site])
    inspected = InspectedDataset(name=name, basis="0" * 32, cases=cases, patients=patients, shared=offered)
    return shared_of(dataset, inspected, job.min_cases[site])
