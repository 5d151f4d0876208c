"""Make one dataset of the cases of several sites, without copying a file.

A job on such a pool trains, validates and tests on exactly the cases that the sites would. The sites' opt-outs keep
applying to it.
"""

from __future__ import annotations

import shlex
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from pydantic import ValidationError

from fedward_cli.errors import InputError
from fedward_imaging.cpu import reading_threads
from fedward_imaging.datasets import Selection, Snapshot, explain
from fedward_imaging.datasets.job_cases import used_after
from fedward_imaging.datasets.opening import Dataset, PooledDataset, case_reader, open_dataset
from fedward_imaging.progress import phase
from fedward_protocol.datasets.enrolment import EarlierCases
from fedward_protocol.datasets.pools import POOL_FILE, Pool, case_key, is_pool, pooled_name
from fedward_protocol.files import write_file
from fedward_protocol.reasons import RefusedError
from fedward_protocol.splits import USED_SPLITS, Split
from fedward_protocol.text import listed

_DRAFT = f"{POOL_FILE}.tmp"
"""The file that an interrupted writing leaves behind."""


@dataclass(frozen=True, slots=True)
class Member:
    """A case that a job uses, with its name, its patient and its split as at its own site."""

    site: str
    case: str
    patient: str
    split: Split


@dataclass(frozen=True, slots=True)
class _Site:
    """The result of reading and splitting a site's cases.

    Attributes:
        unclassified: The members that have none of the job's classes. A job counts them, and does not use them.
        is_flat: Whether the scans are 2D images.
        has_lots: Whether cases of different patients have nearly the same scan.
    """

    members: tuple[Member, ...]
    unclassified: frozenset[str]
    is_flat: bool
    has_lots: bool

    @property
    def used(self) -> list[Member]:
        return [each for each in self.members if each.case not in self.unclassified]


def members_of(
    sites: Mapping[str, Path],
    selection: Selection,
    earlier: Mapping[str, EarlierCases] | None = None,
    min_cases: Mapping[str, int] | None = None,
) -> list[Member]:
    """Return every case that a job with this selection trains, validates or tests on, sorted by site and name.

    The scans are checked, because copies and damaged cases affect the split. So do the `earlier` cases of each site, in
    a job with `model.initial`, and its `min_cases`, in a job with `data.fitSplit`.

    Raises:
        InputError: A site's dataset cannot be used.
    """
    return [member for site in sorted(sites) for member in _read(site, sites[site], selection, earlier, min_cases).used]


def moved_by_near_copies(
    sites: Mapping[str, Path], selection: Selection, min_cases: Mapping[str, int] | None = None
) -> list[Member]:
    """Return the cases that get another split if near-duplicates stay together, each with the split by its name alone.

    Raises:
        InputError: A site's dataset cannot be used.
    """
    affected = {}
    for site, folder in sites.items():
        # The split of a private job ignores the classes too.
        plain = replace(selection, joins_near_copies=True, min_cases=(min_cases or {}).get(site, 0))
        if plain.fits_split_to_classes or _read(site, folder, selection).has_lots:
            affected[site] = folder
    together = set(members_of(affected, replace(selection, joins_near_copies=True), min_cases=min_cases))
    apart = members_of(affected, replace(selection, joins_near_copies=False), min_cases=min_cases)
    return [each for each in apart if each not in together]


