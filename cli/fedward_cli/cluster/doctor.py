"""`fedward doctor`: diagnose everything that kubectl can read."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from pydantic import ValidationError

from fedward_cli.cluster.firewall import examine_firewalls
from fedward_cli.cluster.isolation import check_amazon_egress, other_policy_kinds
from fedward_cli.cluster.kubectl import ClusterError, ForbiddenError, KindUnknownError, Kubectl, find, kubectl, listed
from fedward_cli.cluster.live_policy import ReleaseUnreadableError, compare_with_values
from fedward_cli.cluster.pod_security import examine_pod_security
from fedward_cli.cluster.prometheus import examine_monitoring
from fedward_operator import conditions, reasons
from fedward_operator.api.policy import NOISE_FOR_ALL, SitePolicySpec
from fedward_operator.api.statuses import conditions_of
from fedward_operator.diagnosis import (
    CHECKED,
    HUB_OPERATOR,
    Level,
    ObjectProblem,
    check_proxy,
    deployments_named,
    diagnose,
    outdated_rights,
)
from fedward_operator.manifests import Manifest
from fedward_operator.naming import LABEL_COMPONENT, STANDBY
from fedward_operator.site.terms import describe_rules
from fedward_protocol.manual import manual_command


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """The problems that `fedward doctor` found, the checks that it could not make, and each dataset's rules."""

    findings: list[ObjectProblem]
    unreadable: list[str]
    checked: int
    rules: Sequence[str] = ()

    @property
    def is_healthy(self) -> bool:
        return all(finding.level is not Level.ERROR for finding in self.findings)

    def __str__(self) -> str:
        lines = [*self.rules, *map(str, self.findings), *(f"not checked: {each}" for each in self.unreadable)]
        lines.append(f"{self.checked} objects checked, {len(self.findings) or 'no'} problems found")
        if self.findings:
            lines.append(f"`{manual_command('docs/reference/troubleshooting.md')}` explains each reason.")
        return "\n".join(lines)


def examine(namespace: str | None, run: Kubectl = kubectl) -> Diagnosis:
    """Diagnose Fedward's objects in a namespace, or in the whole cluster if `namespace` is None.

    Raises:
        ClusterError: nothing of Fedward can be read.
    """
    objects, unreadable = [], []
    for kind in CHECKED:
        name = f"{kind.plural}.{kind.group}"
        where = ["--namespace", namespace] if namespace else ["--all-namespaces"]
        try:
            objects += listed(run, name, *where)
        except KindUnknownError:
            continue
        except ForbiddenError as error:
            unreadable.append(error.right)
    if not objects:
        hint = f"; no right to {', '.join(unreadable)}" if unreadable else ""
        if unreadable and not namespace:
            hint += "; name a namespace with -n"
        raise ClusterError(f"nothing of Fedward is in {namespace or 'this cluster'}{hint}")
    findings, uncompared = _examine_policies(objects, run)
    unreadable += uncompared
    findings += diagnose(objects)
    unreadable += _first_inspections(objects)
    try:
        findings += _examine_proxies(objects, run)
    except ForbiddenError as error:
        unreadable.append(f"who can reach the hub's proxy; that takes the right to {error.right}")
    outdated, unlisted = _examine_rights(objects, run) if namespace is None else ([], [])
    findings += outdated
    unreadable += unlisted
    for check in (_examine_isolation, examine_pod_security, examine_firewalls, examine_monitoring):
        problems, unchecked = check(objects, run)
        findings += problems
        unreadable += unchecked
    findings.sort(key=lambda finding: finding.level is not Level.ERROR)
    return Diagnosis(findings, unreadable, len(objects), list(_rules_in_force(objects)))


