"""`fedward doctor --gpu`: run the trainer's GPU check in a pod that is placed like a trainer."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from contextlib import suppress

from pydantic import ValidationError

from fedward_cli.cluster.kubectl import ClusterError, ForbiddenError, Kubectl, find, kubectl, listed, within
from fedward_operator import naming, pods, waiting
from fedward_operator.api.job import Toleration
from fedward_operator.api.policy import SitePolicySpec
from fedward_operator.diagnosis import printable
from fedward_operator.manifests import Manifest
from fedward_operator.site.placement import covers, gpu_resource, place

COMPONENT = "gpu-check"
_PATIENCE_S = int(waiting.PATIENCE.total_seconds())
"""The timeout of the GPU check, which is long enough to start a node and pull the trainer's image."""


def check_gpu(namespace: str, say: Callable[[str], None], run: Kubectl = kubectl) -> bool:
    """Print model, memory, speed and driver of one GPU of a site, and return whether the default plan can use it.

    Raises:
        ClusterError: there is no site with GPUs, or the pod does not end in time.
    """
    created = json.loads(run(["create", "-f", "-", "-o", "json"], json.dumps(_pod(namespace, run))))
    name = created["metadata"]["name"]
    try:
        say(f"checking one GPU in the pod {name}")
        status = _wait(name, namespace, say, run)
        # A pod that the kubelet rejected has a message and no log.
        report = _report(status.get("message") or run(["logs", name, *within(namespace)]))
    finally:
        run(["delete", "pod", name, "--ignore-not-found", "--wait=false", *within(namespace)])
    for gpu in report.get("gpus", ()):
        say(f"GPU:       {gpu['card']}, {gpu['memoryGiB']} GiB")
        say(f"precision: {gpu['precision']}")
        if seconds := gpu.get("stepSeconds"):
            say(f"speed:     {seconds:.3g} s per step of the default plan")
    say(f"driver:    {report.get('driver') or 'unknown'}")
    say(f"image:     torch {report.get('torch') or 'unknown'}, CUDA {report.get('cuda') or 'unknown'}")
    say("The GPU is usable." if report["usable"] else f"error: {report['problem']}")
    return bool(report["usable"])


def _pod(namespace: str, run: Kubectl) -> Manifest:
    operator = find(run, "deployment", "fedward-site-operator", namespace)
    if operator is None:
        raise ClusterError(f"there is no site in the namespace {namespace}: name its release's namespace with -n")
    arguments = operator["spec"]["template"]["spec"]["containers"][0]["args"]
    settings = dict(each.split("=", 1) for each in arguments if "=" in each)
    policies = listed(run, "sitepolicies.fedward.io", *within(namespace))
    try:
        policy = next(
            (SitePolicySpec.model_validate(each["spec"]) for each in policies if "gpus" in each["spec"]), None
        )
    except ValidationError as error:
        text = "the SitePolicy is invalid, or newer than this command: see kubectl describe spol, or upgrade fedward"
        raise ClusterError(text) from error
    if policy is None or policy.gpus is None:
        raise ClusterError(f"no SitePolicy in the namespace {namespace} allocates a GPU: set policy.gpus")
    gpus = policy.gpus

    container = pods.restricted_container(COMPONENT, settings["--trainer-image"], ["gpu"], [pods.mount("tmp")])
    # The pod reserves what a trainer would, so that it waits if the policy's limits fit no node.
    reserved = {name.replace("_", "-"): limit for name, limit in policy.limits if limit}
    # With less than a core, the timed steps would wait for the CPU.
    container["resources"] = {"limits": {"cpu": "1", "memory": "3Gi", **reserved, gpu_resource(gpus): "1"}}
    template = json.loads(settings["--pod-template"])
    labels = {naming.LABEL_COMPONENT: COMPONENT}
    pod = pods.restricted_pod(template, labels, [container], [{"name": "tmp", "emptyDir": {}}])
    pod["metadata"] |= {"generateName": f"fedward-{COMPONENT}-", "namespace": namespace}
    pod["spec"] |= {"activeDeadlineSeconds": _PATIENCE_S, "runtimeClassName": gpus.runtime_class_name}
    place(pod, policy)
    return {"apiVersion": "v1", "kind": "Pod", **pod}


def _wait(name: str, namespace: str, say: Callable[[str], None], run: Kubectl) -> Manifest:
    """Wait until the GPU check's pod has ended, and return its status. Reasons for a delay are passed to `say`."""
    deadline = time.monotonic() + _PATIENCE_S
    shown = None
    while time.monotonic() < deadline:
        pod = find(run, "pod", name, namespace)
        if pod is None:
            raise ClusterError(f"the pod {name} was deleted; run the command again")
        if pod["status"].get("phase") in ("Succeeded", "Failed"):
            return dict(pod["status"])
        problem = pods.diagnose([pods.view_pod(pod)], None)
        if problem and problem != shown:
            say(f"waiting: {problem.reason}: {problem.message}")
            if not pod["spec"].get("nodeName"):
                for node, taint in blocking_taints(pod, run):
                    say(f"waiting: the node {node} has GPUs, but the pod does not tolerate its taint {taint}")
        shown = problem
        time.sleep(1)
    why = f"{shown.reason}: {shown.message}" if shown else "pulling its image may take longer; run the command again"
    raise ClusterError(f"the pod {name} did not end within {_PATIENCE_S // 60} minutes; {why}")


def blocking_taints(pod: Manifest, run: Kubectl) -> Iterator[tuple[str, str]]:
    """Yield the node and key of each taint that keeps a pod off a node with its labels and its kind of GPU.

    Recent schedulers do not name taints. Nothing is yielded for a user who may not list nodes.
    """
    try:
        nodes = listed(run, "nodes")
    except ForbiddenError:
        return
    spec = pod["spec"]
    gpus = [name for name in spec["containers"][0]["resources"]["limits"] if "/" in name]
    tolerations = [Toleration.model_construct(**each) for each in spec.get("tolerations", ())]
    for node in nodes:
        has_labels = spec.get("nodeSelector", {}).items() <= node["metadata"].get("labels", {}).items()
        has_gpus = all(node["status"].get("allocatable", {}).get(name, "0") != "0" for name in gpus)
        if not (has_labels and has_gpus):
            continue
        for taint in node["spec"].get("taints", ()):
            is_tolerated = any(covers(each, Toleration.model_construct(**taint)) for each in tolerations)
            if not is_tolerated and taint["effect"] != "PreferNoSchedule":
                yield node["metadata"]["name"], taint["key"]


def _report(log: str) -> Manifest:
    """Parse the GPU check's JSON result from a pod's log, which may also contain the warnings of libraries."""
    for line in reversed(log.splitlines()):
        with suppress(ValueError):
            found = json.loads(line)
            if isinstance(found, dict) and "usable" in found:
                return dict(printable(found))
    return {"usable": False, "problem": f"the check ended without a result: {printable(log[-500:])}"}
