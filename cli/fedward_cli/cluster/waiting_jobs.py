"""Describe the jobs that wait for an approval, so that a hospital's staff recognise them."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime

from fedward_autoconfig.duration import show_estimate
from fedward_cli.cluster.approvals import Request
from fedward_operator.conditions import read_time
from fedward_protocol.plan import Plan


def describe_waiting_job(request: Request) -> str:
    """Return a SiteJob's entry in the list of waiting jobs. Its digests are shown only when it is approved."""
    details = {"job": request.details["job"], **_title_and_contact(request.found["spec"]["plan"])}
    if created := read_time(request.found["metadata"].get("creationTimestamp")):
        details["age"] = show_estimate((datetime.now(UTC) - created).total_seconds())
    details |= {name: value for name, value in request.details.items() if name not in ("plan", "digest")}
    return str(replace(request, details=details))


def _title_and_contact(plan: str) -> dict[str, str | None]:
    try:
        study = Plan.parse(plan.encode()).study
    except ValueError:
        return {"title": "unknown, because this version of fedward cannot read the plan"}
    if study is None:
        return {"title": None, "contact": None}
    return {"title": study.title, "contact": study.contact}
