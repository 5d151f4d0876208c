"""Diagnose an installation and its jobs, for `fedward doctor` and `helm test`.

The operators write what is wrong into status conditions. This module only finds the conditions that matter.
"""

from __future__ import annotations

import re
import textwrap
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from typing import TYPE_CHECKING, Any

from pydantic import ValidationError

from fedward_operator import reasons
from fedward_operator.api.policy import SitePolicySpec
from fedward_operator.api.statuses import conditions_of, describe_site, status_of_job, status_of_site_job
from fedward_operator.api.turn import read_turn
from fedward_operator.api.typed_dicts import ConditionDict, SiteInJobDict
from fedward_operator.conditions import find, holds, read_time
from fedward_operator.kube import kinds
from fedward_operator.kube.kinds import Kind
from fedward_operator.manifests import Manifest
from fedward_operator.naming import KEPT_STUDY, LABEL_COMPONENT, LABEL_SIDE, RETRY, site_namespace
from fedward_operator.site import isolation
from fedward_operator.site.terms import Objection, risks
from fedward_protocol.manual import manual_command
from fedward_protocol.reasons import Reason

if TYPE_CHECKING:
    from kubernetes.aio.client.configuration import Configuration


CHECKED: Sequence[Kind] = (
    Kind("apps", "v1", "deployments", "Deployment"),
    kinds.FEDERATED_SITE,
    kinds.FEDERATED_JOB,
    kinds.SITE_POLICY,
    kinds.SITE_JOB,
)

HUB_OPERATOR = "fedward-hub-operator"
SITE_OPERATOR = "fedward-site-operator"

_BAD_IF_TRUE = ("Failed", "Degraded", "ReplicaFailure", "LabelsDoubtful", "UpdatesDoubtful")
_ONLY_WARNINGS = ("Degraded", "OptOutsMatched", "LabelsDoubtful", "UpdatesDoubtful")
_NEUTRAL = ("Completed", "Suspended", "Progressing")
_PROVISIONING = timedelta(minutes=10)
"""How long a cloud may take to give a new load balancer its address."""
_PINNED_IMAGES = "fedward.io/pinned-images"
"""The charts set this annotation on an operator's Deployment."""


class Level(StrEnum):
    """Severity of a finding."""

    ERROR = "error"
    WARNING = "warning"


@dataclass(frozen=True, slots=True)
class ObjectProblem:
    """A problem with an object.

    Attributes:
        subject: kind and name of the object.
        reason: reason of the condition; docs/reference/troubleshooting.md has an entry for each of Fedward's own.
        command: what to run next.
    """

    level: Level
    subject: str
    reason: str
    message: str
    command: str

    def __str__(self) -> str:
        text = " ".join(printable(f"{self.subject}: {self.reason}: {self.message}").split())
        head = f"{self.level:<9}"
        lines = textwrap.wrap(text, 100, initial_indent=head, subsequent_indent=" " * 9, break_on_hyphens=False)
        return "\n".join([*lines, f"{'':<9}next: {self.command}"])


def diagnose(objects: Sequence[Manifest]) -> list[ObjectProblem]:
    findings: list[ObjectProblem] = []
    for each in objects:
        findings += _check_balancer(each) if each["kind"] == kinds.SERVICE.name else _check(each)
    policies = {each["metadata"]["namespace"] for each in objects if each["kind"] == "SitePolicy"}
    for each in objects:
        name, namespace = each["metadata"]["name"], each["metadata"].get("namespace")
        if (each["kind"], name) == ("Deployment", SITE_OPERATOR) and namespace not in policies:
            message = f"the namespace {namespace} has no SitePolicy, so no job runs here"
            findings.append(
                ObjectProblem(
                    Level.ERROR, "sitepolicy", reasons.NO_SITE_POLICY, message, "kubectl explain sitepolicy.spec"
                )
            )
        if (each["kind"], name) == ("Deployment", HUB_OPERATOR):
            findings += _missing_limits(each)
        pinned = (each["metadata"].get("annotations") or {}).get(_PINNED_IMAGES)
        if pinned and each["kind"] == "Deployment":
            message = f"Helm's values pin {pinned}, which may lack the fixes of the installed chart"
            release = each["metadata"]["labels"]["app.kubernetes.io/instance"]
            command = f"helm get values {release} -n {namespace}"
            findings.append(ObjectProblem(Level.WARNING, f"deployment {name}", reasons.IMAGES_PINNED, message, command))
    return sorted(findings, key=lambda finding: finding.level is not Level.ERROR)


