"""What the signer's sheet says about the later jobs that the approval of a study covers.

`fedward_operator.site.study_terms` has the rule that these sentences describe.
"""

from __future__ import annotations

from collections.abc import Iterator

from fedward_cli.privacy.account import Account
from fedward_cli.study.first_sheet import Row
from fedward_protocol.privacy.changes import fixed_by_protection

_VARYING = {"model.network.name": "model architecture", "rounds.count": "number of rounds"}


def rows(account: Account, last_day: str, *, ends_with_job: bool = False) -> list[Row]:
    """Return the (heading, text) rows on what a study's approval covers, what that risks, and how it ends."""
    deletion = "also ends" if ends_with_job else "does NOT end"
    return [
        ("Covered", " ".join(_covered(account, last_day, ends_with_job))),
        (
            "Asked again",
            "You must approve any other job, such as one with custom code, another cross-validation fold, or one "
            "that tests or continues a different model. You are also asked again if a validation or test patient "
            "withdraws or is missing, or if their scan or label changes.",
        ),
        ("Added risk", " ".join(_risks(account))),
        (
            "To end it",
            f"The approval {deletion} when the researcher deletes this job. "
            "Ending it stops all of the study's jobs, but deletes only this job's working copies. "
            f"Ask your IT staff to run: fedward decline {account.plan.job.namespace}/{account.plan.job.name} --study",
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
        yield (
            "Each job of the study adds to the privacy loss (ε). This review cannot see whether your policy caps the "
            f"total ({', '.join(missing)})."
        )
    elif missing:
        yield (
            f"Each job of the study adds to the privacy loss (ε), WITHOUT LIMIT. Set {' and '.join(missing)}, or "
            "approve jobs one at a time."
        )


def _covered(account: Account, last_day: str, ends_with_job: bool) -> Iterator[str]:
    fixed = fixed_by_protection(account.plan, account.privacy.required_filters)
    varying = [words for name, words in _VARYING.items() if name not in fixed]
    yield f"Until {last_day}, this research team can start any number of jobs without asking you."
    yield "They must have the same built-in task, study description, dataset, labels, data split and hospitals,"
    yield "and the same protection." if ends_with_job else "and the same or stronger protection."
    yield f"Their {', '.join([*varying, 'training settings'])} and computing resources may differ."
    yield "All jobs are scored on the same validation and test patients as the first job that reads your data."
    yield "New patients are used only for training." if account.sends_updates else "New patients are not used."
    yield "Each job must meet your policy at the time it runs, and is recorded in your audit log."


def _risks(account: Account) -> Iterator[str]:
    yield "Each job sends its own results, and the hub can compare them."
    if account.sends_scores and account.held_out is None:
        yield (
            "Two jobs can reveal one unnamed patient's exact score, even with a minimum group size (minCases). To "
            "limit this, approve each job by itself, or require noise (patientBudget)."
        )
    if account.sends_updates and not (account.protects_training or account.protects_site):
        yield (
            "Comparing the updates and training loss of two jobs can reveal a training patient who joined or left in "
            "between."
        )
    if account.guarantees:
        yield 'The limits under "Noise" apply to one job, not to the whole study.'
        yield (
            "Together, the jobs can use up your whole privacy budget (the total ε that your policy allows). Nothing "
            "else limits them."
        )
    if account.sends_updates and account.allowance.is_masked:
        yield "By comparing the summed updates of several jobs, the hub could work out your hospital's own update."
    if account.sums_test:
        yield "The summed tests of two jobs with different hospitals can show your groups of a few patients."
