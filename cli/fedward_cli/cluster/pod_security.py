"""The check of `fedward doctor` that privileged pods are forbidden wherever jobs run."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from fedward_cli.cluster.kubectl import ForbiddenError, Kubectl, find
from fedward_operator import reasons
from fedward_operator.diagnosis import HUB_OPERATOR, SITE_OPERATOR, Level, ObjectProblem, deployments_named, option_of
from fedward_operator.manifests import Manifest

_ENFORCE = "pod-security.kubernetes.io/enforce"


def examine_pod_security(objects: Sequence[Manifest], run: Kubectl) -> tuple[list[ObjectProblem], list[str]]:
    """Return a warning for each namespace of jobs without a Pod Security level, and the checks that were skipped."""
    findings, unchecked = [], []
    for name in sorted({*_research_namespaces(objects), *_site_namespaces(objects)}):
        try:
            found = find(run, "namespace", name)
        except ForbiddenError as error:
            unchecked.append(f"whether {name} forbids privileged pods; that takes the right to {error.right}")
            continue
        if found is None or (found["metadata"].get("labels") or {}).get(_ENFORCE) in ("baseline", "restricted"):
            continue
        message = (
            "no Pod Security label forbids privileged pods here. Unless another rule of the cluster does, "
            "whoever may create a pod here can take over its node"
        )
        command = f"kubectl label namespace {name} {_ENFORCE}=restricted --overwrite"
        findings.append(ObjectProblem(Level.WARNING, f"namespace {name}", reasons.NO_POD_SECURITY, message, command))
    return findings, unchecked


def _research_namespaces(objects: Sequence[Manifest]) -> Iterator[str]:
    with_jobs = [each["metadata"]["namespace"] for each in objects if each["kind"] == "FederatedJob"]
    for operator in deployments_named(HUB_OPERATOR, objects):
        yield from option_of(operator, "--research-namespace") or with_jobs


def _site_namespaces(objects: Sequence[Manifest]) -> set[str]:
    """Return the sites' namespaces, except those with scans on a hostPath, where either level would stop trainers."""
    with_host_paths = {
        each["metadata"]["namespace"]
        for each in objects
        if each["kind"] == "SitePolicy"
        and any("hostPath" in dataset["volume"] for dataset in each.get("spec", {}).get("datasets") or ())
    }
    return {each["metadata"]["namespace"] for each in deployments_named(SITE_OPERATOR, objects)} - with_host_paths
