"""Find the scored cases of a local run whose patients the model has seen, in this run or in an earlier one.

The rules are those of `fedward_protocol.datasets.seen_patients`. The evidence is the runs' cohorts and the scans in
their data folders, so nothing further is stored about a patient. `seen_cases` asks before the run, to leave these cases
out, and `overlap_warnings` reports those that a run has scored all the same.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from typing import NamedTuple

from fedward_cli.errors import InputError
from fedward_cli.folders.model_history import ModelHistory, RunSite, as_used, sites_of_run, unused_splits
from fedward_cli.folders.run import Folder
from fedward_cli.folders.run_cohorts import cohort_of, key_file, members_by_name
from fedward_cli.folders.run_data import used_data
from fedward_cli.folders.trained_model import initial_weights_of
from fedward_protocol.datasets.cohort import Cohort, Member, key_id
from fedward_protocol.datasets.enrolment import CohortFolder
from fedward_protocol.datasets.pools import is_pool, read_pool
from fedward_protocol.datasets.seen_patients import add_use, earlier_uses, inflates_score, uses_of_near_duplicates
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import RefusedError
from fedward_protocol.splits import Split


class Gap(Enum):
    """Why the model may have seen patients that were not found."""

    FOREIGN_WEIGHTS = auto()
    """A part of the training took place outside the local runs that are at hand."""
    NO_COHORT = auto()
    """An earlier run has no cohort that can be compared with this run's."""
    OWN_CASES = auto()
    """The training program has cases that Fedward cannot identify."""
    SCANS_GONE = auto()
    """Scans have been moved, changed or withdrawn since they were used."""
    SCANS_TOO_SMALL = auto()
    """Scans have too little detail for the search for near-duplicates."""


class SeenCase(NamedTuple):
    """A scored case, with the `use` that the model has made of its patient or of a near-duplicate."""

    site: str
    member: Member
    use: Split
    is_near_duplicate: bool


@dataclass(slots=True)
class Overlap:
    """The scored cases that a model has seen. If there are `gaps`, the answer for all other cases is unknown.

    Attributes:
        known: By site, the pseudonyms of the cases whose patients a training site of an earlier run had in any split.
        tested_scans: The fingerprints of the scans that were test cases at such a site.
    """

    seen: list[SeenCase] = field(default_factory=list)
    gaps: set[Gap] = field(default_factory=set)
    known: dict[str, set[str]] = field(default_factory=dict)
    tested_scans: set[str] = field(default_factory=set)


def cohorts_of(folder: Folder, plan: Plan) -> dict[str, Cohort]:
    return {site: cohort_of(folder, site) for site in plan.sites}


def overlap_within_run(
    folder: Folder,
    plan: Plan,
    near_duplicates: Sequence[set[tuple[str, str]]],
    cohorts: Mapping[str, Cohort] | None = None,
    *,
    lists_own_cases: bool,
) -> Overlap:
    """Find the scored cases of which this run has used a duplicate or a near-duplicate, at any of its sites.

    The splits are taken from the cohorts, because a resumed or continued job may have others than a new one would.

    Args:
        near_duplicates: The groups that the data check has found, with the site and the name of each case.
        cohorts: The cohorts by site, if they are not yet the run's own.
        lists_own_cases: Whether the job's own code finds the cases.
    """
    overlap = Overlap()
    if not plan.rounds.count:
        return overlap
    cases = {case for group in near_duplicates for case in group}
    cohorts = cohorts or cohorts_of(folder, plan)
    members = members_by_name(folder, cases, cohorts)
    if lists_own_cases:
        # A member without files may have a case's name by chance.
        members = {case: member for case, member in members.items() if member.image}
        if members.keys() != cases:
            overlap.gaps.add(Gap.OWN_CASES)
    groups = []
    for group in near_duplicates:
        enrolled = group & members.keys()
        groups.append([(site, members[site, name]) for site, name in enrolled])
    if not lists_own_cases:
        # Only then does a fingerprint come from the voxels. It also finds scans that are too small to be searched.
        groups += _cases_by_scan(cohorts)
    uses = {(site, member): member.split for group in groups for site, member in group}
    for (site, member), use in uses_of_near_duplicates(uses, groups).items():
        if inflates_score(use, member.split) and not member.has_left:
            overlap.seen.append(SeenCase(site, member, use, is_near_duplicate=True))
    return overlap


def overlap_with_ancestors(folder: Folder, plan: Plan, cohorts: Mapping[str, Cohort] | None = None) -> Overlap:
    """Find the scored cases whose patients, scans or near-duplicates have trained or validated `model.initial`."""
    overlap = Overlap()
    if plan.model.initial is None:
        return overlap
    cohorts = cohorts or cohorts_of(folder, plan)
    scored = [(site, cohorts[site.name]) for site in sites_of_run(folder, plan) if site.name in cohorts]
    if not any(cohort.members for _, cohort in scored):
        overlap.gaps.add(Gap.OWN_CASES)
        return overlap
    earlier = [(_at_present_place(site, scored), cohort) for site, cohort in _earlier_cohorts(folder, overlap.gaps)]
    if not earlier:
        return overlap

    for _, cohort in earlier:
        overlap.tested_scans |= {each.image for each in cohort.members if each.split == Split.TEST}
    similar = _near_duplicates(scored, earlier, overlap.gaps)
    for site, cohort in scored:
        known: list[Member] = []
        for other, of_other in earlier:
            known += of_other.as_earlier(is_same_dataset=other.data == site.data, is_same_site=other.name == site.name)
        uses = earlier_uses(cohort.members, known)
        overlap.known[site.name] = {member.case for member in cohort.members if member.patient in uses}
        only_validates = _is_pool_of_validation(site)
        for member in _scored_members(cohort):
            split = Split.VALIDATION if only_validates else member.split
            if inflates_score(uses.get(member.patient), split):
                overlap.seen.append(SeenCase(site.name, member, uses[member.patient], is_near_duplicate=False))
            elif inflates_score(similar.get((site.name, member)), split):
                overlap.seen.append(SeenCase(site.name, member, similar[site.name, member], is_near_duplicate=True))
    return overlap


