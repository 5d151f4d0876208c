"""What the signer's sheet says about the later jobs that the approval of a study covers.

`fedward_operator.site.study_terms` has the rule that these sentences describe.
"""

from __future__ import annotations

from collections.abc import Iterator

from fedward_cli.privacy.account import Account
from fedward_cli.study.first_sheet import Row
from fedward_protocol.privacy.changes import fixed_by_protection

_VARYING = {"model.network.name": "network", "rounds.count": "number of rounds"}


def rows(account: Account, last_day: str, *, has_terms_of_0_9: bool = False) -> list[Row]:
    """Return the (heading, text) rows on what a study's approval covers, what that risks, and how it ends."""
    deletion = "also ends" if has_terms_of_0_9 else "does NOT end"
    return [
        ("Covered", " ".join(_covered(account, last_day, has_terms_of_0_9))),
        (
            "Asked again",
            "Any other job, such as own code, another fold of a cross-validation, or testing or continuing another "
            "trained model. You are also asked again if a validation or test patient withdraws, is missing, or "
            "has another scan or label.",
        ),
        ("Added risk", " ".join(_risks(account))),
        (
            "To end it",
            f"The approval {deletion} when the researcher deletes this job. "
            "One command stops this job and those that it covers, and deletes only this job's working copies. "
            f"Your staff run: fedward decline {account.plan.job.namespace}/{account.plan.job.name} --study",
        ),
    ]


def unlimited_noise(account: Account) -> Iterator[str]:
    """Yield a warning if the sheet states an ε that the study's jobs together can exceed without limit."""
    privacy = account.privacy
    missing = []
    if (account.training or account.held_out) and privacy.patient_budget is None:
        missing.append("privacy.patientBudget")
    if account.whole_site and privacy.budget is None:
        missing.append("privacy.budget")
    if missing and not account.is_policy_known:
        yield f"Each job of the study adds its ε. It is not known here whether you limit that ({', '.join(missing)})."
    elif missing:
        yield f"Each job of the study adds its ε, WITHOUT LIMIT. Set {' and '.join(missing)}, or approve single jobs."


def _covered(account: Account, last_day: str, has_terms_of_0_9: bool) -> Iterator[str]:
    fixed = fixed_by_protection(account.plan, account.privacy.required_filters)
    varying = [words for name, words in _VARYING.items() if name not in fixed]
    yield f"Until {last_day}, any number of this group's jobs start without asking you, if they have the same built-in"
    yield "task, statement, dataset, labels, split of patients and hospitals,"
    yield "and the same protection." if has_terms_of_0_9 else "and the same or a stronger protection."
    yield f"Their {', '.join([*varying, 'training settings'])} and computing resources may differ."
    yield "All of them keep the validation and test patients of the first one that reads your data."
    yield "Patients whom you add later only train." if account.sends_updates else "Later patients are not used."
    yield "The jobs follow your policy as it then is. Your audit log records each job."


def _risks(account: Account) -> Iterator[str]:
    yield "Each job sends its results anew, and the hub can compare them."
    if account.sends_updates and account.sends_scores and account.held_out is None:
        yield "Jobs can score different samples of your patients. Without minCases, two can differ by one patient."
    if account.sends_updates and not (account.protects_training or account.protects_site):
        yield "The updates and training errors of two jobs can reveal a training patient who joined or left in between."
    if account.guarantees:
        yield 'The limits under "Noise" do not hold for the study.'
        yield "Its jobs can spend the whole privacy budget of your policy, and only that budget limits them."
    if account.sends_updates and account.allowance.is_masked:
        yield "From the sums of several jobs, it could work out your hospital's own update."
