"""What `--output` prints for the commands of a cluster, with the first release's keys."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from fedward_cli.cluster.kubectl import JOBS, ForbiddenError, kubectl, listed, within
from fedward_cli.cluster.watch import of_job
from fedward_cli.deprecated.documents import of_progress
from fedward_operator import conditions, naming
from fedward_operator.api.statuses import status_of_job, status_of_site
from fedward_operator.api.typed_dicts import FederatedSiteStatusDict
from fedward_operator.diagnosis import Level, ObjectProblem, diagnose
from fedward_operator.manifests import Manifest

if TYPE_CHECKING:
    from fedward_cli.cluster.approvals import Request
    from fedward_cli.cluster.doctor import Diagnosis

_ACTIVE = ("Attending", "Training", "Submitted")


def of_request(request: Request) -> Manifest:
    """Describe a job or a site that waits for approval."""
    details = request.details | {"approved": request.is_approved}
    if request.found["kind"] != "SiteJob":
        identity = details.pop("identity")
        return {"site": request.name, "asksAs": identity, **details}
    spec = request.found["spec"]
    return {"name": request.name, **details, "job": spec["job"], "image": spec.get("image")}


def of_diagnosis(diagnosis: Diagnosis, role: str | None, namespace: str | None) -> Manifest:
    """Return the document that `fedward doctor --output` prints."""
    findings = [_of_finding(each) for each in diagnosis.findings]
    blank = dict.fromkeys(("reason", "next", "see"))
    findings += [{"level": "skipped", "about": "rights", "message": each, **blank} for each in diagnosis.unreadable]
    installation = {
        "what": f"The {role or 'installation'} in {f'the namespace {namespace}' if namespace else 'this cluster'}",
        "healthy": diagnosis.is_healthy,
        "findings": findings,
        "test": f"helm test RELEASE -n {namespace or 'fedward'} --logs",
    }
    return {"installations": [installation]}


def _of_finding(finding: ObjectProblem) -> Manifest:
    return {
        "level": "wrong" if finding.level is Level.ERROR else "warning",
        "about": finding.subject,
        "reason": finding.reason,
        "message": finding.message,
        "next": finding.command,
        "see": f"docs/reference/troubleshooting.md#{finding.reason.lower()}",
    }


def of_description(job: Manifest) -> Manifest:
    """Return the `--output` document for a FederatedJob or a SiteJob, with its Kubernetes Events."""
    metadata, spec, status = job["metadata"], job["spec"], status_of_job(job)
    name = f"{metadata['namespace']}/{metadata['name']}"
    is_at_hub = job["kind"] == "FederatedJob"
    if is_at_hub:
        details = {
            "created": metadata["creationTimestamp"],
            "started": status.get("startTime"),
            "ended": status.get("completionTime"),
            "attempt": status.get("attempt"),
            "dataset": spec["data"]["dataset"],
            "plan": status.get("planDigest"),
        }
    else:
        details = {"SiteJob": name, "dataset": spec["dataset"], "attempt": spec["attempt"], "plan": spec["planDigest"]}
    events: list[Manifest] = []
    with suppress(ForbiddenError):
        selector = f"--field-selector=involvedObject.uid={metadata['uid']}"
        events = listed(kubectl, "events", selector, *within(metadata["namespace"]))
    return {
        "what": f"{name}: {status.get('state', 'Pending')}",
        "findings": [_of_finding(each) for each in diagnose([job])],
        "details": {key: str(value) for key, value in details.items() if value},
        "progress": of_progress(of_job(job)) if is_at_hub else None,
        "events": sorted(map(_of_event, events), key=lambda event: event["when"]),
    }


def _of_event(event: Manifest) -> Manifest:
    return {
        "when": event.get("lastTimestamp") or event["metadata"]["creationTimestamp"],
        "about": event["involvedObject"]["name"],
        **{key: event.get(key, "") for key in ("type", "reason", "message")},
    }


def of_sites(namespace: str | None) -> Manifest:
    """Return the document that `fedward sites --output` prints.

    It includes the sites' jobs and certificate signing requests, as far as the user has the right to list them.
    """
    unseen: list[str] = []

    def permitted(kind: str, *options: str) -> list[Manifest]:
        try:
            return listed(kubectl, kind, *options)
        except ForbiddenError as error:
            unseen.append(f"the right to {error.right} is missing")
            return []

    sites = listed(kubectl, "federatedsites.fedward.io")
    jobs = permitted(JOBS, "--all-namespaces") or permitted(JOBS, *within(namespace))
    requests = permitted("certificatesigningrequests", f"--field-selector=spec.signerName={naming.SIGNER}")
    return {"sites": [_of_site(site, jobs, requests) for site in sites], "unseen": unseen}


def _of_site(site: Manifest, jobs: list[Manifest], requests: list[Manifest]) -> Manifest:
    name, spec, status = site["metadata"]["name"], site.get("spec", {}), status_of_site(site)
    connection = conditions.find(status.get("conditions", ()), "Connected") or {}
    is_connected = connection.get("status") == "True"
    return {
        "name": name,
        "hospital": spec.get("displayName", ""),
        "connected": is_connected,
        "reason": None if is_connected else connection.get("reason", "NeverHeard"),
        "since": connection.get("lastTransitionTime"),
        "lastSeen": status.get("lastSeen"),
        "version": status.get("version", ""),
        "gpus": status.get("gpus", 0),
        "datasets": [{"name": each, "cases": status.get("cases", {}).get(each)} for each in status.get("datasets", ())],
        "certificate": None if spec.get("revoked") else _certificate(name, status, requests),
        "jobs": [
            "{namespace}/{name}".format(**job["metadata"])
            for job in jobs
            for part in status_of_job(job).get("sites", ())
            if part["name"] == name and part["state"] in _ACTIVE
        ],
    }


def _certificate(site: str, status: FederatedSiteStatusDict, requests: list[Manifest]) -> str | None:
    for request in requests:
        answer = request.get("status", {})
        if request["metadata"]["name"] == naming.certificate_request(site) and "certificate" not in answer:
            decisions = [each["type"].lower() for each in answer.get("conditions", ())]
            return decisions[-1] if decisions else "waits for approval"
    expires = conditions.read_time(status.get("certificateExpires"))
    return f"until {expires:%Y-%m-%d}" if expires else None