def _missing_limits(operator: Manifest) -> Iterator[ObjectProblem]:
    """Yield a warning for each limit that the chart's values have turned off in the hub operator's Deployment."""
    if not option_of(operator, "--research-namespace"):
        message = (
            "the operator may read every Secret of this cluster, and start pods in every namespace; "
            "list the namespaces of jobs in the chart's researchNamespaces"
        )
        yield _warning_of_hub(reasons.ALL_NAMESPACES, message)
    if "--verify-isolation" not in _arguments(operator):
        message = (
            "nothing tests that network policies confine the researchers' code that creates a first model; "
            "if this cluster enforces them, set the chart's networkPolicy.verify to true"
        )
        yield _warning_of_hub(reasons.ISOLATION_NOT_VERIFIED, message)


def check_proxy(services: Sequence[Manifest], config: Manifest) -> Iterator[ObjectProblem]:
    """Yield the problems of the ingress proxy's load balancer, and of the proxy's configuration behind it."""
    for service in services:
        yield from _check_balancer(service)
    is_balanced = any(service["spec"]["type"] == "LoadBalancer" for service in services)
    if is_balanced and "limit_conn " not in config["data"]["nginx.conf"]:
        message = (
            "one address can hold all connections of the ingress proxy; set the chart's "
            "ingressProxy.service.externalTrafficPolicy to Local, and ingressProxy.connectionsPerAddress above 0"
        )
        yield _warning_of_hub(reasons.CONNECTIONS_NOT_LIMITED, message)


def _check_balancer(service: Manifest) -> Iterator[ObjectProblem]:
    """Yield a problem if a Service is the ingress proxy's load balancer, and has no address."""
    metadata, spec = service["metadata"], service["spec"]
    if spec["type"] != "LoadBalancer" or (metadata.get("labels") or {}).get(LABEL_COMPONENT) != "ingress-proxy":
        return
    subject, command = f"service {metadata['name']}", manual_command("docs/how-to/hub-admin.md#network")
    if not (service.get("status", {}).get("loadBalancer", {}).get("ingress") or spec.get("externalIPs")):
        created = read_time(metadata.get("creationTimestamp"))
        is_new = created is not None and datetime.now(UTC) - created < _PROVISIONING
        message = (
            "the load balancer has no address for hospitals to connect to. A cloud takes a few minutes. If the cluster "
            "has no load balancers, set the chart's ingressProxy.service.type to NodePort. If the port is taken, as "
            "443 is by Traefik on k3s, change ingressProxy.port"
        )
        level = Level.WARNING if is_new else Level.ERROR
        yield ObjectProblem(level, subject, reasons.LOAD_BALANCER_PENDING, message, command)


def _warning_of_hub(reason: str, message: str) -> ObjectProblem:
    """Return a warning that this hub lacks a restriction which a newly installed hub has."""
    return ObjectProblem(
        Level.WARNING, "hub", reason, message, manual_command(f"docs/reference/troubleshooting.md#{reason.lower()}")
    )


def deployments_named(name: str, objects: Sequence[Manifest]) -> list[Manifest]:
    return [each for each in objects if (each["kind"], each["metadata"]["name"]) == ("Deployment", name)]


def option_of(deployment: Manifest, name: str) -> list[str]:
    """Return the values of an option of a Deployment's command, which the chart writes as --name=value."""
    return [each.removeprefix(f"{name}=") for each in _arguments(deployment) if each.startswith(f"{name}=")]


def _arguments(deployment: Manifest) -> Sequence[str]:
    return deployment["spec"]["template"]["spec"]["containers"][0].get("args") or ()


