"""Choose the samples on which a large study compares its models and checks its labels, so that it mostly trains."""

from __future__ import annotations

from dataclasses import dataclass

from fedward_autoconfig.inputs.combined_statistics import CombinedStatistics
from fedward_autoconfig.spec.capabilities import Capability
from fedward_autoconfig.spec.draft import Draft
from fedward_protocol.datasets.validation_sample import USUAL_FRACTIONS, sample_size
from fedward_protocol.plan.evaluation import FEWEST_CHECKED_CASES


def choose_early_validation(draft: Draft) -> None:
    """Let a long training validate its first model, because the next validation may be hours away."""
    if not draft.is_quick and _compares_exact_scores(draft) and draft.can_use(Capability.EARLY_VALIDATION):
        draft.choose("evaluation.early", True, "an early validation shows whether the model is learning")


def _compares_exact_scores(draft: Draft) -> bool:
    return not draft.is_private and draft.get("evaluation.noise") is None and not draft.only_evaluates


@dataclass(frozen=True, slots=True)
class Samples:
    """Counts the cases that samples of various sizes cover at all sites together, and chooses the sizes."""

    draft: Draft
    pool: CombinedStatistics

    @property
    def can_validate(self) -> bool:
        """Whether the job may compare its models on a sample. A private job validates only once anyway."""
        return _compares_exact_scores(self.draft) and self.draft.can_use(Capability.VALIDATION_SAMPLE)

    def validated(self, fraction: float) -> float:
        """Estimate the cases of one validation with this `evaluation.sampleFraction`."""
        share = self.draft.held_out - self.draft.test_share
        return sum(
            sample_size(max(1, round(share * site.patients)), fraction) * site.cases / site.patients
            for site in self.pool.sites.values()
        )

    def checked(self, most: int) -> int:
        """Return the cases of the label check with this `evaluation.labelCheckCases`."""
        return sum(min(site.cases, most) for site in self.pool.sites.values())

    def least_fraction(self, fewest: int) -> float:
        """Return the smallest fraction of all validation cases that amounts to `fewest`; 1 if they are fewer."""
        return min((each for each in USUAL_FRACTIONS if each * self.validated(1) >= fewest), default=1.0)

    def choose_validation(self, affordable: float, fewest: int) -> float:
        """Choose the largest sample of at most `affordable` cases, but at least `fewest`. Return its cases."""
        fitting = [each for each in USUAL_FRACTIONS if self.validated(each) <= affordable]
        fraction = max([self.least_fraction(fewest), *fitting])
        if self.can_validate and self.validated(fraction) < self.validated(1):
            reason = (
                f"checkpoints are compared on about {self.validated(fraction):,.0f} of {self.validated(1):,.0f} "
                "validation cases; the final model is evaluated on all of them"
            )
            self.draft.choose("evaluation.sampleFraction", fraction, reason)
        return self.validated(self.draft.get("evaluation.sampleFraction") or 1)

    def choose_label_check(self, affordable: float, fewest: int = FEWEST_CHECKED_CASES) -> None:
        """Limit a quick job's label check to `affordable` cases in all, but to no fewer than `fewest` at a site."""
        draft = self.draft
        is_needed = draft.is_quick and max(affordable, self.checked(fewest)) < self.pool.cases
        if not is_needed or draft.only_evaluates or not draft.can_use(Capability.LABEL_CHECK_SAMPLE):
            return
        most = fewest
        while self.checked(2 * most) <= affordable:
            most *= 2
        reason = f"labels are checked for only about {self.checked(most):,} of {self.pool.cases:,} cases"
        draft.choose("evaluation.labelCheckCases", most, reason)
