"""What bounds the information that a job takes from one site. Every number comes from the rule that enforces it."""

from __future__ import annotations

import math
from dataclasses import dataclass

from fedward_node.gateway.accounting import gaussian_cost
from fedward_node.gateway.disclosure import Allowance
from fedward_node.gateway.quota import most_updates
from fedward_operator.api.policy import Exported, Privacy, SitePolicySpec
from fedward_protocol.plan import GaussianNoise, Plan
from fedward_protocol.privacy.loss import Loss, gaussian_loss, held_out_loss, training_loss
from fedward_protocol.privacy.utility import training_patients


@dataclass(frozen=True, slots=True)
class Account:
    """A job at one site. A loss of None means that there is no such noise.

    Attributes:
        allowance: what the gateway enforces.
        privacy: of the policy, for the job's data set.
        share: what the site's operator sends of the data set; None if the policy is not known.
        is_foreign: the researcher's code runs, so `training` and `held_out` are only its claims.
        whole_site: through the updates, by the gateway's noise.
        training: of a training patient, by the trainer's noise.
        held_out: of a validation or test patient.
        has_open_network: a network policy allows pods with patient data more than the gateway.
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

    @property
    def may_bypass_gateway(self) -> bool:
        """Whether data can leave without filter or record. Fedward's own programs connect only to the gateway."""
        return self.is_foreign and self.has_open_network

    @property
    def sends_updates(self) -> bool:
        return self.allowance.has_updates and self.plan.rounds.count > 0

    @property
    def sends_scores(self) -> bool:
        allowance = self.allowance
        return allowance.has_scores and bool(allowance.noise or allowance.most_metrics or allowance.most_classes)

    @property
    def sends_subgroups(self) -> bool:
        return self.sends_scores and bool(self.allowance.subgroups)

    @property
    def sends_training_error(self) -> bool:
        """Whether the mean loss leaves, which the built-in tasks leave out of a private job."""
        return self.sends_updates and (self.is_foreign or self.training is None)

    @property
    def sends_exact_vote(self) -> bool:
        """Whether the updates have a vote of validation patients, which only the gateway's noise would cover."""
        return self.sends_updates and bool(self.plan.training.largest_component) and not self.protects_site

    @property
    def scores_exact_layers(self) -> bool:
        """Whether the scored model has local layers. These pass no filter, so only noise in training covers them."""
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
        """Return the ε to which repeated rounds can raise one of these losses. It is infinite if it is not known."""
        budget = self.privacy.budget if loss is self.whole_site else self.privacy.patient_budget
        if budget and loss is self.whole_site and budget.delta > loss.delta:
            budget = None  # the gateway enforces it at its own δ, at which the same noise gives a smaller ε
        return min(loss.of_repeats or math.inf, budget.epsilon if budget else math.inf)


def account_of(
    plan: Plan,
    site: str,
    policy: SitePolicySpec | None,
    *,
    image: str | None = None,
    patients: int | None = None,
    has_open_network: bool = False,
) -> Account:
    """Return the account of a job.

    Args:
        plan: the job.
        site: one of its sites.
        policy: with the terms of the job's data set; without one, only the job's own protection counts.
        image: the researcher's, if the job names one.
        patients: of the whole data set, if they were counted.
        has_open_network: the site reports a network policy that opens its pods.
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
        privacy=policy.privacy if policy else Privacy(),
        share=dataset.share if dataset else None,
        is_foreign=plan.model.runs_foreign_code(image),
        whole_site=whole_site,
        training=training,
        held_out=held_out_loss(plan),
        has_open_network=has_open_network,
    )


def allowance_of(plan: Plan, site: str, policy: SitePolicySpec | None) -> Allowance:
    """Return what the gateway will enforce; without a policy, the job's own protection."""
    privacy = policy.privacy if policy else Privacy()
    return Allowance.of(
        plan,
        site,
        min_cases=privacy.min_cases,
        required_filters=privacy.required_filters,
        limits=privacy.evaluation,
        exports=(policy.export if policy else Exported()).metrics,
    )


def _loss_of_filters(plan: Plan, allowance: Allowance, repeats: float) -> Loss | None:
    """Return the strongest guarantee of any filter. It holds for any two updates, so also for a changed diagnosis."""
    losses = []
    for rule in allowance.filters:
        if isinstance(rule, GaussianNoise):
            mu = math.sqrt(gaussian_cost(rule, plan.rounds.count).gaussian)
            losses.append(gaussian_loss(mu, rule.delta, mu_of_change=mu, repeats=repeats))
    return min(losses, key=lambda each: (each.has_large_delta, each.epsilon), default=None)
