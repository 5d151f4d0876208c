"""Compute a job's privacy guarantees at one site, from the same rules that the gateway and the trainer enforce."""

from __future__ import annotations

import math
from dataclasses import dataclass

from fedward_cli.privacy.guarantee import Guarantee, Scope
from fedward_node.gateway.budgets.accounting import gaussian_cost
from fedward_node.gateway.limits.disclosure import Allowance
from fedward_node.gateway.limits.quota import most_updates
from fedward_operator.api.policy import Exported, Privacy, SitePolicySpec
from fedward_operator.hub.masking import Unmasked
from fedward_protocol.plan import GaussianNoise, Plan
from fedward_protocol.privacy import shared_noise
from fedward_protocol.privacy.gaussian import gaussian_epsilon, gaussian_mu
from fedward_protocol.privacy.loss import Loss, gaussian_loss, held_out_loss, training_loss
from fedward_protocol.privacy.utility import training_patients

_NO_RULES = Privacy(min_cases=0)
"""Stands for a policy that is not known, so that no protection is claimed for it."""


@dataclass(frozen=True, slots=True)
class Account:
    """The privacy protection of a job at one site. A privacy loss is None if the job lacks that kind of noise.

    Attributes:
        allowance: The gateway's rules for what may leave the site in this job.
        privacy: The privacy section of the site's policy for the job's dataset.
        share: What the site sends to the hub about the dataset each day, such as "counts" or "statistics"; None if the
            policy is not known.
        is_foreign: The job runs the researcher's own code, so `training` and `held_out` cannot be verified.
        whole_site: The privacy loss of the site's whole dataset through its updates, given the gateway's noise.
        training: The privacy loss of a training patient, given the trainer's noise.
        held_out: The privacy loss of a validation or test patient, given the noise on the scores.
        has_open_network: Whether a network policy lets pods with patient data reach more than the gateway.
        declares_patients: Whether the dataset declares the patient of every case; None if that is not known.
        is_policy_known: Whether the site's policy was read. Otherwise `allowance` and `privacy` lack its rules.
        unmasked: Why the job's updates are not masked, if that is known.
    """

    plan: Plan
    allowance: Allowance
    privacy: Privacy
    share: str | None
    is_foreign: bool
    whole_site: Loss | None
    training: Loss | None
    held_out: Loss | None
    has_open_network: bool = False
    declares_patients: bool | None = None
    is_policy_known: bool = True
    unmasked: Unmasked | None = None

    @property
    def unit(self) -> str:
        """What `training` and `held_out` are known to hold for: a "patient", or only a "case"."""
        return "patient" if self.declares_patients else "case"

    def guarantee_of(self, scope: Scope, loss: Loss) -> Guarantee:
        """Return the statement that belongs to one of this account's losses."""
        shared = shared_noise.settings_of(self.plan) if scope is Scope.TRAINING else None
        return Guarantee(scope, loss, self.unit, shared.colluding_sites if shared else 0)

    @property
    def guarantees(self) -> list[Guarantee]:
        """The guarantee for the updates and that for the scores, each only if it is a meaningful one."""
        found = []
        if self.training and self.protects_training:
            found.append(self.guarantee_of(Scope.TRAINING, self.training))
        elif self.whole_site and self.protects_site:
            found.append(self.guarantee_of(Scope.SITE, self.whole_site))
        if self.held_out and self.protects_held_out and self.sends_scores:
            found.append(self.guarantee_of(Scope.HELD_OUT, self.held_out))
        return found

    @property
    def caveats(self) -> list[str]:
        """The distinct caveats of `guarantees`."""
        return sorted({each.caveat for each in self.guarantees} - {""})

    @property
    def may_bypass_gateway(self) -> bool:
        """Whether the researcher's own code runs in pods whose network lets it send data past the gateway.

        Such data would be neither filtered nor audited. Fedward's own programs connect only to the gateway.
        """
        return self.is_foreign and self.has_open_network

    @property
    def sends_updates(self) -> bool:
        return self.allowance.has_updates and self.plan.rounds.count > 0

    @property
    def sends_scores(self) -> bool:
        allowance = self.allowance
        return allowance.has_scores and bool(allowance.noise or allowance.most_metrics or allowance.most_classes)

    @property
    def sums_test(self) -> bool:
        return self.allowance.sums_test(self.plan)

    @property
    def sends_subgroups(self) -> bool:
        return self.sends_scores and bool(self.allowance.subgroups)

    @property
    def sends_training_error(self) -> bool:
        """Whether the mean training loss leaves the site. The built-in tasks withhold it in a private job."""
        if self.plan.training.differential_privacy and not self.allowance.has_exact_scores:
            return False  # the gateway removes it
        return self.sends_updates and (self.is_foreign or self.training is None)

    @property
    def sends_vote(self) -> bool:
        """Whether updates carry a vote on `training.largestComponent`. Own code may vote in a private job too."""
        may_vote = self.is_foreign and bool(self.plan.training.largest_component)
        return self.sends_updates and (self.plan.has_component_vote or may_vote)

    @property
    def sends_exact_vote(self) -> bool:
        """Whether updates carry the site's vote on `training.largestComponent` without enough gateway noise.

        The vote reveals whether keeping only the largest component helps on the site's validation patients.
        """
        return self.sends_vote and not self.protects_site

    @property
    def scores_exact_layers(self) -> bool:
        """Whether the site sends the scores of a model whose site-specific layers have no privacy guarantee.

        These layers (`model.local`) never pass the gateway's filters, so only noise in training can protect them.
        """
        return self.sends_updates and self.sends_scores and bool(self.plan.model.local) and not self.protects_training

    @property
    def protects_site(self) -> bool:
        return self.whole_site is not None and self.whole_site.is_meaningful and not self.may_bypass_gateway

    @property
    def protects_training(self) -> bool:
        return self.training is not None and self.training.is_meaningful and not self.is_foreign

    @property
    def protects_held_out(self) -> bool:
        return self.held_out is not None and self.held_out.is_meaningful and not self.is_foreign

    def epsilon_with_repeats(self, loss: Loss) -> float:
        """Return the ε that a privacy loss can reach if the hub repeats rounds; infinite if no bound is known."""
        budget = self.privacy.budget if loss is self.whole_site else self.privacy.patient_budget
        if budget and loss is self.whole_site and budget.delta > loss.delta:
            budget = None  # the gateway enforces it at its own δ, at which the same noise gives a smaller ε
        limit = budget.epsilon if budget else math.inf
        is_gaussian = loss is self.held_out or (loss is self.training and self.plan.model.sums_all_patients)
        if budget and is_gaussian:  # the patients' budget is enforced at its own δ too
            limit = gaussian_epsilon(gaussian_mu(budget.epsilon, budget.delta), loss.delta)
        return min(loss.of_repeats or math.inf, limit)


