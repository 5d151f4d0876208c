"""Decide whether the training sites add their tests in a secure sum. They do wherever that can work, and adds cells."""

from __future__ import annotations

from collections.abc import Collection
from enum import Enum, auto

from fedward_autoconfig.spec.capabilities import ALL_CAPABILITIES, Capabilities, Capability
from fedward_operator.api.job import FederatedJobSpec
from fedward_operator.hub.masking import Trainers, aggregation_of
from fedward_protocol.plan import Ancestor, Data, secure_quorum
from fedward_protocol.plan.evaluation import training_sites


class Unsummed(Enum):
    """Why a job's tests are not added in a secure sum."""

    PROGRAM = auto()
    NOISE = auto()
    NO_TEST = auto()
    NO_TRAINING = auto()
    NO_MIN_CASES = auto()
    FEW_SITES = auto()
    UNMASKED = auto()
    FOLDS = auto()
    OWN_IMAGE = auto()
    OLD_SITE = auto()


_REMEDIES = {
    Unsummed.FEW_SITES: "train at three or more hospitals",
    Unsummed.UNMASKED: "use secure aggregation",
    Unsummed.FOLDS: "set data.testFraction instead of folds",
    Unsummed.OWN_IMAGE: "use no own image",
    Unsummed.OLD_SITE: "upgrade the sites of the last release",
}


def why_unsummed(
    spec: FederatedJobSpec, sites: Collection[str], trainers: Trainers, capabilities: Capabilities = ALL_CAPABILITIES
) -> tuple[Unsummed, ...]:
    """Return every reason for which a job's tests are not added in a secure sum; none if they are."""
    nsites = len(training_sites(sites, spec.evaluation))
    has_few_sites = nsites < secure_quorum(nsites)
    is_masked = aggregation_of(spec, sites, trainers).is_secure
    applies = {
        Unsummed.PROGRAM: spec.built_in_task is None,
        Unsummed.NOISE: spec.evaluation.noise is not None,
        Unsummed.NO_TEST: not spec.data.test_share,
        Unsummed.NO_TRAINING: spec.rounds.count == 0 or not nsites,
        Unsummed.NO_MIN_CASES: trainers.release_small_groups,
        Unsummed.FEW_SITES: has_few_sites,
        # With enough sites, a job is masked unless it turns that off.
        Unsummed.UNMASKED: spec.aggregation.turns_masking_off if has_few_sites else not is_masked,
        Unsummed.FOLDS: spec.data.fold is not None,
        # An own image may be of the last release, which cannot read such a plan.
        Unsummed.OWN_IMAGE: bool(spec.image),
        Unsummed.OLD_SITE: capabilities.is_ruled_out(Capability.SUMMED_TESTS),
    }
    return tuple(cause for cause, holds in applies.items() if holds)


def remedies_for(causes: Collection[Unsummed]) -> list[str]:
    """Return the steps that together bring a secure sum of the tests; none if that would take another kind of job."""
    if not _REMEDIES.keys() >= set(causes):
        return []
    return [_REMEDIES[cause] for cause in causes]


def with_small_test(data: Data, sites: Collection[str], ancestors: Collection[Ancestor], *, is_summed: bool) -> Data:
    """Return a job's `data` section, in which `smallTest` is either true or absent.

    Args:
        data: The job's own section. It has the field if the job of `model.initial` had it.
        sites: The sites that train.
        ancestors: The jobs that have trained `model.initial`.
        is_summed: Whether the job's tests are added in a secure sum.
    """
    is_small = data.small_test
    if is_small is None:
        # With another draw, a site that has lost its cohort would test patients who trained the model.
        repeats_a_draw = any(site in ancestor.sites for ancestor in ancestors for site in sites)
        is_small = is_summed and not repeats_a_draw
    has_effect = data.fits_split and data.has_classes
    return data.model_copy(update={"small_test": (is_small and has_effect) or None})
