"""Certificates and job tokens of a local run, as the hub's and the sites' operators issue them in clusters."""

from __future__ import annotations

import os
import uuid
from dataclasses import replace
from datetime import datetime, timedelta

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from fedward_cli.folders.run import Attempt, Folder
from fedward_cli.jobs.automatic import has_begun
from fedward_cli.jobs.job_file import JobFile
from fedward_cli.local.ancestry import adopt_cohorts
from fedward_cli.local.cohorts import ensure_key
from fedward_operator.site.job_tokens import job_token
from fedward_operator.site.starting_terms import MIN_CASES, under_starting_terms
from fedward_protocol.job_token import TokenSubject, read, sign
from fedward_protocol.pki import Authority, Credentials, Identity, aggregator_name, gateway_name
from fedward_protocol.plan import Plan

LIFETIME = timedelta(days=366)
"""The validity of certificates and job tokens. It outlasts any run, and each start issues new ones."""


def issue_certificates(folder: Folder, plan: Plan, now: datetime) -> Credentials:
    """Write the certificates of the aggregator and the sites, and return the hub's. The CA's key is not kept."""
    authority = Authority.create(plan.federation, now)
    job = Identity(plan.federation, "job", plan.job.uid)
    server = aggregator_name(plan.job.name, plan.job.namespace, plan.federation)
    authority.issue(job, [server], now, LIFETIME).write(folder.tls("aggregator"))
    for site in plan.sites:
        names = [gateway_name(site, plan.federation)]
        authority.issue(Identity(plan.federation, "site", site), names, now, LIFETIME).write(folder.tls(site))
    return authority.issue(Identity(plan.federation, "hub"), [], now, LIFETIME)


def with_starting_terms(job: JobFile, folder: Folder) -> JobFile:
    """Return the job of a begun run without the defaults of a policy that are stricter than its last job tokens."""
    if not has_begun(folder.out):
        return job
    policies = dict(job.policies)
    for document in job.documents:
        site = document["metadata"]["name"]
        if document["kind"] != "SitePolicy" or not folder.job_token(site).exists():
            continue
        sections = (document["spec"], *document["spec"]["datasets"])
        has_min_cases = any("minCases" in (section.get("privacy") or {}) for section in sections)
        token = _read_stored_token(folder.job_token(site).read_bytes())
        spec = under_starting_terms(policies[site].spec, token, defaulted=() if has_min_cases else (MIN_CASES,))
        policies[site] = policies[site].model_copy(update={"spec": spec})
    return replace(job, policies=policies)


def _read_stored_token(envelope: bytes) -> TokenSubject:
    """Read a run's last job token, which the first release stored under the key "order"."""
    return read(envelope.replace(b'{"order":', b'{"token":', 1))


def write_job_tokens(folder: Folder, job: JobFile, attempt: Attempt, aggregator: str, now: datetime) -> None:
    """Write each site's signed job token, and the public key that gateways check it with.

    Args:
        folder: The run's folder.
        job: The job, whose sites' policies set the required filters, privacy budgets and exported metrics.
        attempt: The attempt that the tokens are valid for.
        aggregator: The aggregator's address, as host:port.
        now: The current time.
    """
    key, plan = Ed25519PrivateKey.generate(), attempt.plan
    public = key.public_key().public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    folder.operator_key.write_bytes(public)
    ensure_key(folder)
    adopt_cohorts(folder, plan)
    for site in plan.sites:
        policy = job.policies[site].spec
        if policy.keep_models is None and not plan.model.local:
            # The run's folder has the model already, but not the sites' local layers.
            policy = policy.model_copy(update={"keep_models": 0})
        token = job_token(
            policy,
            plan,
            plan.data.dataset,
            token_id=str(uuid.uuid4()),
            federation=plan.federation,
            job=plan.job,
            attempt=attempt.number,
            site=site,
            plan_digest=plan.digest().hex(),
            aggregator=aggregator,
            aggregator_name=aggregator_name(plan.job.name, plan.job.namespace, plan.federation),
            not_before=now - timedelta(minutes=5),
            expires=now + LIFETIME,
        )
        handle = os.open(folder.job_token(site), os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        with os.fdopen(handle, "wb") as file:
            file.write(sign(token, key))
