"""Compare how the sites number labels, channels and classes, for a bundle or a program that reads the files itself."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from itertools import permutations
from pathlib import Path
from typing import TypeVar

from fedward_cli.errors import InputError
from fedward_cli.jobs.findings import DataFinding
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.jobs.program_files import asks_for_cases
from fedward_cli.records import DataWarning
from fedward_protocol.datasets.notices import NoticeCode
from fedward_protocol.text import listed

_OR_BY_NAME = "or use a built-in task or federation.cases()."
_REMEDY = f"Give each label the same value in the masks of all sites, {_OR_BY_NAME}"

_Key = TypeVar("_Key", str, tuple[str, str])
_Stored = TypeVar("_Stored")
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
    """Warn a job that reads the files itself if the sites number labels, channels or classes differently."""
    model = job.job.spec.model
    if model.bundle is None and (model.script is None or asks_for_cases(job.code or {})):
        return
    from fedward_imaging.datasets.stored_values import stored_channels, stored_classes

    labels, sites = _differing(_declared(job))
    if labels:
        message = f"the sites declare different values for {listed(labels)}, and this job reads the masks itself"
        yield _finding(NoticeCode.LABEL_VALUES_DIFFER, sites, message, _REMEDY)

    channels, sites = _differing(_by_site(job, stored_channels))
    if channels:
        message = (
            f"the sites give the channels {listed(channels)} different numbers, and this job reads the scans itself"
        )
        remedy = f"Store the channels in the same order at all sites, {_OR_BY_NAME}"
        yield _finding(NoticeCode.CHANNEL_ORDER_DIFFERS, sites, message, remedy)

    classes, sites = _differing(_by_site(job, stored_classes))
    if classes:
        names = listed(sorted({name for _, name in classes}))
        message = f"the sites' folders or tables number the classes {names} differently, and this job reads them itself"
        remedy = f"Give each class the same number in the program at all sites, {_OR_BY_NAME}"
        yield _finding(NoticeCode.CLASS_ORDER_DIFFERS, sites, message, remedy)


def _differing(by_site: Mapping[str, Mapping[_Key, object]]) -> tuple[list[_Key], tuple[str, ...]]:
    """Return the keys whose value differs between two sites, and the sites that have such a key."""
    differing: set[_Key] = set()
    for own, other in permutations(by_site.values(), 2):
        differing.update(key for key in own.keys() & other.keys() if own[key] != other[key])
    sites = tuple(site for site, own in by_site.items() if own.keys() & differing)
    return sorted(differing), sites


def _finding(code: NoticeCode, sites: tuple[str, ...], message: str, remedy: str) -> DataFinding:
    return DataFinding(DataWarning(code=code, sites=sites, message=message, remedy=remedy))


def _declared(job: JobFile) -> dict[str, _Values]:
    from fedward_imaging.datasets.stored_values import stored_values

    return _by_site(job, stored_values)


def _by_site(job: JobFile, read: Callable[[Path], _Stored]) -> dict[str, _Stored]:
    folders = job.data_folders()
    return {site: read(folder) for site, folder in folders.items()} if len(folders) > 1 else {}
