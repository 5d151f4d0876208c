"""Open a pool: the cases of several datasets as one, each with the split that it has at its own site.

Each site is opened like any other dataset, so its opt-outs and the cases that it has set aside keep applying.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from itertools import chain
from pathlib import Path
from typing import Any

from fedward_imaging.datasets.case_table import CaseTable, Origin
from fedward_imaging.datasets.cases import Case, Checked, Exclusion, T
from fedward_imaging.datasets.checking.near_duplicates.cases import NearCopies
from fedward_imaging.datasets.declarations.unread import Unread
from fedward_imaging.datasets.finding.tasks import find_table
from fedward_imaging.datasets.opened.dataset import CheckedDataset, Dataset, PlacedCase
from fedward_imaging.datasets.opened.pooled_table import common_channels, pooled_folder
from fedward_imaging.datasets.selection import Selection
from fedward_imaging.datasets.snapshot import Snapshot
from fedward_imaging.datasets.splits.members import candidate_of
from fedward_imaging.datasets.splits.notices import reading_notices
from fedward_protocol.datasets.enrolment import Enrolment
from fedward_protocol.datasets.opt_out_matching import LineMatch, Matches
from fedward_protocol.datasets.pools import POOL_FILE, Pool, PooledSite, case_key, pooled_name, read_pool
from fedward_protocol.findings import Code, SiteFinding, finding_about
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import Split


def open_pool(root: Path, selection: Selection) -> PooledDataset:
    """Open the pool in the folder `root`.

    Raises:
        RefusedError: a site's dataset cannot be used, or the folder holds more than the pool's file.
    """
    snapshot = Snapshot.take(root)
    if snapshot.files != [root / POOL_FILE]:
        cause = f"the folder of a pool holds other files than {POOL_FILE}, which would not be followed"
        raise RefusedError(Reason.MALFORMED, cause, "put scans, opt-outs and descriptions into the sites' folders")
    return PooledDataset(snapshot, read_pool(root), selection)


class PooledDataset(Dataset):
    """A dataset that consists of cases of other datasets. A case is named after its site, as in north/case_7.

    Patients of different sites are different patients, whatever their names or scans.
    """

    def __init__(self, snapshot: Snapshot, pool: Pool, selection: Selection) -> None:
        found = {}
        for site, declared in pool.sites.items():
            with _naming(site):
                found[site] = find_table(declared.folder, selection)
        self.selection = selection
        self.channels = selection.channels or common_channels(found, may_lack=selection.may_lack_channels)
        self._sites: dict[str, Dataset] = {}
        origins: dict[str, Origin] = {}
        verdicts: list[LineMatch] = []
        for site, folder in found.items():
            with _naming(site):
                dataset = Dataset(folder, replace(selection, channels=self.channels))
                cases = dataset.declared()
            own = _origins(site, dataset.table, cases, pool.sites[site])
            origins |= own
            verdicts += _verdicts(site, dataset.opt_outs, cases, own)
            self._sites[site] = dataset
        if not origins:
            cause = "none of the pool's cases is in the folders of its sites any more"
            raise RefusedError(Reason.DATASET_EMPTY, cause, "restore the data, or write the pool again")
        folders = {site: dataset.table for site, dataset in self._sites.items()}
        self.table = pooled_folder(snapshot, folders, origins, self.channels)
        self.opt_outs = Matches(tuple(verdicts))
        self.suspects = []  # the sites' splits have allowed for them
        self.set_aside = frozenset(
            name for name, origin in origins.items() if origin.case.name in self._sites[origin.site].set_aside
        )
        self._origins = [origins[case.name] for case in self.table.cases]
        has_test = bool(selection.data.test_share)
        self.enrolment = Enrolment(
            snapshot.root, has_test=has_test, is_external=selection.is_external, matches=self.opt_outs
        )
        patients = [origin.patient for origin in self._origins]
        self._is_enrolled = self.enrolment.wanted(list(map(candidate_of, self.table.cases, patients)))

    def declared(self) -> list[Case]:
        """Return every case with its patient, its split and any reason for which its site excludes it."""
        exclusions = {
            pooled_name(site, row.name): row.exclusion
            for site, dataset in self._sites.items()
            for row in dataset.declared()
        }
        return [replace(case, exclusion=exclusions[case.name]) for case in self.table.cases]

    def declared_test_scans(self) -> list[Case]:
        """Return no rows, because a pool has no separate test scans."""
        return []

    def may_have_opted_out(self) -> frozenset[str]:
        """Return the names of the cases that their own site has no patient for, although it has opt-outs."""
        names = (_pooled_names(site, dataset.may_have_opted_out()) for site, dataset in self._sites.items())
        return frozenset(chain.from_iterable(names))

    def opt_outs_with_test_scans(self) -> Matches:
        """Return `opt_outs`, because a pool has no separate test scans."""
        return self.opt_outs

    def opt_out_notices(self) -> list[SiteFinding]:
        """Return each site's warnings about its opt-outs."""
        return [
            replace(each.changed(message=f"{site}: {each.message}"), cases=tuple(_pooled_names(site, each.cases)))
            for site, dataset in self._sites.items()
            for each in dataset.opt_out_notices()
        ]

    def copies(self, exclusion: Exclusion) -> list[str]:
        """Return the names of the pool's cases that an exclusion reaches only because they resemble an excluded one."""
        copies = (_pooled_names(site, dataset.copies(exclusion)) for site, dataset in self._sites.items())
        return sorted(name for names in copies for name in names if name in self.table.origins)

    def unread_declarations(self) -> Iterator[Unread]:
        """Yield the files in the sites' folders that look like a declaration, and that are not followed."""
        for dataset in self._sites.values():
            yield from dataset.unread_declarations()

    def check_channels(self) -> None:
        """Refuse a pool in which a site lacks a channel that is read."""
        for site, dataset in self._sites.items():
            with _naming(site):
                dataset.check_channels()

    def check_opt_outs(self) -> None:
        """Refuse a pool in which a site's opt-outs are in another numbering than its cases."""
        for site, dataset in self._sites.items():
            with _naming(site):
                dataset.check_opt_outs()

    def exclude_copies(self, checked: Sequence[Checked[Any]]) -> None:
        """Exclude the cases that repeat an excluded case of their own site."""
        for site, own in self._by_site(checked).items():
            as_at_site = [replace(each, case=self.table.origins[each.case.name].case) for each in own]
            self._sites[site].exclude_copies(as_at_site)

    def notices_about(self, checked: Sequence[Checked[Any]]) -> list[SiteFinding]:
        """Return the warnings from reading the cases. Those about a site's files and patients need all its cases."""
        notices = list(self.table.notices)
        sites_of_scan = defaultdict(set)
        for site, own in self._by_site(checked).items():
            of_site = reading_notices(self._sites[site].table, own)
            notices += [each.changed(message=f"{site}: {each.message}") for each in of_site]
            for each in own:
                sites_of_scan[each.image_digest].add(site)
        repeated = finding_about(
            [each.case.name for each in checked if each.is_usable and len(sites_of_scan[each.image_digest]) > 1],
            Code.CASES_REPEATED,
            "cases have the same scan as a case of another site, so a scan that is scored may also be trained on",
            "Keep each patient at one site.",
        )
        return [*notices, *repeated]

    def suspected_lots(self) -> dict[str, str]:
        """Return no lots, because a pool declares every split."""
        return {}

    def check_patients(self) -> None:
        """Accept any patients, because a pool draws no split."""

    def _placed(self, checked: Sequence[Checked[T]]) -> CheckedDataset[T]:
        def split_of(origin: Origin) -> Split:
            if self.selection.is_external:
                return Split.TEST
            return origin.split if origin.split != Split.TEST or self.selection.data.test_share else Split.UNUSED

        pairs = zip(self._origins, checked, strict=True)
        cases = [
            PlacedCase(each, origin.patient, split_of(origin) if each.is_usable else Split.UNUSED)
            for origin, each in pairs
        ]
        if self.enrolment.is_in_job():
            # A pool declares every split, so its trainer has no use for near-duplicates.
            return CheckedDataset(self, cases)
        near_copies = NearCopies.among(checked, [each.patient for each in cases])
        return CheckedDataset(self, cases, near_copies.with_splits([each.split for each in cases]))

    def _by_site(self, checked: Sequence[Checked[Any]]) -> dict[str, list[Checked[Any]]]:
        by_site = defaultdict(list)
        for each in checked:
            by_site[self.table.origins[each.case.name].site].append(each)
        return by_site