def account_of(
    plan: Plan,
    site: str,
    policy: SitePolicySpec | None,
    *,
    image: str | None = None,
    patients: int | None = None,
    has_open_network: bool = False,
    declares_patients: bool | None = None,
    unmasked: Unmasked | None = None,
) -> Account:
    """Compute the privacy protection of a job at one site.

    Args:
        policy: The site's policy for the job's dataset. Without one, only the job's own protection counts.
        image: The researcher's trainer image, if the job names one.
        patients: The number of patients in the site's whole dataset, if they were counted.
        has_open_network: The site reports a network policy that opens its pods.
        declares_patients: Whether the dataset declares the patient of every case, if that is known.
        unmasked: Why the job's updates are not masked, if that is known.
    """
    allowance = allowance_of(plan, site, policy)
    dataset = policy.dataset(plan.data.dataset) if policy else None
    whole_site = training = None
    if allowance.has_updates and plan.rounds.count:
        repeats = most_updates(plan) / plan.rounds.count
        whole_site = _loss_of_filters(plan, allowance, repeats)
        training = training_loss(plan, training_patients(plan, patients) if patients else None, repeats)
    return Account(
        plan=plan,
        allowance=allowance,
        privacy=policy.privacy if policy else _NO_RULES,
        share=dataset.share if dataset else None,
        is_foreign=plan.model.runs_foreign_code(image),
        whole_site=whole_site,
        training=training,
        held_out=held_out_loss(plan),
        has_open_network=has_open_network,
        declares_patients=declares_patients,
        is_policy_known=policy is not None,
        unmasked=unmasked,
    )


def allowance_of(plan: Plan, site: str, policy: SitePolicySpec | None) -> Allowance:
    """Return the gateway's rules for what may leave a site in this job.

    Without a policy, only the job's own settings count.
    """
    privacy = policy.privacy if policy else _NO_RULES
    export = policy.export if policy else Exported()
    return Allowance.of(
        plan,
        site,
        min_cases=privacy.min_cases,
        required_filters=privacy.required_filters,
        limits=privacy.evaluation,
        exports=export.metrics,
        crash_place=bool(export.crash_place),
        has_budget=privacy.budget is not None or privacy.patient_budget is not None,
        needs_noise=privacy.needs_noisy_scores,
    )


def _loss_of_filters(plan: Plan, allowance: Allowance, repeats: float) -> Loss | None:
    """Return the smallest privacy loss that any of the gateway's Gaussian noise filters gives; None if there is none.

    The bound holds between any two updates, so it also covers a change of a patient's diagnosis.
    """
    losses = []
    for rule in allowance.filters:
        if isinstance(rule, GaussianNoise):
            mu = math.sqrt(gaussian_cost(rule, plan.rounds.count).gaussian)
            losses.append(gaussian_loss(mu, rule.delta, mu_of_change=mu, repeats=repeats))
    return min(losses, key=lambda each: (each.has_large_delta, each.epsilon), default=None)
