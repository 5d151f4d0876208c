"""Decide whether a model has seen a patient. Trainers place patients by these rules, and reports warn by them.

A patient's *use* is their split in the jobs behind a model. `fedward_cli.local.overlap` collects the evidence for a
local run, and a gateway supplies it at a hospital.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterable, Mapping
from typing import TypeVar

from fedward_protocol.datasets.cohort import Member
from fedward_protocol.splits import USED_SPLITS, Split

_Key = TypeVar("_Key", bound=Hashable)
_OTHER_KIND = {"case": "patient", "patient": "case"}


def inflates_score(use: Split | None, scored_in: Split) -> bool:
    """Return whether a patient's use makes their score in the split `scored_in` better than that split promises."""
    if use == Split.TRAINING:
        return scored_in in (Split.VALIDATION, Split.TEST)
    if use == Split.VALIDATION:
        # Validation patients choose the checkpoint and the threshold.
        return scored_in == Split.TEST
    return False


def strongest_use(uses: Iterable[Split | None]) -> Split | None:
    """Return the use that has most influence on a model: training, then validation, then test."""
    present = set(uses)
    for split in USED_SPLITS:
        if split in present:
            return split
    return None


def earlier_uses(members: Collection[Member], earlier: Collection[Member]) -> dict[str, Split]:
    """Return the strongest use that the `earlier` jobs made of each patient, by the patient's pseudonym.

    A patient is recognised by their name, or by the name or the scan of any of their cases. An earlier member without
    a case is of another dataset, so its patient's ID means only a patient whose ID is declared too.
    """
    present = {identifier for member in members for identifier in _identifiers(member)}
    recorded = {identifier for member in earlier for identifier in _identifiers(member)}
    by_identifier: dict[tuple[str, str], Split] = {}
    by_patient_id: dict[str, Split] = {}
    for member in earlier:
        if member.patient and not member.case:
            add_use(by_patient_id, member.patient, member.split)
        for kind, name in _identifiers(member):
            add_use(by_identifier, (kind, name), member.split)
            as_other_kind = (_OTHER_KIND.get(kind, kind), name)
            if (kind, name) in present or as_other_kind in recorded:
                # Where both are numbered, the case 7 is not the patient 7.
                continue
            # A training program may name a patient as an earlier job named their case, or the other way round.
            add_use(by_identifier, as_other_kind, member.split)
    by_patient: dict[str, Split] = {}
    for member in members:
        if member.has_patient_id is not False:
            add_use(by_patient, member.patient, by_patient_id.get(member.patient))
        for identifier in _identifiers(member):
            add_use(by_patient, member.patient, by_identifier.get(identifier))
    return by_patient


def uses_of_near_duplicates(uses: Mapping[_Key, Split], groups: Iterable[Collection[_Key]]) -> dict[_Key, Split]:
    """Return for everyone in a group of near-duplicates the strongest use of anyone in that group."""
    shared: dict[_Key, Split] = {}
    for group in groups:
        use = strongest_use(uses.get(key) for key in group)
        for key in group:
            add_use(shared, key, use)
    return shared


def add_use(uses: dict[_Key, Split], key: _Key, use: Split | None) -> None:
    """Record a use under `key`, unless a stronger one is recorded."""
    if strongest := strongest_use((uses.get(key), use)):
        uses[key] = strongest


def _identifiers(member: Member) -> set[tuple[str, str]]:
    by_kind = {"case": member.case, "patient": member.case and member.patient, "scan": member.image}
    # An erased fingerprint is empty, and so is the name of a case from another dataset.
    return {(kind, name) for kind, name in by_kind.items() if name}
