"""What report and model card say about privacy, by the same rules as a hospital's review."""

from __future__ import annotations

from collections.abc import Iterator

from fedward_cli.privacy.guarantee import Scope
from fedward_cli.privacy.spent import UNPROTECTED, guarantee_of, patient_loss, score_loss, update_loss
from fedward_cli.privacy.wording import summed_sites
from fedward_cli.records import Network, Result, SiteResult
from fedward_cli.runs import Run
from fedward_cli.tasks import commands_of


def guarantee(site: SiteResult, result: Result) -> str:
    """Return the formal privacy guarantee of a site's updates."""
    if not site.nbytes_up:
        return "No update left this hospital."
    losses = {Scope.TRAINING: patient_loss(site, result.network or Network()), Scope.SITE: update_loss(site)}
    found = [guarantee_of(result, scope, loss) for scope, loss in losses.items() if loss]
    meaningful = [each for each in found if each.loss.is_meaningful]
    return (meaningful or found)[0].label if found else "None."


def notes(result: Result) -> Iterator[str]:
    """Yield sentences on the assumptions behind a run's privacy guarantees, and on what these do not cover."""
    network = result.network or Network()
    if network.is_secure:
        sites = sum(not site.is_external for site in result.sites)
        summed = f"a sum of {summed_sites(network.quorum, sites)}" if network.quorum else "their sum"
        yield (
            f"Secure aggregation hid the single updates, so the hub could read only {summed}. This alone is not a "
            "privacy guarantee for a patient."
        )
    if network.runs_foreign_code:
        yield (
            "The job has its own code or image. A hospital cannot check that such code limits each patient's "
            "contribution, so no patient-level ε is guaranteed."
        )
    elif loss := next(filter(None, (patient_loss(site, network) for site in result.sites)), None):
        training = guarantee_of(result, Scope.TRAINING, loss)
        yield f"The ε for a training {training.unit} covers all planned rounds of this job{training.condition}."
        yield f"{training.neighbours}. {training.caveat}".strip()
    if network.has_initial_weights:
        yield (
            "The job started from supplied weights. Nothing in this job protects the patients on whom those weights "
            "were trained, even if they took part again."
        )
    yield (
        "Without differential privacy, updates and weights can leak information about patients, including who took "
        "part."
    )
    scores = score_loss(result)
    if scores and scores.is_meaningful:
        held_out = guarantee_of(result, Scope.HELD_OUT, scores)
        yield f"The scores have noise: for {held_out.whom} {held_out.figures}."
    else:
        yield "The scores have no privacy guarantee, so they can reveal information about individual patients."
    yield f"{UNPROTECTED} They are outside any privacy guarantee."


def task_notes(run: Run) -> list[str]:
    """Return the built-in task's own warnings about what its updates reveal, unless noise protected all of them."""
    plan, result = run.plan, run.result
    if plan is None or all(_is_protected(site, result) for site in result.sites if site.nbytes_up):
        return []
    commands = commands_of(plan)
    return commands.cautions(plan) if commands else []


def _is_protected(site: SiteResult, result: Result) -> bool:
    losses = (patient_loss(site, result.network or Network()), update_loss(site))
    return any(loss.is_meaningful for loss in losses if loss)
