"""Deal out the scans that lack a mask or a class, so that a site can still label them, or declare them healthy."""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from dataclasses import replace

from fedward_cli.data.distribution import Column
from fedward_imaging.datasets import Case, Exclusion
from fedward_imaging.datasets.opening import CheckedDataset
from fedward_protocol.reasons import Reason
from fedward_protocol.splits import Split


def find_unlabelled_scans(checked: CheckedDataset[None]) -> list[Case]:
    """Return the scans that a job would use if they had labels, with their patient and any declared split."""
    folder = checked.dataset.table
    # At a site, which would not get the mask that is lost or misnamed, such a scan could count as healthy.
    may_have_lost_masks = folder.description.missing_is_empty or bool(folder.stray_masks)
    doubtful = checked.dataset.may_have_opted_out()
    scans = []
    for declared, placed in zip(checked.dataset.declared(), checked.cases, strict=True):
        problem = placed.checked.problem
        lacks_mask = declared.exclusion is None and problem is not None and problem.reason is Reason.LABEL_MISSING
        if not (declared.exclusion is Exclusion.NO_CLASS or (lacks_mask and not may_have_lost_masks)):
            continue
        if declared.images and declared.name not in doubtful and declared.split is not Split.UNUSED:
            scans.append(replace(placed.case, patient=placed.patient, split=declared.split))
    if any(placed.split == Split.TEST for placed in checked.used):
        return scans
    # A test split without any label is that of a challenge.
    return [scan for scan in scans if scan.split != Split.TEST]


def deal_unlabelled_scans(
    scans: Sequence[Case], groups: Mapping[str, Sequence[Case]], *, test: float, seed: int, by: Column | None
) -> dict[str, list[Case]]:
    """Return the scans of each of the `groups`. They follow their patient, and do not move any labelled case.

    Args:
        scans: As `find_unlabelled_scans` returns them.
        groups: The labelled cases of each site, and of the test set.
        test: The share of the other patients that joins the test set.
        seed: With a patient's name, it decides the patient's site.
        by: The column whose values are the sites, if any. A patient without a value gets no site.
    """
    sites = {name: cases for name, cases in groups.items() if name != Split.TEST}
    places = {case.patient: name for name, cases in groups.items() for case in cases}
    values = by.values if by else {}
    site_of_value = {values[case.name]: name for name in sites for case in sites[name] if case.name in values}
    # A patient with a declared test scan must not be dealt to a site by another scan.
    for scan in sorted(scans, key=lambda scan: scan.split != Split.TEST):
        if scan.patient_or_name in places:
            continue
        generator = random.Random(f"{seed} {scan.patient_or_name}")  # noqa: S311 - it protects nothing
        if Split.TEST in groups and (scan.split == Split.TEST or generator.random() < test):
            places[scan.patient_or_name] = Split.TEST
        elif by is None:
            (places[scan.patient_or_name],) = generator.choices(list(sites), [len(cases) for cases in sites.values()])
        elif values.get(scan.name) in site_of_value:
            places[scan.patient_or_name] = site_of_value[values[scan.name]]
    dealt: dict[str, list[Case]] = {name: [] for name in groups}
    for scan in scans:
        if place := places.get(scan.patient_or_name):
            dealt[place].append(replace(scan, split=Split.UNDECIDED) if place == Split.TEST else scan)
    return dealt
