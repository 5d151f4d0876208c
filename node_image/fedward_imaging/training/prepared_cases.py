"""Preprocess the cases of either task while they are checked, within the memory budget, and cache them.

MONAI's datasets would read every case a second time.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, Generic, TypeVar, cast

from fedward_autoconfig.footprint import TRAINER_BYTES, Footprint, ScanSize, checking_bytes
from fedward_imaging.datasets import Case, CaseTable, Checked, wanted_channels
from fedward_imaging.datasets.checking import (
    Facts,
    Scan,
    check_case,
    check_each,
    decode,
    digest_of,
    encode,
    has_same_voxels,
    key_of_case,
    read_case,
    size_of,
)
from fedward_imaging.datasets.job_cases import preview_splits
from fedward_imaging.datasets.opening import CheckedDataset, Dataset
from fedward_imaging.memory import memory_limit, memory_within_limit
from fedward_imaging.training.cache import Cache
from fedward_imaging.training.case_files import Arrays
from fedward_imaging.training.threads import one_torch_thread
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason, RefusedError
from fedward_protocol.splits import USED_SPLITS, Split

T = TypeVar("T")

_MOVING_SHARE = 0.1
"""The share of the held-out cases for which room is spared, because reading the scans may move them to training."""

_log = logging.getLogger(__name__)


@dataclass(slots=True, eq=False)
class CaseReader:
    """A function, `read`, that returns the arrays of one preprocessed case, and the memory that it needs.

    Attributes:
        nbytes: the memory that each call takes; 0 if the case is in the cache.
    """

    read: Callable[[], Arrays]
    nbytes: int = 0


@dataclass(slots=True)
class _Entry(Generic[T]):
    """A case on its way into the cache.

    Attributes:
        split: The split that the case is expected to get.
        key: The case's key in the cache; None if `training.cacheRate` leaves it out.
        spared_cases: The number of cases for which it must leave room in the cache.
        uncached: Its reader and its facts, if the cache had no room for it.
    """

    folder: CaseTable
    case: Case
    split: Split
    footprint: Footprint
    key: str | None = None
    spared_cases: int = 0
    uncached: tuple[CaseReader, dict[str, str]] | None = None

    @property
    def priority(self) -> int:
        """The case's rank, which is lowest for the split that is read most often."""
        return (*USED_SPLITS, Split.UNUSED).index(self.split)


def preparing_bytes(table: CaseTable, plan: Plan, footprint: Callable[[ScanSize, Plan], Footprint]) -> list[int]:
    """Return the memory that preprocessing each case takes, from the headers of its files.

    Raises:
        RefusedError: MEMORY_LIMIT_TOO_LOW if a usable case does not fit even alone.
    """
    channels = wanted_channels(plan.data)
    footprints = [footprint(size_of(case, channels), plan) for case in table.cases]
    _check_memory(table, channels, footprints)
    return [each.preparing for each in footprints]


def _check_memory(table: CaseTable, channels: Sequence[str], footprints: Sequence[Footprint]) -> None:
    room = memory_within_limit()
    too_large = [(case, each.memory) for case, each in zip(table.cases, footprints, strict=True) if each.memory > room]
    if not all(_is_unusable(table, case, channels, room) for case, _ in too_large):
        for case, nbytes in too_large:
            _log.error("case %s needs about %.1f GiB of memory", case.name, nbytes / 2**30)
        limit = memory_limit()
        needed = max(TRAINER_BYTES, limit - room) + max(nbytes for _, nbytes in too_large)
        detail = (
            f"the largest scan needs about {math.ceil(needed / 2**30)} GiB, and the trainer has {limit / 2**30:.1f} "
            "GiB; raise the policy's limits.memory and the job's resources.memory, or crop the scans that the "
            "site's log names, or correct their spacing"
        )
        raise RefusedError(Reason.MEMORY_LIMIT_TOO_LOW, detail)


def _is_unusable(table: CaseTable, case: Case, channels: Sequence[str], room: int) -> bool:
    """Return whether a case is unusable, for example unlabelled or unreadable, so that it will never be preprocessed.

    Its files are read to find out only if that takes at most `room` bytes of memory.
    """
    if table.has_masks and not case.is_labelled:
        return True
    fits = checking_bytes(size_of(case, channels), len(channels)) <= room
    return fits and check_case(table, case, channels, lambda _, __: None).problem is not None