def _check(found: Manifest) -> Iterator[ObjectProblem]:
    kind, metadata = found["kind"].lower(), found["metadata"]
    conditions = conditions_of(found)
    labels = metadata.get("labels") or {}
    is_mirrored = labels.get(LABEL_SIDE) == "hub"  # its FederatedJob is checked instead
    is_foreign = kind == "deployment" and labels.get("app.kubernetes.io/part-of") != "fedward"
    is_over = holds(conditions, "Completed") or holds(conditions, "Suspended") or _is_stopped_by_hub(found)
    is_kept_study = KEPT_STUDY in (metadata.get("annotations") or {})  # it is no job, and has no conditions
    if is_mirrored or is_kept_study or is_foreign or is_over or (found.get("spec") or {}).get("revoked"):
        return
    where = f" -n {metadata['namespace']}" if "namespace" in metadata else ""
    subject, command = f"{kind} {metadata['name']}", _next_command(found, where)
    if not conditions:
        yield ObjectProblem(Level.WARNING, subject, reasons.PENDING, "no status yet; is the operator running?", command)
    connected = find(conditions, "Connected") or {}
    if kind == "sitepolicy" and connected.get("status") == "True" and connected.get("message"):
        yield ObjectProblem(Level.WARNING, subject, reasons.TOKEN_SHORTENED, connected["message"], command)
    if kind == "sitepolicy":
        yield from (ObjectProblem(Level.WARNING, subject, *risk, command) for risk in _risks(found))
    yield from _disk_shortage(found, subject, command)
    sites = status_of_job(found).get("sites") or ()
    for each in _bad(conditions):
        if _is_explained_by_sites(each, sites):
            continue
        if each["type"] == isolation.CONDITION:
            yield isolation_problem(found, each["reason"], each["message"])
            continue
        is_error = each["status"] != "Unknown" and each["type"] not in _ONLY_WARNINGS
        message = each.get("message") or f"{each['type']} is {each['status']}"
        if subject == "deployment fedward-gateway":
            message += f" If its pod runs, fedward audit status{where} says why it is not ready."
        yield ObjectProblem(Level.ERROR if is_error else Level.WARNING, subject, each["reason"], message, command)
    for site in (site for site in sites if site.get("reason")):
        message = site.get("message") or site["state"]
        yield ObjectProblem(Level.WARNING, f"{subject}, site {site['name']}", site["reason"], message, command)


def _is_explained_by_sites(condition: ConditionDict, sites: Sequence[SiteInJobDict]) -> bool:
    """Return whether a job's condition only repeats the warnings about its sites."""
    if condition["type"] == "Degraded":
        # A site without a reason, such as a lost one, has no warning of its own.
        message = rest = condition.get("message", "")
        for site in sites:
            if site.get("reason"):
                rest = rest.replace(describe_site(site), "", 1)
        return bool(message) and not rest.strip("; ")
    # A job usually begins by waiting for approvals. A site that has approved waits for the others, or for its hours.
    has_approved = {reasons.WAITING_FOR_RELEASE, reasons.OUTSIDE_WINDOW}
    only_awaits_approval = {site.get("reason") for site in sites} - has_approved == {reasons.APPROVAL_PENDING}
    return condition.get("reason") == reasons.TOO_FEW_SITES and only_awaits_approval


def has_ended_at_hub(site_job: Manifest) -> bool:
    """Return whether the hub has reported the end of a SiteJob's job."""
    turn = read_turn(site_job["metadata"].get("annotations") or {})
    return turn is not None and turn.ended


def retry_command(site_job: Manifest) -> str | None:
    """Return the command that starts a SiteJob's failed trainer again; None unless that can help."""
    if not holds(conditions_of(site_job), "Failed") or has_ended_at_hub(site_job):
        return None
    metadata = site_job["metadata"]
    return f'kubectl annotate sjob {metadata["name"]} -n {metadata["namespace"]} {RETRY}="$(date)" --overwrite'


