"""Decide which jobs belong to one study: those with the same purpose, patients, split, sites and protection.

`fedward_protocol.plan.effects` says which fields of a plan may differ, and this module adds the request around the
plan. A field may differ only if no value of it reveals more than the signer's sheet says, which
`fedward_cli.study.coverage` writes.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Sequence

from fedward_operator import naming
from fedward_operator.api.job import SiteJobSpec
from fedward_operator.site.views import SiteJobView
from fedward_protocol.plan import Filter, Plan
from fedward_protocol.privacy.changes import MAY_VARY, differing_terms, fixed_values, terms_of, unapproved_fields


def _paths(section: str, names: str) -> set[str]:
    return {f"{section}.{name}" for name in names.split()}


MAY_VARY_IN_REQUEST = frozenset(
    {
        *("attempt", "suspend", "plan", "planDigest", "backoffLimit"),
        *_paths("job", "name uid"),
        *_paths("aggregator", "address serverName"),
        *_paths("resources", "cpu memory gpu gpu.count gpu.upTo"),
    }
)
"""The fields of a SiteJob's spec that may differ within a study."""


def study_digest(job: SiteJobView) -> str:
    """Return the digest of the terms that a person approves for a job's whole study.

    Raises:
        ValueError: This release cannot read the job.
    """
    # Admission rejects a request that contradicts its plan in a field that both have.
    terms = _terms_of_request(job) | terms_of(_plan_of(job))
    return hashlib.sha256(json.dumps(terms, sort_keys=True).encode()).hexdigest()


def fields_outside(
    job: SiteJobView, approved: SiteJobView, required_filters: Sequence[Filter] = (), *, may_protect_more: bool = True
) -> list[str]:
    """Return the fields that put a job outside the study of an approved job; none if it belongs to that study.

    Args:
        may_protect_more: Whether the approval covers a stronger protection. One that ends with its job does not.

    Raises:
        ValueError: This release cannot read one of the jobs.
    """
    compare = unapproved_fields if may_protect_more else differing_terms
    differing = compare(_plan_of(job), _plan_of(approved), required_filters)
    asked = _terms_of_request(job)
    allowed = _terms_of_request(approved)
    differing |= {name for name in asked.keys() | allowed.keys() if asked.get(name) != allowed.get(name)}
    # A protection that differs also fixes other fields in one of the jobs, but those are not the cause.
    causes = differing - MAY_VARY or differing
    return sorted(name for name in causes if name.rpartition(".")[0] not in causes)


def _plan_of(job: SiteJobView) -> Plan:
    return Plan.parse(SiteJobSpec.model_validate(job.spec).plan.encode())


def _terms_of_request(job: SiteJobView) -> dict[str, object]:
    terms = dict(fixed_values(SiteJobSpec.model_validate(job.spec), MAY_VARY_IN_REQUEST))
    if initial_job := job.labels.get(naming.LABEL_INITIAL_JOB):
        terms["model.initial.job"] = initial_job
    return terms
