"""Read the scans of a local run's site outside its trainer, to compare them with those that the model has seen."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from dataclasses import dataclass, replace

from fedward_cli.data.copies import check_copies
from fedward_cli.errors import InputError
from fedward_cli.folders.model_history import RunSite
from fedward_cli.folders.run_cohorts import key_file
from fedward_cli.folders.trained_model import initial_weights_of
from fedward_cli.local.ancestry import earlier_cases
from fedward_imaging.cpu import reading_threads
from fedward_imaging.datasets import Selection
from fedward_imaging.datasets.job_cases import used_after
from fedward_imaging.datasets.opening import Dataset, case_reader, open_dataset
from fedward_imaging.programs.declarations import open_if_known
from fedward_protocol.datasets.cohort import Member, pseudonym
from fedward_protocol.reasons import RefusedError
from fedward_protocol.splits import Split


def signatures_of(site: RunSite, members: Sequence[Member]) -> dict[Member, bytes]:
    """Return the signature of each member whose scan is still in the site's folder, and may still be read.

    A scan is decoded only if the dataset's record of checked cases lacks it.
    """
    # The run has already reported what the reader logs.
    logging.getLogger("fedward_imaging").addHandler(logging.NullHandler())
    try:
        return _read(site, members)
    except (InputError, RefusedError, OSError):
        return {}


@dataclass(frozen=True, slots=True)
class ExpectedCase:
    """A case that a site will use, with the name of its lot, or else of its patient."""

    name: str
    lot: str
    member: Member


def expected_cases(site: RunSite, min_cases: int) -> list[ExpectedCase]:
    """Return the cases that a site's trainer is going to enrol; none if only the trainer can tell."""
    logging.getLogger("fedward_imaging").addHandler(logging.NullHandler())
    try:
        dataset = _open(site, min_cases)
        if dataset is None:
            return []
        checked = dataset.check(case_reader(dataset.channels, reading_threads()))
    except (InputError, RefusedError, OSError):  # the trainer reports these
        return []
    used = checked.used
    if site.plan.is_external(site.name):
        used = [replace(each, split=Split.TEST) for each in checked.cases if each.checked.is_usable]
    elif site.run.weights.is_symlink() and (
        earlier := earlier_cases(initial_weights_of(site.run), site.name, site.data)
    ):
        used = used_after(checked, earlier)

    key = key_file(site.run).read_bytes()
    cases = []
    for each in used:
        image = pseudonym(key, each.checked.image_digest or "")
        member = Member(pseudonym(key, each.case.name), pseudonym(key, each.patient), each.split, image)
        cases.append(ExpectedCase(each.case.name, checked.drawn_with.get(each.patient, each.patient), member))
    return cases


def _read(site: RunSite, members: Sequence[Member]) -> dict[Member, bytes]:
    # A patient who was erased has no fingerprint. Reading their scan would record it again.
    wanted = {member.case: member for member in members if member.image and not member.has_left}
    if not (wanted and site.data.is_dir()):
        return {}
    dataset = _open(site)
    if dataset is None:
        return {}
    key = key_file(site.run).read_bytes()
    allowed = [row for row in dataset.declared() if row.exclusion is None]
    cases = tuple(case for case in allowed if pseudonym(key, case.name) in wanted)
    read = case_reader(dataset.channels, reading_threads())

    signatures = {}
    for checked in read(replace(dataset.table, cases=cases)):
        member = wanted[pseudonym(key, checked.case.name)]
        if checked.image_digest is None:
            # The case cannot be read any more.
            continue
        if site.plan.model.is_built_in and pseudonym(key, checked.image_digest) != member.image:
            # The name now stands for another scan.
            continue
        signatures[member] = checked.signature
    return signatures


def _open(site: RunSite, min_cases: int = 0) -> Dataset | None:
    """Open a site's dataset; None if its layout is unknown, or it may hold patients who must not be read."""
    check_copies([site.data])
    plan = site.plan
    dataset: Dataset | None
    if plan.model.is_built_in:
        dataset = open_dataset(
            site.data, Selection.for_job(plan, is_external=plan.is_external(site.name), min_cases=min_cases)
        )
    else:
        dataset = open_if_known(site.data, plan.data.with_known_format())
    if dataset is None or next(dataset.unread_declarations(), None):
        return None
    dataset.check_channels()
    return dataset