def _is_stopped_by_hub(found: Manifest) -> bool:
    """Return whether this is a SiteJob of a paused or ended job, without a failure that the next job would repeat."""
    if found["kind"] != kinds.SITE_JOB.name or holds(conditions_of(found), "Failed"):
        return False
    return bool((found.get("spec") or {}).get("suspend")) or has_ended_at_hub(found)


def _next_command(found: Manifest, where: str) -> str:
    if found["kind"] == kinds.SITE_JOB.name and (retry := retry_command(found)):
        return f"{retry}  # once the cause is repaired"
    return f"kubectl describe {found['kind'].lower()} {found['metadata']['name']}{where}"


def _disk_shortage(found: Manifest, subject: str, command: str) -> Iterator[ObjectProblem]:
    if shortage := status_of_site_job(found).get("disk", {}).get("shortage"):
        yield ObjectProblem(Level.WARNING, subject, Reason.CACHE_TOO_SMALL.value, shortage, command)


def outdated_rights(sites: Sequence[Manifest], with_standby: Collection[str]) -> Iterator[ObjectProblem]:
    """Yield a warning for each FederatedSite that is not revoked and has no standby token at the hub.

    With that token, a site can renew its expired one after a long outage of the hub. Sites that were invited by release
    0.5 or earlier lack it. `with_standby` are the namespaces that have one.
    """
    for site in sites:
        name = site["metadata"]["name"]
        if not site.get("spec", {}).get("revoked") and site_namespace(name) not in with_standby:
            text = "the site has no standby token, so it may need a new invitation after a long outage of the hub"
            command = f"fedward invite {name} --rights-only"
            yield ObjectProblem(Level.WARNING, f"federatedsite {name}", reasons.RIGHTS_OUTDATED, text, command)


def isolation_problem(policy: Manifest, reason: str, message: str) -> ObjectProblem:
    """Return the problem of a SitePolicy whose condition Isolated is false."""
    metadata = policy["metadata"]
    level = Level.WARNING if reason == reasons.NETWORK_POLICY_ACCEPTED else Level.ERROR
    command = f"kubectl describe networkpolicy -n {metadata['namespace']}"
    return ObjectProblem(level, f"sitepolicy {metadata['name']}", reason, message, command)


def _risks(policy: Manifest) -> list[Objection]:
    try:
        return list(risks(SitePolicySpec.model_validate(policy.get("spec"))))
    except ValidationError:
        return []  # its condition Ready reports that


def _bad(conditions: Sequence[ConditionDict]) -> list[ConditionDict]:
    bad = []
    for each in conditions:
        if each["type"] in _NEUTRAL:
            continue
        is_waiting = each["status"] == "Unknown" and (
            each["type"] == "Admitted" or each.get("reason") == reasons.WAITING
        )
        if is_waiting or each["status"] == str(each["type"] in _BAD_IF_TRUE):
            bad.append(each)
    # A job that failed or was not admitted does not run either: one reason is enough.
    for decisive in ("Failed", "Admitted"):
        if (condition := find(bad, decisive)) is not None:
            return [condition]
    return bad


def printable(found: Any) -> Any:
    """Replace control characters in every string: text from another organisation must not control a terminal."""
    if isinstance(found, str):
        return re.sub(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]", " ", found)
    if isinstance(found, dict):
        return {printable(name): printable(value) for name, value in found.items()}
    return [printable(each) for each in found] if isinstance(found, list) else found


async def check_namespace(configuration: Configuration, namespace: str) -> list[ObjectProblem]:
    """Diagnose what is in a namespace, as far as the API server lets us read it."""
    from fedward_operator.kube.client import ApiError, Client  # slow to import, and the command line needs the rest

    objects: list[Manifest] = []
    async with Client(configuration, "fedward-check") as client:
        for kind in (*CHECKED, kinds.SERVICE):
            try:
                async for page, _ in client.pages(kind, namespace, {}):
                    objects += [{**each, "kind": kind.name} for each in page]
            except ApiError as error:
                if not (error.is_gone or error.code == 403):
                    raise
    return diagnose(objects)
