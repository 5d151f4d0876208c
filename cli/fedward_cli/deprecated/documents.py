"""Build the JSON or YAML documents that several commands print with the option `--output`."""

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

import typer

from fedward_cli.deprecated.output import Format, show_next
from fedward_cli.deprecated.run_folder import read_progress
from fedward_cli.observation.progress import Progress
from fedward_cli.records import Problem, read_result
from fedward_cli.terminal.remaining import RemainingTime
from fedward_cli.terminal.view import View

if TYPE_CHECKING:
    from fedward_cli.jobs.job_file import JobFile
    from fedward_node.gateway.audit_log.audit import Verification

Document = dict[str, Any]


class Documents(View):
    """A progress view that prints a JSON or YAML document whenever a job's progress changes."""

    def __init__(self, output: Format) -> None:
        self._output = output
        self._remaining = RemainingTime()
        self._last: Progress | None = None

    def show(self, progress: Progress) -> None:
        if progress != self._last:
            left = self._remaining.update(progress, time.monotonic())
            show_next(self._output, of_progress(progress) | {"remainingSeconds": left and round(left)})
        self._last = progress

    def say(self, text: str) -> None:
        typer.echo(text, err=True)


def of_progress(progress: Progress) -> Document:
    """Return the document that `fedward watch --output` prints for a job's progress."""
    names = ("name", "namespace", "state", "round", "rounds", "attempt", "metric", "value", "started", "outcome")
    sites = [
        {
            "name": site.name,
            "state": site.state,
            "reason": site.reason or None,
            "message": site.message or None,
            "round": site.round,
            "value": site.value,
        }
        for site in progress.sites
    ]
    return {name: getattr(progress, name) for name in names} | {"message": progress.message or None, "sites": sites}


def of_run(out: Path) -> Document:
    """Return the document that `fedward describe --output` prints for a local run."""
    progress = read_progress(out)
    result = read_result(out)
    findings = [_finding("wrong", result.failure, out)] if result.failure else []
    if progress.outcome == "Stopped":
        stopped = Problem(reason="", detail="it was stopped; run the same command again to resume")
        findings.append(_finding("skipped" if result.state == "Stopped" else "wrong", stopped, out))
    findings += [_finding("warning", problem, out) for problem in result.problems]
    details = {
        "started": progress.started,
        "ended": result.finished_at and result.finished_at.isoformat(timespec="seconds"),
        "attempt": str(result.attempt),
        "plan": result.plan_digest,
        "model": result.model and f"of round {result.model.round}: {out / 'model.safetensors'}",
        "logs": str(out / "logs"),
    }
    score = "" if progress.value is None else f", {progress.label or progress.metric} {progress.value:.3f}"
    return {
        "what": f"{result.name} in {out}: {progress.state}, round {progress.round} of {progress.rounds}{score}",
        "details": {name: text for name, text in details.items() if text},
        "findings": findings,
        "progress": of_progress(progress),
        "events": [],
    }


def _finding(level: str, problem: Problem, out: Path) -> Document:
    return {
        "level": level,
        "about": f"site {problem.site}" if problem.site else "job",
        "reason": problem.reason or None,
        "message": problem.detail,
        "next": f"fedward logs {out}",
        "see": f"docs/reference/troubleshooting.md#{problem.reason.lower()}" if problem.reason else None,
    }


def of_log_line(process: str, line: str) -> Document:
    """Return the document that `fedward logs --output` prints for one log line."""
    try:
        fields = json.loads(line) if line.startswith("{") else None
    except (ValueError, RecursionError):
        fields = None
    return {"from": process, "text": line, "fields": fields}


def of_verdict(log: Path, verdict: Verification) -> Document:
    """Return the entry that `fedward audit verify --output` prints for one audit log."""
    return {
        "log": str(log),
        "intact": verdict.is_intact,
        "records": verdict.records,
        "first": verdict.first.isoformat() if verdict.first else None,
        "last": verdict.last.isoformat() if verdict.last else None,
        "head": verdict.head,
        "broken": verdict.broken,
    }


def of_plan(job: JobFile) -> Document:
    """Return the document that `fedward plan --output` prints."""
    from fedward_cli.local.plan import notes, site_settings

    if not job.policies:
        return _of_plan_for_hub(job)
    plan = job.check_local().plan()
    sites = [{"name": site, **site_settings(job, plan, site)} for site in plan.sites]
    for site in sites:
        site["budget"] = site["budget"] and "ε {epsilon:g}, δ {delta:g}".format(**site["budget"])
    at_sites = (f"{part}-{site}" for site in plan.sites for part in ("gateway", "trainer"))
    return {
        "plan": plan.model_dump(mode="json", by_alias=True),
        "processes": ["initialise", "aggregator", *at_sites],
        "sites": sites,
        "notices": notes(job),
    }


def _of_plan_for_hub(job: JobFile) -> Document:
    unknown = {
        "federation": "the hub's domain",
        "job.uid": "given when the job is applied",
        "sites": "which sites the federation has: kubectl get fsite",
        "data": "what each hospital offers: its SitePolicy",
        "privacy": "each hospital's required filters and budget: its SitePolicy",
    }
    if job.needs_hub:
        spec = job.job.spec.model_dump(mode="json", by_alias=True, exclude_none=True)
        return {"plan": None, "spec": spec, "unknown": unknown}
    plan = job.plan().model_dump(mode="json", by_alias=True, exclude={"federation": True, "job": {"uid"}})
    return {"plan": plan, "unknown": unknown}