@contextmanager
def _naming(site: str) -> Iterator[None]:
    """Say in an error which of the pool's sites it is about."""
    try:
        yield
    except RefusedError as refused:
        raise RefusedError(refused.reason, f"the pool's site {site}: {refused.cause}", refused.remedy) from refused


def _pooled_names(site: str, names: Iterable[str]) -> list[str]:
    return [pooled_name(site, name) for name in names]


def _origins(site: str, table: CaseTable, cases: Sequence[Case], declared: PooledSite) -> dict[str, Origin]:
    """Return those of a site's cases that the pool lists, by their names in the pool."""
    by_key = {case_key(case.name): (case, row.patient_or_name) for case, row in zip(table.cases, cases, strict=True)}
    origins = {}
    for patient in declared.patients:
        own = [by_key[key] for key in patient.cases if key in by_key]
        # Equal scans may have joined several of the site's patients, who then have the shortest name.
        names = sorted((name for _, name in own), key=lambda name: (len(name), name))
        for case, _ in own:
            origin = Origin(site, table, case, pooled_name(site, names[0]), patient.split)
            origins[pooled_name(site, case.name)] = origin
    return origins


def _verdicts(site: str, matches: Matches, cases: Sequence[Case], origins: Mapping[str, Origin]) -> Iterator[LineMatch]:
    """Yield what a site's opt-outs mean, with the names that its patients have in the pool."""
    in_pool = ((each.patient_or_name, origins.get(pooled_name(site, each.name))) for each in cases)
    names = {patient: origin.patient for patient, origin in in_pool if origin}

    def name_of(patient: str) -> str:
        return names.get(patient, pooled_name(site, patient))

    for each in matches.verdicts:
        leaving = None if each.leaving is None else name_of(each.leaving)
        yield replace(each, line=each.line.in_pool(site), leaving=leaving, held=frozenset(map(name_of, each.held)))
