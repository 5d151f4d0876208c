"""The first sheet of a job's review, which explains the privacy risks to a reader who is not an engineer.

It is computed from the same `Account` as the second, technical sheet.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

from fedward_cli.privacy.account import Account
from fedward_cli.study import budgets
from fedward_cli.study.subject import Subject
from fedward_operator.site.record_claims import allows_claims
from fedward_protocol.classifier import has_exact_head
from fedward_protocol.datasets.opt_out_files import FILE as OPT_OUT_FILE
from fedward_protocol.plan import Study
from fedward_protocol.prediction_checks import sends_profiles
from fedward_protocol.privacy import shared_noise
from fedward_protocol.privacy.loss import Loss

Row = tuple[str, str]

NOT_STATED = "NOT STATED"
DISCLAIMER = "This page is not legal advice, and does not certify that the study complies with any law."

_SHARED = {"counts": "the total number of cases", "statistics": "summary statistics, such as cases per diagnosis"}
_RESULTS = "Fedward's copies of patient names, diagnoses, results and example images"
_NEARLY_CERTAIN = 0.999
_EPSILON_OF_99_PERCENT = math.log(99)
"""The ε above which an attacker who starts from even odds about a patient can become more than 99 % certain."""


def opening(account: Account) -> list[Row]:
    """Return the (heading, text) rows that begin a review: the recipients, the worst case, and what can be undone."""
    return [
        ("Who receives what", " ".join(_recipients(account))),
        ("The worst that could happen", " ".join(_worst_case(account))),
        ("What you can undo", " ".join(_undoing(account))),
    ]


def statement(study: Study | None) -> list[Row]:
    """Return the researcher's description of the study as (heading, text) rows, with a placeholder for empty fields."""
    study = study or Study()
    rows = {
        "Title": study.title,
        "Purpose": study.purpose,
        "Contact": study.contact,
        "Ethics": study.ethics,
        "Controller": study.controller,
        "Hub operator": study.hub_operator,
        "Recipients": study.recipients,
        "Legal basis": study.legal_basis,
        "Retention": study.retention,
    }
    return [(name, (text or "").strip() or NOT_STATED) for name, text in rows.items()]


def for_patients(subject: Subject, account: Account) -> list[Row]:
    """Return the (heading, text) rows on how noise protects a patient, and on how long data and models are kept."""
    return [
        ("Noise", " ".join(_noise(account))),
        ("Other jobs", budgets.total(subject)),
        ("Kept here", " ".join(_kept_here(subject, account))),
        (
            "Kept outside",
            "The hub keeps models and scores until the researcher deletes the job. Recipients can keep and share "
            "their copies. Fedward cannot enforce the retention period that the researcher states.",
        ),
    ]


def _recipients(account: Account) -> Iterator[str]:
    sent = ["model updates (what the model learns from your patients)"] if account.sends_updates else []
    if account.sends_updates and has_exact_head(account.plan):
        sent.append("scan statistics that can show who took part (rounded values stay in the model)")
    elif account.sends_updates and sends_profiles(account.plan):
        sent.append("scan statistics that stay in the model and can hint at who took part")
    if account.sends_scores:
        groups = f", also by {' and '.join(account.allowance.subgroups)}" if account.sends_subgroups else ""
        sent.append(f"scores (how accurate the model is on your patients{groups})")
    if account.allowance.has_label_check:
        sent.append("a quality check of your ground-truth labels")
    listed = f"{', '.join(sent)}, and case counts" if sent else "case counts"
    yield f"The study's central server (the hub) receives {listed}."
    if account.share in _SHARED:
        yield f"About your dataset, it also receives {_SHARED[account.share]}."
    if not account.is_policy_known:
        yield (
            "Your hospital's policy is not available to this review. It may also share dataset statistics or "
            "subgroup scores."
        )
    yield from _visibility(account)
    if account.sums_test:
        yield "Your test results are added to those of at least two other hospitals."
        yield f"The total can describe fewer than {_group_size(account)} patients."
        yield "Whoever knows the other hospitals' figures, as from another job, can compute yours."
    if account.sends_updates:
        others = len(account.plan.sites) - 1
        hospitals = (
            (f", the researcher and {others} other hospital{'s' * (others > 1)}") if others else " and the researcher"
        )
        yield (
            f"The trained model goes to the hub's operator{hospitals}. Treat the updates and the model as personal "
            "data."
        )
    if account.is_foreign:
        yield "Scans and names are meant to stay at your hospital, but Fedward cannot guarantee this for this job."
    else:
        yield "No scans or patient names are sent."