class PreparedCases(Generic[T]):
    """Checks a dataset's cases and preprocesses them for training, reusing those that an earlier process has cached.

    Args:
        plan: the job.
        cache_folder: the folder for a new `Cache`, or an existing cache whose space is shared with other arrays.
        footprint: estimates the memory that a case takes.
        prepare: makes the arrays of a case.
        wrap: builds the object that is returned for a case, from its reader and its arrays. It must not hold on to the
            arrays.
        folders: the number of folders that will be checked. There are several only when a baseline model trains on the
            data of all sites.
    """

    def __init__(
        self,
        plan: Plan,
        cache_folder: Path | Cache | None,
        footprint: Callable[[ScanSize, Plan], Footprint],
        prepare: Callable[[CaseTable, Scan], Arrays],
        wrap: Callable[[CaseReader, Arrays], T],
        folders: int = 1,
    ) -> None:
        self._plan = plan
        self._channels = wanted_channels(plan.data)
        self._cache = cache_folder if isinstance(cache_folder, Cache) else Cache(cache_folder)
        self._footprint = footprint
        self._prepare = prepare
        self._wrap = wrap
        self._folders_left = folders
        self._entries: list[_Entry[T]] = []

    def warn_of_uncached(self) -> None:
        """Log the number of cases for which the cache had no room, if there are any."""
        splits = [each.split for each in self._entries if each.uncached]
        if splits:
            slowed = "training" if Split.TRAINING in splits else "scoring"
            text = "the cache has no room for %d cases, which slows %s; %s"
            _log.warning(text, len(splits), slowed, self._cache.remedy())

    def load(
        self, dataset: Dataset, threads: int, check_folder: Callable[[CaseTable], None] | None = None
    ) -> CheckedDataset[T]:
        """Check, preprocess and split a dataset's cases. The cache takes the training cases first.

        `check_folder` can refuse the cases before any is read.

        Raises:
            RefusedError: MEMORY_LIMIT_TOO_LOW, or as `Dataset.check`.
        """
        entries: list[_Entry[T]] = []

        def read(table: CaseTable) -> list[Checked[T]]:
            if check_folder:
                check_folder(table)
            entries.extend(self._enter(table, preview_splits(dataset.draw_unread())))
            if self._plan.rounds.count:
                self._warn_of_shortage(entries)
            return self._check_all(table, entries, threads)

        with one_torch_thread():
            checked = dataset.check(read)
            self._erase_excluded(entries, checked)
            self._cache_moved(entries, checked)
        return checked

    def check(self, table: CaseTable, threads: int) -> list[Checked[T]]:
        """Check and preprocess the cases of a folder without regard to their split, and return the result for each.

        Raises:
            RefusedError: MEMORY_LIMIT_TOO_LOW, before any scan is preprocessed.
        """
        entries = self._enter(table, {case.name: Split.TRAINING for case in table.cases})
        with one_torch_thread():
            return self._check_all(table, entries, threads)

    @property
    def _keeps_files(self) -> bool:
        # A researcher's own code may load several times or in several processes, which would delete each other's files.
        return self._cache.is_lasting and self._plan.model.is_built_in

    def _enter(self, table: CaseTable, splits: Mapping[str, Split]) -> list[_Entry[T]]:
        """Choose the cases to cache from their headers and expected splits, and delete all other cached cases."""
        entries: list[_Entry[T]] = []
        for case in table.cases:
            footprint = self._footprint(size_of(case, self._channels), self._plan)
            entries.append(_Entry(table, case, splits.get(case.name, Split.UNUSED), footprint))
        count = int(self._plan.training.cache_rate * len(entries))
        chosen = sorted(entries, key=lambda each: each.priority)[:count]
        for entry, key in zip(chosen, self._keys_of(table, [each.case for each in chosen]), strict=True):
            entry.key = key
        held_out = [each for each in chosen if each.split != Split.TRAINING]
        for entry in held_out:
            entry.spared_cases = math.ceil(_MOVING_SHARE * len(held_out))
        self._entries += entries
        self._folders_left -= 1
        self._delete_unused()
        _check_memory(table, self._channels, [each.footprint for each in entries])
        return entries

    def _delete_unused(self) -> None:
        if self._folders_left <= 0:
            self._cache.keep_only({each.key for each in self._entries if each.key})

    def _warn_of_shortage(self, entries: Sequence[_Entry[T]]) -> None:
        """Log a warning if the training cases may exceed the cache. The job goes on, however slowly."""
        chosen = [each for each in entries if each.key is not None]
        # Headers give only an upper bound, because air and empty borders take no room.
        need = sum(each.footprint.disk for each in chosen if each.split == Split.TRAINING)
        room = self._cache.capacity()
        if need > room:
            text = "%s: the preprocessed training scans need up to %.1f GiB, and the cache holds %.1f GiB; %s"
            remedy = self._cache.remedy(sum(each.footprint.disk for each in chosen))
            _log.warning(text, Reason.CACHE_TOO_SMALL.value, need / 2**30, room / 2**30, remedy)

    def _check_all(self, table: CaseTable, entries: Sequence[_Entry[T]], threads: int) -> list[Checked[T]]:
        needs = [each.footprint.preparing for each in entries]
        order = sorted(range(len(entries)), key=lambda position: entries[position].priority)
        # A researcher's own code may run in several processes, which share the pod's memory.
        memory = self._cache.preparation_budget() if self._plan.model.is_built_in else None
        return check_each(table, lambda position: self._check_case(entries[position]), needs, threads, order, memory)

    def _check_case(self, entry: _Entry[T]) -> Checked[T]:
        """Check and preprocess a case, or take it from the cache."""
        folder, case = entry.folder, entry.case
        if entry.key and (found := self._cache.find(entry.key)):
            stored, facts = found
            recalled: Facts = decode(Facts, facts["checked"])
            return recalled.as_checked(case, self._wrap(CaseReader(stored), stored()))
        home = folder.home_of(case)
        checked: Checked[Any] = check_case(folder, case, self._channels, lambda _, scan: self._prepare(home, scan))
        if checked.kept is None:
            return checked
        without_arrays = replace(checked, kept=None)
        reader = CaseReader(partial(self._prepare_again, entry, without_arrays), entry.footprint.preparing)
        if entry.key is not None:
            facts = {"checked": encode(Facts, Facts.of(folder, checked)).decode()}
            if read := self._cache.keep(checked.kept, entry.key, facts, entry.spared_cases):
                reader = CaseReader(read)
            else:
                entry.uncached = (reader, facts)
        return cast("Checked[T]", replace(checked, kept=self._wrap(reader, checked.kept)))

    def _erase_excluded(self, entries: Sequence[_Entry[T]], checked: CheckedDataset[T]) -> None:
        """Delete the files of cases that reading has shown to be copies, such as of a patient who has opted out."""
        allowed = {each.case.name for each in checked.read}
        for entry in entries:
            if entry.case.name not in allowed:
                entry.key = None
                entry.uncached = None
        self._delete_unused()

    def _cache_moved(self, entries: Sequence[_Entry[T]], checked: CheckedDataset[T]) -> None:
        """Give the spared room to the cases that were expected to be held out, and train after all."""
        if not any(each.uncached or each.key is None for each in entries):
            return
        splits = preview_splits(checked)
        has_room = True
        for entry in entries:
            expected = entry.split
            entry.split = splits.get(entry.case.name, Split.UNUSED)
            has_moved = entry.split == Split.TRAINING and expected != Split.TRAINING
            if not (has_moved and has_room and entry.uncached):
                continue
            reader, facts = entry.uncached
            if read := self._cache.keep(reader.read(), entry.key or "", facts):
                reader.read = read
                reader.nbytes = 0
                entry.uncached = None
            else:
                has_room = False

    def _prepare_again(self, entry: _Entry[T], checked: Checked[Any]) -> Arrays:
        folder, case = entry.folder, entry.case
        with one_torch_thread():  # sums depend on the number of threads
            scan = read_case(folder, case, self._channels)
            is_scored = self._plan.model.is_built_in and entry.split != Split.TRAINING
            if is_scored and not has_same_voxels(folder, scan, checked):
                # The trainer restarts the program, which reports the change to the gateway before a score leaves.
                raise RuntimeError("a held-out case has changed, so the data must be read again")
            return self._prepare(folder.home_of(case), scan)

    def _keys_of(self, table: CaseTable, cases: Sequence[Case]) -> list[str]:
        """Return each case's cache key, which is a digest of everything that the preprocessed case depends on.

        The keys are empty if the cache does not survive a restart, or if the job runs the researcher's own code.
        """
        if not self._keeps_files:
            return [""] * len(cases)
        job = self._plan.digest()
        keys = ((case.name, key_of_case(table, case, self._channels)) for case in cases)
        return [digest_of(job, name, key).hex() if key else "" for name, key in keys]
