"""Choose the samples on which a large study compares its models and checks its labels, so that it mostly trains."""

from __future__ import annotations

from dataclasses import dataclass

from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.spec.draft import Draft
from fedward_protocol.datasets.validation_sample import USUAL_FRACTIONS, sample_size
from fedward_protocol.plan.evaluation import FEWEST_CHECKED_CASES


def choose_early_validation(draft: Draft) -> None:
    """Let a long training validate its first model, because the next validation may be hours away."""
    if draft.is_quick or not _compares_exact_scores(draft):
        return
    draft.choose("evaluation.early", True, "an early validation shows whether the model is learning")


def _compares_exact_scores(draft: Draft) -> bool:
    """Return whether the job trains, and chooses its final model by validation scores without noise."""
    return not draft.is_private and draft.get("evaluation.noise") is None and not draft.only_evaluates


@dataclass(frozen=True, slots=True)
class Samples:
    """Chooses the sizes of the validation sample and of the label check.

    Each site draws its own sample, but time is spent on all of them. So the methods count cases over all sites.
    """

    draft: Draft
    pool: CombinedStatistics

    @property
    def can_validate(self) -> bool:
        """Whether the job may compare its models on a sample. A private job validates only once anyway."""
        return _compares_exact_scores(self.draft)

    def validated(self, fraction: float) -> float:
        """Estimate the number of cases that one validation scores with this `evaluation.sampleFraction`."""
        validation_share = self.draft.held_out - self.draft.test_share
        cases = []
        for site in self.pool.sites.values():
            # A sample is drawn by patient, and includes all cases of each.
            validation_patients = max(1, round(validation_share * site.patients))
            sampled_patients = sample_size(validation_patients, fraction)
            cases.append(sampled_patients * site.cases / site.patients)
        return sum(cases)

    def checked(self, most: int) -> int:
        """Return the number of cases whose labels are checked if `evaluation.labelCheckCases` is `most`."""
        return sum(min(site.cases, most) for site in self.pool.sites.values())

    def least_fraction(self, fewest: int) -> float:
        """Return the smallest usual fraction that samples at least `fewest` validation cases; 1 if none does."""
        all_cases = self.validated(1)
        large_enough = [fraction for fraction in USUAL_FRACTIONS if fraction * all_cases >= fewest]
        return min(large_enough, default=1.0)

    def choose_validation(self, affordable: float, fewest: int) -> float:
        """Choose `evaluation.sampleFraction`, and return the number of cases that one validation then scores.

        Args:
            affordable: The number of cases for which one validation has time. The sample is the largest that fits.
            fewest: The number of cases below which models cannot be compared. It takes precedence over `affordable`.
        """
        fraction = self.least_fraction(fewest)
        for candidate in USUAL_FRACTIONS:
            if self.validated(candidate) <= affordable:
                fraction = max(fraction, candidate)

        sampled_cases = self.validated(fraction)
        all_cases = self.validated(1)
        if self.can_validate and sampled_cases < all_cases:
            reason = (
                f"checkpoints are compared on about {sampled_cases:,.0f} of {all_cases:,.0f} "
                "validation cases; the final model is evaluated on all of them"
            )
            self.draft.choose("evaluation.sampleFraction", fraction, reason)
        # The draft is read again, because a fraction that the user has set wins over the choice.
        return self.validated(self.draft.get("evaluation.sampleFraction") or 1)

    def choose_label_check(self, affordable: float, fewest: int = FEWEST_CHECKED_CASES) -> None:
        """Choose `evaluation.labelCheckCases` for a quick job that has no time to check all its labels.

        Args:
            affordable: The number of cases, over all sites, for which the label check has time.
            fewest: The smallest limit for one site. It takes precedence over `affordable`.
        """
        draft = self.draft
        if not draft.is_quick:
            return
        if affordable >= self.pool.cases:
            return
        if self.checked(fewest) >= self.pool.cases:
            return  # even the smallest limit would leave out no case
        if draft.only_evaluates:
            return

        cases_per_site = fewest
        while self.checked(2 * cases_per_site) <= affordable:
            cases_per_site *= 2
        reason = f"labels are checked for only about {self.checked(cases_per_site):,} of {self.pool.cases:,} cases"
        draft.choose("evaluation.labelCheckCases", cases_per_site, reason)