def left_out_as_seen(folder: Folder, site: str) -> set[str]:
    """Return the pseudonyms of the cases that a site has not scored because the model has seen them."""
    listed = CohortFolder.of_trainer(folder.trainer(site)).read_seen()
    return {
        member.case
        for member in cohort_of(folder, site).members
        if member.case in listed and member.split == Split.UNUSED
    }


def initial_history(folder: Folder) -> ModelHistory:
    """Return the history of a run's `model.initial`, which is empty and incomplete if it cannot be read."""
    try:
        return ModelHistory.of(initial_weights_of(folder))
    except (InputError, OSError):
        return ModelHistory(is_complete=False)


def _at_present_place(earlier: RunSite, scored: Sequence[tuple[RunSite, Cohort]]) -> RunSite:
    """Return a site of an earlier run with the folder in which this run has found the same data, if it has."""
    before = used_data(earlier.run, earlier.name, earlier.data)
    for site, _ in scored:
        if used_data(site.run, site.name, site.data).is_same_as(before):
            return replace(earlier, data=site.data)
    return earlier


def _cases_by_scan(cohorts: Mapping[str, Cohort]) -> Iterable[list[tuple[str, Member]]]:
    by_scan = defaultdict(list)
    for site, cohort in cohorts.items():
        for member in cohort.members:
            if member.image:
                by_scan[member.image].append((site, member))
    return by_scan.values()


def _scored_members(cohort: Cohort) -> list[Member]:
    return [each for each in cohort.members if each.split in (Split.VALIDATION, Split.TEST) and not each.has_left]


def _is_pool_of_validation(site: RunSite) -> bool:
    """Return whether a site stands for other sites' validation patients, as in a comparison without a test."""
    try:
        return is_pool(site.data) and read_pool(site.data).splits == {Split.VALIDATION}
    except RefusedError:
        return False


def _earlier_cohorts(folder: Folder, gaps: set[Gap]) -> list[tuple[RunSite, Cohort]]:
    """Return the cohorts that have trained a run's `model.initial`, and add to `gaps` why any is missing."""
    history = initial_history(folder)
    if not history.is_complete:
        gaps.add(Gap.FOREIGN_WEIGHTS)
    cohorts = []
    for site in history.sites:
        try:
            cohort = cohort_of(site.run, site.name)
            has_same_key = cohort.key == key_id(key_file(folder).read_bytes())
        except (OSError, ValueError):
            has_same_key = False
        if has_same_key:
            cohorts.append((site, as_used(cohort, site.run, site.name)))
        elif unused_splits(site.run, site.name) >= {Split.TRAINING, Split.VALIDATION}:
            # A site that never started has no cohort, and the model has seen none of its patients.
            continue
        else:
            gaps.add(Gap.NO_COHORT)
    return cohorts


def _near_duplicates(
    scored: Sequence[tuple[RunSite, Cohort]], earlier: Sequence[tuple[RunSite, Cohort]], gaps: set[Gap]
) -> dict[tuple[str, Member], Split]:
    """Return the use that the `earlier` sites made of each scored case's near-duplicates, by its site and member."""
    try:
        from fedward_cli.local.cohort_scans import signatures_of
        from fedward_imaging.datasets.checking import find_near_copies, groups_of
    except ModuleNotFoundError:  # a program also runs without the libraries that read scans
        gaps.add(Gap.OWN_CASES)
        return {}

    # A chain of jobs uses the same scans again and again, and each is searched once.
    owners: dict[bytes, str] = {}

    def read(site: RunSite, members: Sequence[Member]) -> dict[Member, bytes]:
        found = signatures_of(site, members)
        gaps.update(_gaps_in(found, site, members))
        searchable = {member: signature for member, signature in found.items() if signature}
        for member, signature in searchable.items():
            owners.setdefault(signature, f"{site.data}/{member.patient}")
        return searchable

    uses: dict[bytes, Split] = {}
    for site, cohort in earlier:
        seen = [each for each in cohort.members if inflates_score(each.split, Split.TEST)]
        for member, signature in read(site, seen).items():
            add_use(uses, signature, member.split)
    if not uses:
        return {}
    of_scored = {}
    for site, cohort in scored:
        for member, signature in read(site, _scored_members(cohort)).items():
            of_scored[site.name, member] = signature

    signatures = list(owners)
    scored_signatures = set(of_scored.values())
    wanted = [position for position, signature in enumerate(signatures) if signature in scored_signatures]
    pairs = find_near_copies(signatures, list(owners.values()), wanted)
    groups = groups_of((signatures[pair.first], signatures[pair.second]) for pair in pairs)
    uses |= uses_of_near_duplicates(uses, groups)
    return {case: uses[signature] for case, signature in of_scored.items() if signature in uses}


def _gaps_in(signatures: Mapping[Member, bytes], site: RunSite, members: Sequence[Member]) -> Iterator[Gap]:
    if signatures.keys() != set(members):
        yield Gap.SCANS_GONE if site.plan.model.is_built_in else Gap.OWN_CASES
    if not all(signatures.values()):
        yield Gap.SCANS_TOO_SMALL
