"""Decide whether a model has seen a patient. Trainers place patients by these rules, and reports warn by them.

A patient's *use* is their split in the jobs behind a model. `fedward_cli.local.overlap` collects the evidence for a
local run, and a gateway supplies it at a hospital.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterable, Mapping
from typing import TypeVar

from fedward_protocol.datasets.cohort import USED_PARTS, Member, Part

_Key = TypeVar("_Key", bound=Hashable)
_OTHER_KIND = {"case": "patient", "patient": "case"}


def inflates_score(use: str | None, scored_in: str) -> bool:
    """Return whether a patient's use makes their score in the split `scored_in` better than that split promises."""
    if use == "training":
        return scored_in in ("validation", "test")
    if use == "validation":
        # Validation patients choose the checkpoint and the threshold.
        return scored_in == "test"
    return False


def strongest_use(uses: Iterable[str | None]) -> Part | None:
    """Return the use that has most influence on a model: training, then validation, then test."""
    present = set(uses)
    for part in USED_PARTS:
        if part in present:
            return part
    return None


def earlier_uses(members: Collection[Member], earlier: Collection[Member]) -> dict[str, Part]:
    """Return the strongest use that the `earlier` jobs made of each patient, by the patient's pseudonym.

    A patient is recognised by their name, or by the name or the scan of any of their cases.
    """
    present = {identifier for member in members for identifier in _identifiers(member)}
    recorded = {identifier for member in earlier for identifier in _identifiers(member)}
    by_identifier: dict[tuple[str, str], Part] = {}
    for member in earlier:
        for kind, name in _identifiers(member):
            add_use(by_identifier, (kind, name), member.part)
            as_other_kind = (_OTHER_KIND.get(kind, kind), name)
            if (kind, name) in present or as_other_kind in recorded:
                # Where both are numbered, the case 7 is not the patient 7.
                continue
            # A training program may name a patient as an earlier job named their case, or the other way round.
            add_use(by_identifier, as_other_kind, member.part)
    by_patient: dict[str, Part] = {}
    for member in members:
        for identifier in _identifiers(member):
            add_use(by_patient, member.patient, by_identifier.get(identifier))
    return by_patient


def uses_of_near_duplicates(uses: Mapping[_Key, str], groups: Iterable[Collection[_Key]]) -> dict[_Key, Part]:
    """Return for everyone in a group of near-duplicates the strongest use of anyone in that group."""
    shared: dict[_Key, Part] = {}
    for group in groups:
        use = strongest_use(uses.get(key) for key in group)
        for key in group:
            add_use(shared, key, use)
    return shared


def add_use(uses: dict[_Key, Part], key: _Key, use: str | None) -> None:
    """Record a use under `key`, unless a stronger one is recorded."""
    if strongest := strongest_use((uses.get(key), use)):
        uses[key] = strongest


def _identifiers(member: Member) -> set[tuple[str, str]]:
    by_kind = {"case": member.case, "patient": member.patient, "scan": member.image}
    # An erased fingerprint is empty, and so are the names from another dataset.
    return {(kind, name) for kind, name in by_kind.items() if name}
