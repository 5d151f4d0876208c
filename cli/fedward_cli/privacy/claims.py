"""Describe a job's privacy protection at one site in sentences: what is guaranteed, with which ε, and what is not."""

from __future__ import annotations

from collections.abc import Iterator

from fedward_cli.privacy.account import Account
from fedward_cli.privacy.guarantee import Guarantee, Scope
from fedward_cli.privacy.wording import WHOLE_SITE, change_of, collusion, flaw_of, joined, shown, summed_sites
from fedward_cli.tasks import commands_of
from fedward_protocol.privacy import shared_noise
from fedward_protocol.privacy.loss import MEANINGFUL_EPSILON, Loss

_SHARED = {"counts": "the dataset's daily count", "statistics": "the dataset's daily statistics"}


def guarantee(account: Account) -> str:
    """Return a short statement on which of a job's outputs have a privacy guarantee at a site, and which have none."""
    if account.may_bypass_gateway:
        return (
            "This job runs custom code that may send data past your gateway, so nothing limits what it reveals about "
            "a patient, even images and names."
        )
    bounded = joined([f"what {each}" for each in _bounded(account)])
    unbounded = f"nothing limits what can be learnt about a patient from {joined(list(_unbounded(account)))}"
    if account.is_foreign:
        link = f"; your gateway limits {bounded}, but" if bounded else ", so"
        return f"This job runs custom code{link} {unbounded}. That includes images and names."
    start = "This job sends no scans, label files or patient names"
    if bounded:
        return f"{start}, and noise limits {bounded}. However, {unbounded}."
    return f"{start}. However, {unbounded}. That includes whether they took part, and their diagnosis."


def _bounded(account: Account) -> Iterator[str]:
    stated = ""
    for each in account.guarantees:
        released = "scores" if each.scope is Scope.HELD_OUT else "planned updates"
        whom = "your patients" if each.scope is Scope.SITE else each.whom
        figures = "the same ε" if each.figures == stated else each.figures
        yield f"its {released} reveal about {whom}{each.condition} ({figures})"
        stated = each.figures


def _unbounded(account: Account) -> Iterator[str]:
    if account.sends_updates and not (account.protects_training or account.protects_site):
        yield "its updates"
    elif account.sends_exact_vote:
        yield "its vote on post-processing"
    if account.sends_scores and not account.protects_held_out:
        yield "its scores"
    elif account.scores_exact_layers:
        yield "its local layers (through the scores)"
    if account.sends_training_error:
        yield "its training loss"
    yield from Guarantee.OUTSIDE
    if account.share in _SHARED:
        yield _SHARED[account.share]
    if account.plan.model.initial:
        yield "the supplied weights"


def privacy_loss(account: Account) -> list[str]:
    """Return a phrase for each group of patients that states its ε, or that its privacy loss is not bounded."""
    if account.may_bypass_gateway:
        return ["not bounded, because no filter or budget covers what is sent past your gateway"]
    parts = []
    if loss := account.whole_site:
        budget = account.privacy.budget
        parts.append(f"for {WHOLE_SITE} {_rated(loss, _repeats(loss, budget.epsilon if budget else None))}")
    if loss := account.training:
        details = (change_of(loss), _against_the_hub(account, loss))
        whom = account.guarantee_of(Scope.TRAINING, loss).whom
        parts.append(f"for {whom} {_rated(loss, *details)}{_if_foreign(account)}")
    if account.sends_updates and not parts:
        parts.append("no guaranteed limit for training patients")
    if (loss := account.held_out) and account.sends_scores:
        whom = account.guarantee_of(Scope.HELD_OUT, loss).whom
        parts.append(f"for {whom} {_rated(loss, change_of(loss))}{_if_foreign(account)}")
    elif account.sends_scores:
        parts.append(
            "no guaranteed limit for validation and test patients, whose scores do not count towards any privacy budget"
        )
    if loss := account.training or (account.held_out if account.sends_scores else None):
        parts.append(account.guarantee_of(Scope.TRAINING, loss).neighbours)
    return parts or ["neither updates nor scores leave"]


def _rated(loss: Loss, *details: str) -> str:
    return f"{shown(loss)}{'' if loss.is_meaningful else ', which is no guarantee'} ({'; '.join(details)})"


def _against_the_hub(account: Account, loss: Loss) -> str:
    """Return a phrase on how large a training patient's ε can get if the hub repeats rounds or colludes with sites."""
    if shared := shared_noise.settings_of(account.plan):
        alone = shared_noise.epsilon_alone(account.plan)
        return f"this holds if {collusion(shared.colluding_sites)}; if all do, ε = {alone:.3g}"
    return _repeats(loss, account.epsilon_with_repeats(loss) if account.privacy.patient_budget else None)


