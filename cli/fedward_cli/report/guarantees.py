"""What report and model card say about privacy, by the same rules as a hospital's review."""

from __future__ import annotations

from collections.abc import Iterator

from fedward_cli.privacy.spent import patient_loss, score_loss, update_loss
from fedward_cli.privacy.wording import WHOLE_SITE, change_of, collusion, flaw_of, shown, summed_sites
from fedward_cli.records import Network, Result, SiteResult


def guarantee(site: SiteResult, result: Result) -> str:
    """Return the formal privacy guarantee of a site's updates."""
    if not site.nbytes_up:
        return "No update left this hospital."
    of_patient, of_updates = patient_loss(site, result.network or Network()), update_loss(site)
    if of_patient and of_patient.is_meaningful:
        whom = f"each training {result.counted}"
        return f"Differential privacy of {whom}, {shown(of_patient)} ({change_of(of_patient)})."
    if of_updates and of_updates.is_meaningful:
        return f"Differential privacy of {WHOLE_SITE}, {shown(of_updates)}."
    loss = of_patient or of_updates
    return f"None: {flaw_of(loss)}." if loss else "None."


def notes(result: Result) -> Iterator[str]:
    """Yield sentences on the assumptions behind a run's privacy guarantees, and on what these do not cover."""
    network = result.network or Network()
    if network.is_secure:
        sites = sum(not site.is_external for site in result.sites)
        summed = f"a sum of {summed_sites(network.quorum, sites)}" if network.quorum else "their sum"
        yield f"The updates were masked: the hub could read only {summed}, which is no guarantee for a patient."
    if network.runs_foreign_code:
        yield (
            "The job has its own code or image. A hospital cannot check that such code limits the part of each "
            "patient, so no ε for a single patient is guaranteed."
        )
    elif network.patient_privacy:
        colluding = f", if {collusion(network.colluding_sites)}" if network.colluding_sites else ""
        yield f"A training patient's ε is that of this job's planned rounds{colluding}."
    if network.has_initial_weights:
        yield (
            "The job started from supplied weights. Nothing in this job protects the patients on whom those weights "
            "were trained, even if they took part again."
        )
    yield "Without differential privacy, updates and weights can reveal which patients took part, and more."
    scores = score_loss(result)
    if scores and scores.is_meaningful:
        yield f"The scores have noise: for each validation or test patient {shown(scores)} ({change_of(scores)})."
    else:
        yield "The scores have no privacy guarantee, so they can reveal facts about single patients."
    yield (
        "Numbers of cases were sent without noise, and have no privacy guarantee. The same holds for any statistics "
        "of the hospitals' data from which the job's settings were chosen."
    )
