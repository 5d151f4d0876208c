"""The privacy guarantees and warnings of `fedward plan` and `fedward run`, worded as in `fedward review`."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from fedward_cli.jobs.findings import SiteData
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.privacy import claims
from fedward_cli.privacy.account import Account, account_of
from fedward_protocol.findings import Finding
from fedward_protocol.plan import Plan


def guarantees(job: JobFile, plan: Plan) -> list[dict[str, Any]]:
    """Return the job's privacy guarantees for `fedward plan`, with one entry for sites whose guarantees are equal.

    Each entry has the keys `sites`, `summary` and `privacyLoss`.
    """
    found: dict[tuple[str, ...], list[str]] = {}
    for site, account in _accounts(job, plan, job.site_data).items():
        found.setdefault((claims.guarantee(account), *claims.privacy_loss(account)), []).append(site)
    return [{"sites": sites, "summary": summary, "privacyLoss": loss} for (summary, *loss), sites in found.items()]


def privacy_warnings(job: JobFile, plan: Plan, found: SiteData | None) -> list[Finding]:
    """Return warnings about the ways in which a job protects patients less than it seems to.

    If the job asks for neither noise nor masks, or runs the researcher's own code, only the built-in task's
    warnings about its updates are returned.
    """
    warnings: list[str] = []
    for account in _accounts_for_warnings(job, plan, found):
        seems_protected = _has_noise(account) or job.job.spec.aggregation.is_secure
        if seems_protected and not account.is_foreign:
            warnings += claims.risks(account)
        else:
            warnings += claims.task_cautions(account)
    return _as_findings(warnings)


def gaps_in_guarantee(job: JobFile, plan: Plan, found: SiteData | None) -> list[Finding]:
    """Return the privacy warnings that a local run prints: those that qualify an ε which it will report.

    A run without noise claims no guarantee, and its report says so.
    """
    warnings: list[str] = []
    for account in _accounts_for_warnings(job, plan, found):
        if _has_noise(account) and not account.is_foreign:
            warnings += claims.risks(account)
    return _as_findings(warnings)


def _as_findings(statements: list[str]) -> list[Finding]:
    return [Finding(code="GuaranteeLimited", message=statement) for statement in dict.fromkeys(statements)]


def _has_noise(account: Account) -> bool:
    return bool(account.training or account.held_out or account.whole_site)


def _accounts_for_warnings(job: JobFile, plan: Plan, found: SiteData | None) -> list[Account]:
    private = plan.training.differential_privacy
    if found and private and private.target_epsilon:
        # With a target, the number of patients changes no warning, and the search for the noise takes seconds.
        found = replace(found, usable={})
    return list(_accounts(job, plan, found).values())


def _accounts(job: JobFile, plan: Plan, found: SiteData | None) -> dict[str, Account]:
    patients = {site: count for site, (_, count) in found.usable.items()} if found else {}
    declared = found.declares_patients if found else {}
    policies = {site: policy.spec for site, policy in job.policies.items()}
    return {
        site: account_of(
            plan,
            site,
            policies.get(site),
            image=job.job.spec.image,
            patients=patients.get(site),
            declares_patients=declared.get(site),
        )
        for site in plan.sites
    }
