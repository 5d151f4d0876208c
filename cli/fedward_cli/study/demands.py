"""What a job asks of a hospital's cluster, in the words of its review."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta

from fedward_autoconfig.duration import show_estimate
from fedward_autoconfig.estimate.costs import Machine
from fedward_autoconfig.estimate.phases import estimate_site
from fedward_autoconfig.segmentation.step_memory import missing_gpu_memory
from fedward_cli.study.subject import Subject
from fedward_operator.api.job import Toleration
from fedward_operator.api.job.site_job import DiskInStatus
from fedward_operator.machines import machine_of
from fedward_operator.site.disk import compare_disk
from fedward_operator.site.placement import node_selector_of, priority_class_of


def resources(subject: Subject) -> str:
    """Describe the hardware, traffic and time that the job takes."""
    plan, policy = subject.plan, subject.policy
    requested = subject.resources.to_reserve(has_script=plan.model.script is not None)
    gpus = requested.gpu.count if requested.gpu else 0
    parts = [f"{gpus or 'no'} GPU{'s' if gpus > 1 else ''}"]
    if requested.gpu and requested.gpu.most > gpus:
        parts.append(f"up to {requested.gpu.most} GPUs if you allocate them")
    if cpu := requested.cpu or (policy.limits.cpu if policy else None):
        parts.append(f"{cpu} CPU")
    if memory := requested.memory or (policy.limits.memory if policy else None):
        parts.append(f"{memory} of memory")
    if disk := _disk(subject):
        parts.append(f"about {disk.required} of disk space")
    if traffic := dict(subject.traffic):
        parts.append(
            f"{traffic['uploadPerSiteAndRound']} sent and {traffic['downloadPerSiteAndRound']} received per round"
        )
    else:
        parts.append("at most one model's size sent and received per round")
    limit = f"at most {timedelta(seconds=round(plan.active_deadline_s))}" if plan.active_deadline_s else "no time limit"
    parts.append(f"{plan.rounds.count} training rounds, {limit}")
    if seconds := _computing_seconds(subject):
        parts.append(f"estimated work at your measured speed: {show_estimate(seconds)}")
    if subject.backoff_limit is not None:
        parts.append(f"restarts after failures: {subject.backoff_limit}")
    if policy and policy.schedule:
        parts.append("only in your time windows")
    if policy and (dataset := policy.dataset(plan.data.dataset)) and dataset.until:
        parts.append(f"not after {dataset.until}")
    return "; ".join(parts)


def placement(subject: Subject) -> Iterator[str]:
    """Yield each request of the job's `podTemplate`, and say where the hospital's policy overrides it."""
    pod, policy = subject.pod_template, subject.policy
    selector = node_selector_of(policy, pod.node_selector) if policy else pod.node_selector
    for label, value in pod.node_selector.items():
        replaced = f", which your policy replaces with {selector[label]}" if selector[label] != value else ""
        yield f"asks for a node with the label {label}={value}{replaced}"
    for toleration in pod.tolerations:
        yield f"asks to use nodes that are reserved by {_taints(toleration)}"
    if name := pod.priority_class_name:
        is_ignored = policy is not None and priority_class_of(policy, name) != name
        yield f"asks for the priority class {name}" + (", which your site ignores" if is_ignored else "")


def warnings(subject: Subject) -> Iterator[str]:
    """Yield the warnings of too little disk space, and of too little memory on the GPU."""
    if (disk := _disk(subject)) and disk.shortage:
        yield f"Ask your administrator for disk space: {disk.shortage}."
    gpu_gib = _machine(subject).gpu_memory_gib
    if needed_gib := missing_gpu_memory(subject.plan, subject.site, gpu_gib):
        yield f"The job will probably fail here: a step needs about {needed_gib:.1f} GiB, and your GPU has {gpu_gib}."


def _machine(subject: Subject) -> Machine:
    requests_gpu = subject.resources.gpu is not None and subject.resources.gpu.count > 0
    allocates_gpu = subject.policy is not None and subject.policy.gpus is not None
    return machine_of(subject.resources, subject.pod_template, subject.devices, has_gpu=requests_gpu and allocates_gpu)


def _computing_seconds(subject: Subject) -> float | None:
    """Estimate the site's part without transfers and waiting; None without its measured speed and its statistics."""
    machine = _machine(subject)
    shared = subject.inspected.shared if subject.inspected else None
    if not (machine.is_measured and shared and shared.statistics):
        return None
    is_external = subject.plan.is_external(subject.site)
    site = estimate_site(subject.plan, shared.statistics, machine, is_external=is_external, name=subject.site)
    return site.computing_s if site else None


def _disk(subject: Subject) -> DiskInStatus | None:
    return compare_disk(subject.plan, subject.site, subject.policy, subject.inspected) if subject.policy else None


def _taints(toleration: Toleration) -> str:
    name = f"the taint {toleration.key}" if toleration.key else "any taint"
    value = f"={toleration.value}" if toleration.operator == "Equal" else ""
    return name + value + (f" ({toleration.effect})" if toleration.effect else "")