def write_pool(
    out: Path,
    sites: Mapping[str, Path],
    selection: Selection,
    splits: Collection[str],
    earlier: Mapping[str, EarlierCases] | None = None,
    min_cases: Mapping[str, int] | None = None,
) -> dict[str, Member]:
    """Make the folder `out` a dataset with the sites' cases of `splits`, such as "test".

    A pool that is already there is replaced if it differs, and otherwise left untouched. `earlier` and `min_cases`
    are as in `members_of`.

    Returns:
        The members by the name that their cases have in the pool, such as north/case_7.

    Raises:
        InputError: `out` is in use, a site's dataset cannot be used, the sites do not fit each other, or they have no
            case of these splits.
    """
    if unknown := sorted(set(splits) - set(USED_SPLITS)):
        raise InputError(f"{listed(unknown)} is not a split; choose among {listed(USED_SPLITS)}")
    _check_destination(out, sites)
    read = {site: _read(site, sites[site], selection, earlier, min_cases) for site in sorted(sites)}
    chosen = {site: found for site, found in read.items() if any(each.split in splits for each in found.used)}
    if not chosen:
        cause = f"no site has a case for the split {' or '.join(splits)}"
        raise InputError(f"{cause}; add patients, or hold out a larger fraction of them")
    if 0 < len(flat := [site for site, found in chosen.items() if found.is_flat]) < len(chosen):
        raise InputError(f"there are 2D images at {listed(flat)}, and volumes at the other sites; pool each kind apart")
    pool = _declaration(sites, chosen, splits)
    with _as_input_error(f"{listed(chosen)} cannot be pooled"), phase("pooling the sites"):
        PooledDataset(Snapshot(out), pool, selection).check_channels()
    _write(out / POOL_FILE, pool.model_dump_json(indent=2) + "\n")
    members = (each for found in chosen.values() for each in found.used if each.split in splits)
    return {pooled_name(each.site, each.case): each for each in members}


def _check_destination(out: Path, sites: Mapping[str, Path]) -> None:
    for site, folder in sites.items():
        if out.resolve().is_relative_to(folder.resolve()):
            raise InputError(f"{out}: lies in the dataset of {site}; choose a folder outside it")
    if out.exists() and not (out.is_dir() and all(path.name in (POOL_FILE, _DRAFT) for path in out.iterdir())):
        raise InputError(f"{out}: exists, and holds other files than those of a pool; choose a new folder")


def _declaration(folders: Mapping[str, Path], sites: Mapping[str, _Site], splits: Collection[str]) -> Pool:
    declared = {}
    for site, found in sites.items():
        keys = defaultdict(list)
        for each in found.members:
            if each.split in splits:
                keys[each.patient, each.split].append(case_key(each.case))
        patients = [{"split": split, "cases": cases} for (_, split), cases in keys.items()]
        declared[site] = {"folder": folders[site].resolve(), "patients": patients}
    try:
        return Pool.model_validate({"sites": declared})
    except ValidationError as error:
        name = error.errors()[0]["input"]
        raise InputError(f"{name}: is not a valid site name; use lower-case letters, digits and hyphens") from error


def _write(path: Path, text: str) -> None:
    try:
        path.with_name(_DRAFT).unlink(missing_ok=True)
        # Writing the same text again would make finished runs look outdated.
        if not (path.exists() and path.read_bytes() == text.encode()):
            write_file(path, text)
    except OSError as error:
        raise InputError(f"{path}: cannot be written ({error.strerror}); choose another folder") from error


def _read(
    site: str,
    folder: Path,
    selection: Selection,
    earlier: Mapping[str, EarlierCases] | None = None,
    min_cases: Mapping[str, int] | None = None,
) -> _Site:
    if min_cases:
        selection = replace(selection, min_cases=min_cases[site])
    if is_pool(folder):
        raise InputError(f"{site}: {folder} is a pool; name the folders of its sites instead")
    with _as_input_error(f"{site}: {folder}"), phase(f"checking {site}"):
        return _split(site, open_dataset(folder.resolve(), selection), earlier.get(site) if earlier else None)


def _split(site: str, dataset: Dataset, earlier: EarlierCases | None) -> _Site:
    checked = dataset.check(case_reader(dataset.channels, reading_threads()))
    used = used_after(checked, earlier) if earlier else checked.used
    if not used:
        root = shlex.quote(str(dataset.table.root))
        raise InputError(f"{site} has no usable case; for details run: fedward data check {root}")
    counts = Counter(case.name for case in dataset.table.cases)
    if repeated := sorted({each.case.name for each in used if counts[each.case.name] > 1}):
        raise InputError(f"{site}: several cases have the name {listed(repeated)}; give each case its own name")
    return _Site(
        members=tuple(Member(site, each.case.name, each.patient, each.split) for each in used),
        unclassified=frozenset(each.case.name for each in used if dataset.table.is_unclassified(each.case)),
        is_flat=used[0].checked.is_flat,
        has_lots=bool(checked.near_copies.pairs or checked.drawn_with),
    )


@contextmanager
def _as_input_error(subject: str) -> Iterator[None]:
    try:
        yield
    except RefusedError as refused:
        raise InputError(f"{subject}: {explain(refused)}") from refused