def _rules_in_force(objects: list[Manifest]) -> Iterator[str]:
    for found in (each for each in objects if each["kind"] == "SitePolicy"):
        try:
            policy = SitePolicySpec.model_validate(found.get("spec"))
        except ValidationError:
            continue  # its condition Ready reports that
        for dataset in policy.datasets:
            yield f"rules for {dataset.name} at {found['metadata']['name']}: {describe_rules(policy, dataset.name)}"
            if policy.for_dataset(dataset.name).privacy.patient_budget:
                yield f"note: {dataset.name} has a patientBudget. {NOISE_FOR_ALL}"


def _first_inspections(objects: list[Manifest]) -> Iterator[str]:
    """Yield the datasets that have no result yet. Otherwise a new site with a wrong volume would look ready."""
    for policy in (each for each in objects if each["kind"] == "SitePolicy"):
        condition = conditions.find(conditions_of(policy), "DatasetsValid") or {}
        if condition.get("reason") == reasons.INSPECTING:
            yield f"the scans of {condition.get('message')}; the inspection has not ended, so repeat this command later"


def _examine_policies(objects: list[Manifest], run: Kubectl) -> tuple[list[ObjectProblem], list[str]]:
    """Return the policies that differ from Helm's values, and the comparisons that could not be made."""
    findings, unreadable = [], []
    for policy in (each for each in objects if each["kind"] == "SitePolicy"):
        unknown = f"whether the policy {policy['metadata']['name']} is the one in Helm's values"
        try:
            if difference := compare_with_values(policy, run):
                findings.append(difference)
        except ForbiddenError as error:
            unreadable.append(f"{unknown}; that takes the right to {error.right}")
        except ReleaseUnreadableError as error:
            unreadable.append(f"{unknown}; {error}")
    return findings, unreadable


def _examine_rights(objects: list[Manifest], run: Kubectl) -> tuple[list[ObjectProblem], list[str]]:
    """Return warnings about sites that lack a standby token, and a list of the checks that were skipped.

    With that token, a site renews its ordinary one after a long outage. The token takes a ServiceAccount and a Secret,
    and each is checked if the user may list its kind.
    """
    sites = [each for each in objects if each["kind"] == "FederatedSite"]
    if not sites:
        return [], []
    problems: list[ObjectProblem] = []
    lacking = []
    for kind in ("serviceaccounts", "secrets"):
        try:
            # For a table, the API server sends no tokens. Each line begins with the namespace.
            table = run(["get", kind, "--all-namespaces", f"--field-selector=metadata.name={STANDBY}", "--no-headers"])
        except ForbiddenError as error:
            lacking.append(error.right)
            continue
        namespaces = {line.partition(" ")[0] for line in table.splitlines()}
        problems += [each for each in outdated_rights(sites, namespaces) if each not in problems]
    skipped = f"whether the sites' rights are up to date; that takes the right to {' and to '.join(lacking)}"
    return problems, [skipped] if lacking else []


def _examine_proxies(objects: list[Manifest], run: Kubectl) -> Iterator[ObjectProblem]:
    for each in deployments_named(HUB_OPERATOR, objects):
        namespace = each["metadata"]["namespace"]
        services = listed(run, "services", "--namespace", namespace, "-l", f"{LABEL_COMPONENT}=ingress-proxy")
        if services and (config := find(run, "configmap", "fedward-ingress-proxy", namespace)):
            yield from check_proxy(services, config)


def _examine_isolation(objects: list[Manifest], run: Kubectl) -> tuple[list[ObjectProblem], list[str]]:
    """Return the gaps in the network isolation of the sites' trainers, and the checks that could not be made."""
    if not any(each["kind"] == "SitePolicy" for each in objects):
        return [], []
    findings, unchecked = list(check_amazon_egress(run)), []
    try:
        others = other_policy_kinds(run)
    except ClusterError:  # kubectl fails if any of the cluster's API services is down
        others = ["the network plugin's own policies"]
    if others:
        unchecked.append(f"whether {', '.join(others)} open trainers; ask the cluster's administrator")
    return findings, unchecked
