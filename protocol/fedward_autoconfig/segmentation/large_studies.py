"""Give a segmentation of many cases or labels a longer training, and keep its scoring a small part of the work."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence

from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.segmentation.augmentation import prediction_passes
from fedward_autoconfig.spec.draft import Draft
from fedward_autoconfig.training.samples import Samples
from fedward_protocol.datasets.patient_split import estimate_training
from fedward_protocol.datasets.statistics import Statistics
from fedward_protocol.findings import Finding, doubt
from fedward_protocol.plan import Plan
from fedward_protocol.plan.evaluation import FEWEST_CHECKED_CASES
from fedward_protocol.profiles import FEWEST_PROFILED_PATIENTS

_USUAL_CASES = {2: 1000, 3: 300}
"""The most 2D images and volumes for which the budget of a quick job is meant."""
_USUAL_LABELS = 8
_MAX_GROWTH = 24
"""The largest factor on that budget, which turns minutes on a CPU into hours."""
_SCORING_SHARE = 0.25
"""The comparison of the rounds and the label check together should cost at most this share of the training."""
_VALIDATION_PART = 0.7
"""The part of that cost that the comparison of the rounds may take."""
_FAST_GPU = 10
"""How many times faster a current GPU is assumed to train than the slow one for which the work is estimated.

Scoring hardly gains from it, because a CPU reads and resamples the scans, and measures distances between surfaces.
"""
_MIN_COMPARED = 3
_USUALLY_COMPARED = 5
_MIN_VALIDATED = 20
"""The fewest cases of all sites together by which a model is chosen."""
_MIN_PASSES = 10
"""A training is too short if its crops cover the scans fewer times than this."""


class LargeStudy:
    """The rules for a study that exceeds the usual numbers of cases or labels. They leave any other study alone.

    Args:
        case_work: The cost of predicting and scoring one case, in the unit of `Topology.work`.
    """

    def __init__(self, draft: Draft, pool: CombinedStatistics, case_work: float) -> None:
        self._draft = draft
        self._samples = Samples(draft, pool)
        self._size = _relative_size(list(pool.sites.values()), len(draft.get("data.regions") or ()))
        self._case_work = case_work
        # The label check does not predict the mirror image too.
        self._check_work = case_work / prediction_passes(draft)

    def growth(self, budget: float) -> float:
        """Return the factor on the compute budget of a quick job.

        It follows the study's size. It is larger if even the smallest samples would take too much of the time, as
        with many small sites, but it stays near 1 for a study that is barely large.
        """
        if self._size <= 1 or not self._draft.is_quick or self._draft.has_noise:
            return 1.0
        samples = self._samples
        validated = _MIN_COMPARED * samples.validated(samples.least_fraction(self._fewest_validated()))
        scoring = validated * self._case_work + samples.checked(FEWEST_CHECKED_CASES) * self._check_work
        needed = scoring / _SCORING_SHARE / budget
        return min(max(self._size, needed), self._size**2, _MAX_GROWTH)

    def choose_scoring(self, rounds: int, round_work: float) -> None:
        """Choose the samples, and how often the sites validate. `round_work` is the cost of a round's training."""
        if self._size <= 1:
            return
        draft = self._draft
        allowed = _SCORING_SHARE * rounds * round_work
        if not draft.is_quick:
            allowed /= _FAST_GPU
        affordable = _VALIDATION_PART * allowed / self._case_work
        every = draft.get("evaluation.every")
        compared = max(1, math.ceil(rounds / every)) if every else _USUALLY_COMPARED
        validated = self._samples.choose_validation(affordable / compared, self._fewest_validated())
        has_sample = (draft.get("evaluation.sampleFraction") or 1) < 1
        if has_sample or not draft.is_quick:
            compared = max(_MIN_COMPARED, int(affordable / validated))
            if draft.get("evaluation.early"):
                compared -= 1
            reason = (
                f"spaced so that validation takes a small share of the time, but runs about {_MIN_COMPARED} times "
                "or more"
            )
            every = draft.choose("evaluation.every", max(1, math.ceil(rounds / compared)), reason)
            compared = math.ceil(rounds / every)
        self._samples.choose_label_check((allowed - compared * validated * self._case_work) / self._check_work)

    def _fewest_validated(self) -> int:
        if self._draft.is_quick:
            return _MIN_VALIDATED
        # The sample also calibrates the checks of predictions, which takes enough good segmentations at one site.
        pool = self._samples.pool
        return round(2 * FEWEST_PROFILED_PATIENTS * pool.cases / pool.largest_site.patients)


def short_training_warning(plan: Plan, sites: Sequence[Statistics]) -> Iterator[Finding]:
    """Yield a warning if the training is too short to do a large dataset justice."""
    labels = len(plan.data.region_names)
    is_meant_to_be_short = not plan.rounds.count or plan.model.initial or plan.training.differential_privacy
    if is_meant_to_be_short or plan.model.is_probe or not sites or _relative_size(sites, labels) <= 1:
        return
    training = plan.training
    held_out = plan.data.validation_fraction + plan.data.test_share
    trained = needed = 0.0
    for site in sites:
        cases = estimate_training(site.cases, held_out)
        trained += training.local_steps * training.batch_size if training.local_steps else training.local_epochs * cases
        needed += cases * _crops_per_scan(plan, site)
    passes = plan.rounds.count * trained / needed
    if passes < _MIN_PASSES:
        yield doubt(
            f"this training is too short for {sum(site.cases for site in sites):,} cases: its patches cover the "
            f"scans about {passes:.2g} times, so treat the model as preliminary",
            "use full effort on GPUs, or add rounds",
        )


def _relative_size(sites: Sequence[Statistics], labels: int) -> float:
    """Return how many times a study exceeds the usual size. Labels count less than cases, as a crop shows several."""
    cases = sum(site.cases for site in sites) / _USUAL_CASES[len(sites[0].spacing)]
    return cases * math.sqrt(max(1, labels / _USUAL_LABELS))


def _crops_per_scan(plan: Plan, site: Statistics) -> float:
    training = plan.training
    shape = [length / step for length, step in zip(site.extent, training.spacing or site.spacing, strict=False)]
    if training.resize:
        shape = list(training.picture_size or training.patch)
    return math.prod(max(1.0, length / crop) for length, crop in zip(shape, training.patch, strict=False))
