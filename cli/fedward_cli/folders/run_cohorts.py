"""Read the cohorts of a local run: each site's record of the cases that the job uses."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import Path

from fedward_cli.folders.run import Folder
from fedward_protocol.datasets.cohort import KEY_FILE, Cohort, Member, pseudonym, sealed
from fedward_protocol.datasets.enrolment import CohortFolder


def key_file(folder: Folder) -> Path:
    """Return the path of the key with which a run's cohorts pseudonymise patients."""
    return folder.job_token("any").with_name(KEY_FILE)


def cohort_of(run: Folder, site: str) -> Cohort:
    """Return the cohort of a site of a local run, which has no members if the site has recorded none."""
    return CohortFolder.of_trainer(run.trainer(site)).read_fixed()


def members_by_name(
    run: Folder, cases: Iterable[tuple[str, str]], cohorts: Mapping[str, Cohort] | None = None
) -> dict[tuple[str, str], Member]:
    """Return the member of a run's cohorts for each of these cases that has one. A case is its site and its name."""
    if not key_file(run).exists():
        return {}
    key = key_file(run).read_bytes()
    names = {(site, pseudonym(key, name)): name for site, name in cases}
    cohorts = cohorts or {site: cohort_of(run, site) for site in {site for site, _ in names}}
    members = ((site, each) for site, cohort in cohorts.items() for each in cohort.members)
    return {(site, names[site, each.case]): each for site, each in members if (site, each.case) in names}


def contents_of(run: Folder, sites: Iterable[str]) -> set[str]:
    """Return a digest of each case that a run has read at these sites. Other runs have the same for the same case."""
    members = [member for site in sites for member in cohort_of(run, site).members if member.last_content]
    key = key_file(run).read_bytes() if members else b""
    return {sealed(key, member.case, member.last_content) for member in members}
