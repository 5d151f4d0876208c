"""Decide whether a job's updates are masked. They are wherever that can work, unless the job says otherwise.

Nothing that the user has set is changed in order to mask, and neither is any other default.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from enum import StrEnum

from fedward_operator.api.job import FederatedJobSpec, quorum_of
from fedward_operator.api.policy import Schedule
from fedward_operator.schedules import have_common_time
from fedward_protocol.plan import Aggregation, Percentile, SparseVector, Training, secure_quorum
from fedward_protocol.plan.document import NO_WEIGHT_CAP
from fedward_protocol.plan.evaluation import training_sites

MAX_SITES = 128
"""The most sites with secure aggregation. Each one agrees on a mask with every other one in each round."""


class Unmasked(StrEnum):
    """Why a job's updates are not masked. A hub sends the code to the hospitals, whose review shows its `cause`."""

    TURNED_OFF = "TurnedOff"
    OWN_FOLDERS = "OwnFolders"
    FEW_SITES = "FewSites"
    MANY_SITES = "ManySites"
    ROBUST_RULE = "RobustRule"
    SPARSE_UPDATES = "SparseUpdates"
    SMALL_QUORUM = "SmallQuorum"
    OLD_SITE = "OldSite"  # only in stored jobs
    NO_COMMON_TIME = "NoCommonTime"

    @property
    def cause(self) -> str:
        """A clause that can follow "because"."""
        return _CAUSES[self]

    @classmethod
    def read(cls, code: str | None) -> Unmasked | None:
        """Return the member with this code; None for any other text."""
        return next((each for each in cls if each == code), None)


_CAUSES = {
    Unmasked.TURNED_OFF: "the job sets aggregation.secure: false",
    Unmasked.OWN_FOLDERS: "a run on your own folders has no other party",
    Unmasked.FEW_SITES: "fewer than three sites train",
    Unmasked.MANY_SITES: f"more than {MAX_SITES} sites train",
    Unmasked.ROBUST_RULE: "the job's robust aggregation rule needs the single updates",
    Unmasked.SPARSE_UPDATES: "the job's filters make the updates sparse, and a sum of those shows single sites' values",
    Unmasked.SMALL_QUORUM: "the job's quorum is too small; it must be at least three sites, and more than half",
    Unmasked.OLD_SITE: "a site ran version 0.12 when the job was planned",
    Unmasked.NO_COMMON_TIME: "the sites' schedules never overlap, so they are not connected at the same time",
}


@dataclass(frozen=True, slots=True)
class Trainers:
    """What decides about masking besides the job: the schedules of its training sites.

    Attributes:
        schedules: Those of the sites that have one.
        are_own_folders: The sites are only folders of the user who runs the job.
        release_small_groups: All are known to have no `minCases`, so that their tests need no secure sum.
    """

    schedules: tuple[Schedule, ...] = ()
    are_own_folders: bool = False
    release_small_groups: bool = False


CURRENT_TRAINERS = Trainers()
"""Hospitals that may always train."""


def why_unmasked(spec: FederatedJobSpec, sites: Collection[str], trainers: Trainers) -> Unmasked | None:
    """Return why a job's updates are not masked; None if they are, or if it has none."""
    nsites = len(training_sites(sites, spec.evaluation))
    rule = spec.aggregation
    if rule.is_secure or not _has_updates(spec, sites):
        return None
    private = spec.training.differential_privacy
    needs_masks = private is not None and private.shared_noise is not None
    applies = {
        Unmasked.TURNED_OFF: rule.turns_masking_off,
        Unmasked.OWN_FOLDERS: trainers.are_own_folders and not needs_masks,
        Unmasked.FEW_SITES: nsites < secure_quorum(nsites),
        Unmasked.MANY_SITES: nsites > MAX_SITES,
        Unmasked.ROBUST_RULE: not rule.needs_only_the_sum,
        Unmasked.SPARSE_UPDATES: any(map(_is_sparse, spec.privacy.filters)),
        Unmasked.SMALL_QUORUM: quorum_of(spec.rounds, nsites) < secure_quorum(nsites),
        # All sites count, and not only a quorum: the others would be left out of every round.
        Unmasked.NO_COMMON_TIME: not have_common_time(trainers.schedules),
    }
    return next((cause for cause, holds in applies.items() if holds), None)


def aggregation_of(spec: FederatedJobSpec, sites: Collection[str], trainers: Trainers) -> Aggregation:
    """Return the `aggregation` section of a job's plan, in which `secure` is either true or absent."""
    rule = spec.aggregation
    if not rule.needs_only_the_sum or rule.is_secure:
        return rule
    is_masked = _has_updates(spec, sites) and why_unmasked(spec, sites, trainers) is None
    return rule.model_copy(update={"secure": is_masked or None})


def without_default_cap(training: Training, rule: Aggregation) -> Training:
    """Return the `training` section of a plan in which masks change no site's weight."""
    if rule.is_secure and training.weight_cap is None:
        return training.model_copy(update={"weight_cap": NO_WEIGHT_CAP})
    return training


def _has_updates(spec: FederatedJobSpec, sites: Collection[str]) -> bool:
    return spec.rounds.count != 0 and bool(training_sites(sites, spec.evaluation))


def _is_sparse(rule: object) -> bool:
    return isinstance(rule, Percentile | SparseVector) and rule.keep < 1