def _repeats(loss: Loss, budget: float | None) -> str:
    if budget is not None and (loss.of_repeats is None or budget < loss.of_repeats):
        return "your budget limits repeated rounds"
    return f"{'more' if loss.of_repeats is None else f'{loss.of_repeats:.3g}'} if the hub repeats rounds"


def _if_foreign(account: Account) -> str:
    return ", as the custom code claims; your gateway cannot check that" if account.is_foreign else ""


def risks(account: Account) -> Iterator[str]:
    """Yield how the job could reveal something about a patient, the gravest first."""
    plan = account.plan
    if account.is_foreign:
        yield (
            "Custom code runs on your data. It can read the whole folder, ignore opt-outs, and hide data in what "
            "is sent. Have an expert review it before you approve."
        )
    if account.sends_scores and account.held_out is None:
        remedy = "" if account.is_foreign else ". Only noise does (evaluation.noise), which a patientBudget requires"
        facts = "diagnosis and subgroups" if account.sends_subgroups else "diagnosis"
        change = "one opt-out, or in their subgroups" if account.sends_subgroups else "one opt-out"
        yield (
            "Scores are sent without noise, so a specially crafted model can single out a validation or test patient "
            f"and reveal their {facts}. So can comparing two jobs that differ by {change}. Even with the same "
            "patients, two jobs can reveal one patient's score. A minimum group size (minCases) does not prevent "
            f"this{remedy}."
        )
    yield from _flaws(account)
    if account.declares_patients is False:
        yield from account.caveats
    if account.sends_updates and not (account.protects_training or account.protects_site):
        yield from _risks_of_updates(account)
    if plan.model.initial:
        yield (
            "The job starts from supplied weights. Fedward cannot check them, or limit what they reveal about patients."
        )
    if account.sends_updates:
        yield from _risks_of_other_sites(account)


def large_epsilons(account: Account) -> Iterator[str]:
    """Yield a warning if an ε that is small enough to be a guarantee becomes too large under harsher assumptions.

    These are that a patient's diagnosis is changed, that the hub repeats rounds, or that all other sites collude.
    """
    losses = [account.whole_site, account.training, account.held_out if account.sends_scores else None]
    meaningful = [loss for loss in losses if loss and loss.is_meaningful]
    further = [("for a changed diagnosis", loss.of_change) for loss in meaningful]
    further += [
        ("if the hub repeats rounds", account.epsilon_with_repeats(loss)) for loss in meaningful if loss.of_repeats
    ]
    if account.protects_training and shared_noise.settings_of(account.plan):
        further.append(("if all other sites collude", shared_noise.epsilon_alone(account.plan)))
    large = [f"{epsilon:.3g} {when}" for when, epsilon in further if epsilon and epsilon > MEANINGFUL_EPSILON]
    if large:
        yield (
            f"ε is {joined(list(dict.fromkeys(large)))}. Above {MEANINGFUL_EPSILON:g}, ε gives no meaningful "
            "protection."
        )


def task_cautions(account: Account) -> list[str]:
    """Return the built-in task's own warnings about what its updates reveal, unless noise protects the updates."""
    commands = commands_of(account.plan)
    is_exposed = account.sends_updates and not (account.protects_training or account.protects_site)
    return commands.cautions(account.plan) if commands and is_exposed else []


def _flaws(account: Account) -> Iterator[str]:
    losses = {"training patients": account.training, WHOLE_SITE: account.whole_site}
    if account.sends_scores:
        losses["validation and test patients"] = account.held_out
    for whom, loss in losses.items():
        if loss is not None and (flaw := flaw_of(loss)):
            yield f"The noise for {whom} is no guarantee: {flaw}."


def _risks_of_updates(account: Account) -> Iterator[str]:
    if cautions := task_cautions(account):
        yield from cautions
        return
    seen = "Even a sum of updates" if account.allowance.is_masked else "An update"
    yield (
        f"{seen} without enough noise can reveal that a patient took part, and at worst parts of images. Only "
        "differential privacy limits this risk."
    )


def _risks_of_other_sites(account: Account) -> Iterator[str]:
    plan = account.plan
    sites = len(plan.training_sites)
    if shared_noise.settings_of(plan):
        yield (
            f"Your site adds 1/{shared_noise.noise_parts(plan)} of the noise's variance. Your patients rely on the "
            "other sites for the rest: check that they are real, independent hospitals."
        )
    elif account.allowance.is_masked and plan.rounds.quorum < sites:
        yield (
            f"The hub can read a sum of {summed_sites(plan.rounds.quorum, sites)}, so comparing the rounds with "
            "and without your site can approximate your update. rounds.quorum: 100% prevents this within a job."
        )
    if sites == 2:
        yield "Only two sites train, so the other one can compute your updates."
