"""Prepare the cases of either task while they are checked, within the memory budget, and cache them.

MONAI's datasets would read every case a second time.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, Generic, cast

from fedward_autoconfig.footprint import TRAINER_BYTES, Footprint, ScanSize, checking_bytes
from fedward_imaging.datasets.cases import Case, Checked, Folder, T
from fedward_imaging.datasets.names import wanted_channels
from fedward_imaging.datasets.record.encoding import decode, encode
from fedward_imaging.datasets.record.versions import digest_of
from fedward_imaging.datasets.voxels.checks import check_case, check_each
from fedward_imaging.datasets.voxels.recorded_checks import Facts, key_of_case
from fedward_imaging.datasets.voxels.scans import Scan, read_case, size_of
from fedward_imaging.memory import memory_limit, memory_within_limit
from fedward_imaging.training.cache import Arrays, Cache, is_cached
from fedward_imaging.training.threads import one_torch_thread
from fedward_protocol.plan import Plan
from fedward_protocol.reasons import Reason, RefusedError

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class CaseReader:
    """A function, `read`, that returns the arrays of one preprocessed case, and the memory that it needs.

    Attributes:
        nbytes: the memory that each call takes; 0 if the case is in the cache.
    """

    read: Callable[[], Arrays]
    nbytes: int = 0


def preparing_bytes(folder: Folder, plan: Plan, footprint: Callable[[ScanSize, Plan], Footprint]) -> list[int]:
    """Return the memory that preparing each case takes, from the headers of its files.

    Raises:
        RefusedError: MEMORY_LIMIT_TOO_LOW if a usable case does not fit even alone.
    """
    channels = wanted_channels(plan.data)
    footprints = [footprint(size_of(case, channels), plan) for case in folder.cases]
    room = memory_within_limit()
    too_large = [(case, each.memory) for case, each in zip(folder.cases, footprints, strict=True) if each.memory > room]
    if not all(_is_unusable(folder, case, channels, room) for case, _ in too_large):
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
    return [each.preparing for each in footprints]


def _is_unusable(folder: Folder, case: Case, channels: Sequence[str], room: int) -> bool:
    """Return whether a case is unusable, for example unlabelled or unreadable, so that it will never be prepared.

    Its files are read to find out only if that takes at most `room` bytes of memory.
    """
    if folder.has_masks and not case.is_labelled:
        return True
    fits = checking_bytes(size_of(case, channels), len(channels)) <= room
    return fits and check_case(folder, case, channels, lambda _, __: None).problem is not None


class PreparedCases(Generic[T]):
    """Checks a dataset's cases and prepares them for training, reusing those that an earlier process has cached.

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
        prepare: Callable[[Folder, Scan], Arrays],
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
        self._keys: set[str] = set()
        self._uncached: list[Case] = []

    def warn_of_uncached(self) -> None:
        """Log the number of cases for which the cache had no room, if there are any."""
        if count := len(self._uncached):
            _log.warning("the cache has no room for %d cases, which slows training; %s", count, self._cache.remedy())

    def check(self, folder: Folder, threads: int) -> list[Checked[T]]:
        """Check the cases of a dataset, prepare them for training, and return the result for each.

        Once the last of the expected datasets is reached, cached cases that none of them uses are deleted.

        Raises:
            RefusedError: MEMORY_LIMIT_TOO_LOW, before any scan is prepared.
        """
        rate = self._plan.training.cache_rate
        chosen = [position for position in range(len(folder.cases)) if is_cached(position, rate)]
        keys = dict(zip(chosen, self._keys_of(folder, [folder.cases[each] for each in chosen]), strict=True))
        self._keys.update(keys.values())
        self._folders_left -= 1
        if self._folders_left <= 0:
            self._cache.keep_only(self._keys)
        needs = preparing_bytes(folder, self._plan, self._footprint)

        def check_one(position: int) -> Checked[T]:
            return self._check_case(folder, folder.cases[position], keys.get(position), needs[position])

        with one_torch_thread():
            return check_each(folder, check_one, needs, threads)

    def _check_case(self, folder: Folder, case: Case, key: str | None, nbytes: int) -> Checked[T]:
        """Check and prepare a case, or take it from the cache. With a `key` of None, it is not cached."""
        if key and (found := self._cache.find(key)):
            stored, facts = found
            recalled: Facts = decode(Facts, facts["checked"])
            return recalled.as_checked(case, self._wrap(CaseReader(stored), stored()))
        home = folder.home_of(case)
        checked: Checked[Any] = check_case(folder, case, self._channels, lambda _, scan: self._prepare(home, scan))
        if checked.kept is None:
            return checked
        reader = CaseReader(partial(self._prepare_again, folder, case), nbytes)
        if key is not None:
            facts = {"checked": encode(Facts, Facts.of(folder, checked)).decode()}
            if read := self._cache.keep(checked.kept, key, facts):
                reader = CaseReader(read)
            else:
                self._uncached.append(case)
        return cast("Checked[T]", replace(checked, kept=self._wrap(reader, checked.kept)))

    def _prepare_again(self, folder: Folder, case: Case) -> Arrays:
        with one_torch_thread():  # sums depend on the number of threads
            return self._prepare(folder.home_of(case), read_case(folder, case, self._channels))

    def _keys_of(self, folder: Folder, cases: Sequence[Case]) -> list[str]:
        """Return each case's cache key, which is a digest of everything that the prepared case depends on.

        The keys are empty if the cache does not survive a restart, or if the job runs the researcher's own code.
        """
        # A researcher's own code may load several times or in several processes, which would delete each other's files.
        if not (self._cache.is_lasting and self._plan.model.is_built_in):
            return [""] * len(cases)
        job = self._plan.digest()
        keys = ((case.name, key_of_case(folder, case, self._channels)) for case in cases)
        return [digest_of(job, name, key).hex() if key else "" for name, key in keys]