def _group_size(account: Account) -> str:
    min_cases = account.allowance.min_cases
    return str(min_cases) if min_cases > 1 else "five"


def _worst_case_of_foreign_code(account: Account) -> Iterator[str]:
    yield "The researcher's own program runs on your data. Its author could hide scans, names and diagnoses in what"
    yield "is sent, and Fedward would not notice."
    if account.may_bypass_gateway:
        yield "Your network settings may also let the program send data elsewhere, without any log entry."
    yield "Have an expert review the code before you sign."


def _visibility(account: Account) -> Iterator[str]:
    if account.sends_updates and account.allowance.is_masked:
        yield (
            "The hub's operator and the researcher can see all this, but they see the updates only as a sum over "
            "hospitals (secure aggregation)."
        )
        yield (
            "This protects you only if the other hospitals are real and independent, and only the hub vouches for that."
        )
        yield "A hospital with most of the cases gets little protection."
    else:
        yield "The hub's operator and the researcher can see all this."
        if account.sends_updates:
            because = f", because {account.unmasked.cause}" if account.unmasked else ""
            yield f"Your updates leave without secure aggregation{because}."


def _worst_case(account: Account) -> Iterator[str]:
    if account.is_foreign:
        yield from _worst_case_of_foreign_code(account)
        return
    if _has_exposed_updates(account):
        yield "Anyone with the updates or the model could work out that a patient took part, and their diagnosis."
        yield "At worst, they could reconstruct parts of a scan."
    if _has_exposed_scores(account):
        yield "The researcher or the hub's operator could learn one patient's diagnosis from the scores."
    if losses := _protections(account):
        if any((loss.of_change or math.inf) > _EPSILON_OF_99_PERCENT for loss in losses):
            yield "Despite added noise, a recipient could become nearly certain of one patient's diagnosis."
        else:
            yield f"A recipient could make a better guess at one {account.unit}'s diagnosis,"
            yield 'within the limit under "Noise".'
    if account.sends_updates or account.sends_scores:
        yield "This would require a deliberate attack."
        yield "To identify the patient, the attacker needs other data, such as that patient's scan."
    if account.sends_scores and account.held_out is None:
        yield "The scores also show exactly how many scored patients have each finding. Comparing two jobs can"
        yield "reveal one patient's score, or the diagnosis of one who joined or withdrew."
        yield "A minimum group size does not prevent this; your policy can require noise (patientBudget)."
    if account.share == "statistics":
        yield "The dataset statistics are exact, so a change in them can reveal a diagnosis."
    yield "Case counts are exact, so they can show that a patient has joined or withdrawn."


def _has_exposed_updates(account: Account) -> bool:
    return account.sends_updates and not (account.protects_training or account.protects_site)


def _has_exposed_scores(account: Account) -> bool:
    return account.sends_scores and not account.protects_held_out


def _protections(account: Account) -> list[Loss]:
    """Return the privacy losses of the updates and of the scores, each only if it is a meaningful guarantee."""
    return [each.loss for each in account.guarantees]


def _undoing(account: Account) -> Iterator[str]:
    yield "You can stop the job at any time."
    if account.plan.model.bundle:
        yield "This job's own code could ignore your list of withdrawals. To be sure, stop it and remove the files."
    else:
        yield f"If a patient withdraws consent, your staff add them to the file {OPT_OUT_FILE}."
        if account.is_foreign:
            yield "The researcher's program could ignore that list and keep copies. To delete those, stop the job."
            yield "Your staff must then erase Fedward's own records of the patient."
        else:
            yield "The job stops using their data from the next training round."
            yield (
                "One command erases Fedward's copies of their scans, name and results; your own dataset is not changed."
            )
            yield "Erasure can only be completed after the job has ended."
    yield "Data already sent cannot be recalled, and a withdrawal does not change a model that is already trained."


