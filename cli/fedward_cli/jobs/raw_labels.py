"""Compare the sites' declared label values for a bundle or a program that reads the numbers in the masks itself."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import permutations

from fedward_cli.errors import InputError
from fedward_cli.jobs.findings import DataFinding
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.jobs.program_files import asks_for_cases
from fedward_cli.records import DataWarning
from fedward_protocol.datasets.notices import NoticeCode
from fedward_protocol.text import listed

_REMEDY = "Give each label the same value in the masks of all sites, or use a built-in task or federation.cases()."

_Values = Mapping[str, frozenset[str]]
"""The numbers or colours that a site's masks hold for each label."""


def check_bundle_labels(job: JobFile) -> None:
    """Refuse a bundle if a label's value at one site stands for another label at another site.

    A bundle treats all sites alike, whereas a program can convert the values of each.

    Raises:
        InputError: The sites would train on contradictory labels.
    """
    if job.job.spec.model.bundle is None:
        return
    for (site, own), (other_site, other) in permutations(_declared(job).items(), 2):
        for name, rival in permutations(other, 2):
            if name in own and (taken := (own[name] - other[name]) & other[rival]):
                cause = f"the value {min(taken)} is {name} at {site}, but {rival} at {other_site}"
                code = NoticeCode.LABEL_VALUES_DIFFER
                raise InputError(f"{cause}, and a bundle reads the masks as they are. {_REMEDY} [{code}]")


def raw_label_findings(job: JobFile) -> Iterator[DataFinding]:
    """Yield a warning if the job reads the masks itself, and the sites give a label different values."""
    model = job.job.spec.model
    if model.bundle is None and (model.script is None or asks_for_cases(job.code or {})):
        return
    declared = _declared(job)
    pairs = permutations(declared.values(), 2)
    if differing := sorted({name for own, other in pairs for name in own if own[name] != other.get(name, own[name])}):
        message = f"the sites declare different values for {listed(differing)}, and this job reads the masks itself"
        sites = tuple(site for site, own in declared.items() if own.keys() & differing)
        yield DataFinding(
            DataWarning(code=NoticeCode.LABEL_VALUES_DIFFER, sites=sites, message=message, remedy=_REMEDY)
        )


def _declared(job: JobFile) -> dict[str, _Values]:
    from fedward_imaging.datasets.stored_values import stored_values

    folders = job.data_folders()
    return {site: stored_values(folder) for site, folder in folders.items()} if len(folders) > 1 else {}