def _noise(account: Account) -> Iterator[str]:
    losses = _protections(account)
    if not losses:
        if account.may_bypass_gateway:
            yield "No random noise covers what the researcher's program sends elsewhere."
        elif account.is_foreign and (account.training or account.held_out):
            yield (
                "The researcher's program claims to protect individuals with random noise, which Fedward cannot check."
            )
        elif account.training or account.held_out or account.whole_site:
            yield "Random noise is added, but it may be too weak to protect an individual patient."
        else:
            yield "This job does not use differential privacy, which adds random noise to protect individual patients."
        if account.is_policy_known or account.may_bypass_gateway:
            yield "There is therefore no guaranteed limit (ε, epsilon) on what can be learnt about a patient."
        else:
            yield "This review cannot see whether your policy adds noise."
            yield "Without it, there is no guaranteed limit (ε, epsilon) on what can be learnt about a patient."
        return
    epsilon = max(loss.epsilon or math.inf for loss in losses)
    of_change = max(loss.of_change or math.inf for loss in losses)
    covered = ["updates"] if account.sends_updates and not _has_exposed_updates(account) else []
    covered += ["scores"] if account.sends_scores and not _has_exposed_scores(account) else []
    yield f"Random noise limits what the {' and '.join(covered)} reveal (differential privacy)."
    yield "Nothing else has noise." if account.is_policy_known else "The job adds no other noise."
    yield f"For this job alone, the limit is ε (epsilon) = {epsilon:.3g}; smaller is safer."
    yield f"An attacker who starts 50 % sure of a {account.unit}'s diagnosis, or of which of two {account.unit}s"
    yield f"took part, can become {certainty(of_change)} sure, even if they know all other data."
    yield from account.caveats
    yield f"The limit can fail with a probability (δ) of about 1 in {1 / max(loss.delta for loss in losses):,.0f}."
    yield from _repeated_rounds(account, epsilon)
    if account.protects_training and shared_noise.settings_of(account.plan):
        yield "It holds only if the other hospitals add their share of the noise."
    if account.sends_exact_vote or account.scores_exact_layers:
        yield "Some values are sent without noise; see the second sheet."


def _repeated_rounds(account: Account, planned: float) -> Iterator[str]:
    most = max(map(account.epsilon_with_repeats, _protections(account)))
    if math.isinf(most):
        yield "If the hub repeats parts of the training, ε rises."
    elif most > planned and f"{most:.3g}" != f"{planned:.3g}":
        yield f"If the hub repeats parts of the training, ε can rise to {most:.3g}."


def certainty(epsilon: float) -> str:
    """Return as text how sure an attacker can become about a patient under this ε, such as "at most 73.2 %".

    The attacker starts from even odds, so the bound is e^ε / (1 + e^ε). It is rounded up.
    """
    share = 1 / (1 + math.exp(-epsilon))
    return "over 99.9 %" if share > _NEARLY_CERTAIN else f"at most {math.ceil(1000 * share) / 10:g} %"


def _kept_here(subject: Subject, account: Account) -> Iterator[str]:
    policy = subject.policy
    if policy is None:
        yield "Not known, because the hospital's policy decides it."
        return
    dataset = policy.dataset(subject.plan.data.dataset)
    last_day = f", and after {dataset.until} at the latest" if dataset and dataset.until else ""
    when = "when you stop the job" if account.is_foreign else "when the job completes or you stop it"
    yield f"Working copies of scans are deleted {when}{last_day}."
    if days := policy.retention_days:
        yield f"{_RESULTS} are erased {days} day{'s' * (days > 1)} after the job last ran."
    else:
        yield f"{_RESULTS} are kept with NO TIME LIMIT, unless your policy sets one (retentionDays)."
    holders = "the computers of staff who open the data with Fedward"
    holders += ", and in the storage for the daily check of large datasets" if allows_claims(policy) else ""
    yield f"After the job, unnamed thumbnails of scans remain on {holders}."
    if policy.keep_models is None:
        yield "Your hospital keeps every trained model, unless your policy sets a number (keepModels)."
    elif models := policy.keep_models:
        yield f"Your hospital keeps each research team's {models} latest trained model{'s' * (models > 1)}."
    yield "The audit log of what was sent and a pseudonymised list of participants are kept permanently."
