"""Manifests of the objects that run at a hospital: trainers, inspections, their network policies and secrets."""

from __future__ import annotations

import base64
import hashlib
import json
import math
import uuid
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict
from datetime import datetime, timedelta
from typing import Any

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from fedward_autoconfig.footprint import CACHE_SHARE
from fedward_operator import naming
from fedward_operator.api.job import SiteJobSpec
from fedward_operator.api.policy import Dataset, Privacy, SitePolicySpec, StateVolume, Volume
from fedward_operator.conditions import show_time
from fedward_operator.kube import kinds
from fedward_operator.manifests import Manifest
from fedward_operator.pods import TMP, failure_policy, isolation_check, mount, restricted_container, restricted_pod
from fedward_operator.site import devices
from fedward_operator.site.admission import Admitted, find_approval
from fedward_operator.site.cache import SiteSettings
from fedward_operator.site.decide import FRESH_POD, NEEDS_APPROVAL, restarts_of
from fedward_operator.site.isolation import INSPECTION, TRAINER, gateway_rule
from fedward_operator.site.job_tokens import job_token
from fedward_operator.site.placement import gpu_resource, place
from fedward_operator.site.record_claims import claim_name
from fedward_operator.site.views import PolicyView, SiteJobView
from fedward_protocol.datasets.cohort import KEY_FILE, key_id
from fedward_protocol.datasets.inspection import (
    MIN_CASES_VARIABLE,
    NO_RECORD,
    PARTS_VARIABLE,
    RECORD_VARIABLE,
    REPORT_PARTS,
)
from fedward_protocol.job_token import StudyScope, sign
from fedward_protocol.plan import JobIdentity, Plan
from fedward_protocol.quantities import parse_quantity

REFUSED = 4
"""Exit code of a trainer or inspection that would fail again."""

# These scripts are not subcommands, so that they work in trainer images of every version.
_INSPECT_WITH_LOCK = """\
import fcntl, os, sys
path, *arguments = sys.argv[1:]
lock = os.open(path + ".new", os.O_CREAT | os.O_RDWR)
fcntl.flock(lock, fcntl.LOCK_EX)
os.rename(path + ".new", path)
os.set_inheritable(lock, True)
os.execv(sys.executable, [sys.executable, "-m", "fedward_node.trainer", *arguments])
"""
"""A script that holds a file lock during the inspection. Unlike a marker file, it also signals a killed one's end."""
_COPY_PART = """\
import fcntl, os, shutil, sys, time
path, part, message = sys.argv[1:]
deadline = time.monotonic() + 600
while not os.path.exists(path):
    if time.monotonic() > deadline:
        sys.exit("the inspection has not started")
    time.sleep(0.2)
fcntl.flock(os.open(path, os.O_RDONLY), fcntl.LOCK_SH)
if os.path.exists(part):
    shutil.copyfile(part, message)
"""
"""A script that waits for the inspection's lock, then copies a part of the report into its termination message."""
_COPIER_RESOURCES = {"cpu": "50m", "memory": "64Mi"}
_MAX_CHECK_CACHE_SIZE = "10Gi"
"""Enough for 300,000 cases. A claim as large as a trainer's could use up the quota that was meant for that one."""

_CORES_PER_GPU = 2
"""The CPU cores requested per GPU by default. More might not fit beside the gateway on a node with four cores."""
_CHECKPOINT_S = 120
_DEVICE_CHECK_S = 3600
"""Long enough to start a node and pull the image. A check that hangs in the driver then frees its GPU."""
_TOKEN_LIFE, _CLOCK_SKEW = timedelta(days=30), timedelta(minutes=5)


def _owned(
    kind: kinds.Kind,
    name: str,
    owner: SiteJobView | PolicyView,
    labels: Mapping[str, str],
    settings: SiteSettings,
    **content: Any,
) -> Manifest:
    """Return the manifest of an object that Kubernetes deletes with its owner."""
    owner_kind = kinds.SITE_JOB if isinstance(owner, SiteJobView) else kinds.SITE_POLICY
    references = [owner_kind.owner_reference(owner.name, owner.uid)]
    metadata = {"namespace": settings.namespace, "name": name, "labels": dict(labels), "ownerReferences": references}
    return kind.manifest(metadata, **content)


def state_volume(job: SiteJobSpec, policy: SitePolicySpec, settings: SiteSettings) -> StateVolume | None:
    """Return the settings of the persistent volume for a trainer's state; None if the trainer gets none.

    The policy's `stateVolume` decides. Without it, a trainer gets one if the policy has a schedule that interrupts
    training, or if the model has local tensors, which exist only at this site.
    """
    if policy.state_volume is not None:
        return None if policy.state_volume.enabled is False else policy.state_volume
    # A round longer than a window would never end, and local tensors would start again from their initial values.
    if policy.schedule is not None or Plan.parse(job.plan.encode()).model.local:
        return StateVolume(storage_class_name=settings.storage_class or None)
    return None


def state_claim(owner: SiteJobView, volume: StateVolume, settings: SiteSettings) -> Manifest:
    labels = {naming.LABEL_SITE_JOB: owner.name}
    return _owned(kinds.CLAIM, naming.state(owner.name), owner, labels, settings, spec=_claim_spec(volume))


def record_claim(owner: PolicyView, policy: SitePolicySpec, dataset: Dataset, settings: SiteSettings) -> Manifest:
    """Return the claim on which a dataset's inspections keep their record of checked cases."""
    volume = policy.state_volume or StateVolume(storage_class_name=settings.storage_class or None)
    volume = volume.model_copy(update={"size": min(volume.size, _MAX_CHECK_CACHE_SIZE, key=parse_quantity)})
    labels = {naming.LABEL_COMPONENT: INSPECTION, naming.LABEL_DATASET: dataset.name}
    return _owned(kinds.CLAIM, claim_name(dataset), owner, labels, settings, spec=_claim_spec(volume))


def _claim_spec(volume: StateVolume) -> Manifest:
    spec: Manifest = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": volume.size}}}
    if volume.storage_class_name is not None:
        spec["storageClassName"] = volume.storage_class_name
    return spec


def basis_of(job: SiteJobSpec, policy: SitePolicySpec, admitted: Admitted) -> str:
    """Return a digest of what a trainer is started with; it is restarted when that changes.

    The image and defaults are not part of it, so that an upgrade of the chart does not restart running trainers.
    """
    kept = ("image", "priority_class_name", "seconds")
    started = {name: value for name, value in asdict(admitted).items() if value and name not in kept}
    content = [
        *(job.job.uid, job.attempt, job.plan_digest, job.dataset),
        *(job.aggregator.address, job.aggregator.server_name),
        *(_privacy_in_basis(policy.privacy), policy.export, started),
    ]
    if policy.keep_models is not None:  # a session with the earlier number would remove models that are to stay
        content.append({"keepModels": policy.keep_models})
    if policy.bandwidth is not None:
        content.append(policy.bandwidth)
    if others := policy.same_patients(job.dataset):
        content.append({"samePatients": others})
    if policy.keep_case_scores:
        content.append("keepCaseScores")
    if policy.queue or policy.trainer_labels or policy.trainer_annotations:
        content.append([policy.queue, policy.trainer_labels, policy.trainer_annotations])
    text = json.dumps(content, sort_keys=True, default=lambda model: model.model_dump(exclude_defaults=True))
    return hashlib.sha256(text.encode()).hexdigest()[:32]


def _privacy_in_basis(privacy: Privacy) -> dict[str, Any]:
    """Return the rules that the gateway enforces, in the form that the digests of running trainers cover."""
    rules = privacy.model_dump(exclude_defaults=True, exclude={"exact_results", "min_cases"})
    if privacy.min_cases:
        rules["min_cases"] = privacy.min_cases
    return rules


def token_terms(job: SiteJobSpec, policy: SitePolicySpec, settings: SiteSettings) -> str:
    """Return a string that changes with the dataset's last allowed day, and with the site's key for pseudonyms.

    When it changes, the Secret with the trainer's job token is renewed without restarting the trainer.
    """
    dataset = policy.dataset(job.dataset)
    until = dataset.until if dataset else None
    return (until or "") + (key_id(settings.cohort_key) if settings.cohort_key else "")


def token_secret(
    owner: SiteJobView,
    job: SiteJobSpec,
    policy: SitePolicySpec,
    basis: str,
    key: Ed25519PrivateKey,
    settings: SiteSettings,
    now: datetime,
    study: StudyScope | None = None,
) -> Manifest:
    """Return the Secret with a trainer's plan and signed job token.

    Raises:
        ValueError: the token is too long for a header.
    """
    dataset = policy.dataset(job.dataset)
    # The gateway then enforces the dataset's last day even if the operator is down.
    expires = min(now + _TOKEN_LIFE, dataset.ends) if dataset and dataset.ends else now + _TOKEN_LIFE
    token = job_token(
        policy,
        Plan.parse(job.plan.encode()),
        job.dataset,
        token_id=str(uuid.uuid5(uuid.NAMESPACE_URL, f"{owner.uid}/{job.attempt}/{show_time(now)}")),
        federation=settings.federation,
        job=JobIdentity(name=job.job.name, namespace=job.job.namespace, uid=job.job.uid),
        attempt=job.attempt,
        site=settings.site,
        plan_digest=job.plan_digest,
        aggregator=job.aggregator.address,
        aggregator_name=job.aggregator.server_name,
        approval=find_approval(owner, job),
        initial_job=owner.labels.get(naming.LABEL_INITIAL_JOB),
        not_before=now - _CLOCK_SKEW,
        expires=expires,
        study=study,
    )
    files = {"plan.json": job.plan.encode(), "job-token": sign(token, key)}
    if settings.cohort_key:
        files[KEY_FILE] = settings.cohort_key
    labels = {naming.LABEL_SITE_JOB: owner.name}
    data = {name: base64.b64encode(content).decode() for name, content in files.items()}
    manifest = _owned(kinds.SECRET, naming.job_token(owner.name), owner, labels, settings, type="Opaque", data=data)
    renew_after = show_time(now + _TOKEN_LIFE * 2 / 3)
    manifest["metadata"]["annotations"] = {naming.TRAINER_DIGEST: basis, naming.RENEW_AFTER: renew_after}
    return manifest


def trainer_job(
    owner: SiteJobView,
    job: SiteJobSpec,
    admitted: Admitted,
    policy: SitePolicySpec,
    basis: str,
    settings: SiteSettings,
) -> Manifest:
    restarts = restarts_of(owner.status, job.attempt)
    labels = {
        **(policy.trainer_labels or {}),
        naming.LABEL_COMPONENT: TRAINER,
        naming.LABEL_SITE_JOB: owner.name,
        naming.LABEL_ATTEMPT: str(job.attempt),
        naming.TRAINER_DIGEST: basis,
    }
    pod = _trainer_pod(owner, labels, admitted, policy, state_volume(job, policy, settings), settings)
    pod["spec"]["containers"][0]["env"] += _program_environment(job, admitted, restarts)
    spec = {
        "backoffLimit": job.backoff_limit - restarts,
        "podReplacementPolicy": "Failed",
        # A pod cannot know that it is its Job's last, which must report the failure. So a fresh pod gets a new Job.
        "podFailurePolicy": failure_policy({"trainer": REFUSED}, FRESH_POD, NEEDS_APPROVAL),
        "template": pod,
    }
    manifest = _owned(kinds.JOB, naming.trainer_job(owner.name, job.attempt), owner, labels, settings, spec=spec)
    if restarts:
        manifest["metadata"]["labels"][naming.LABEL_RESTARTS] = str(restarts)
    _enqueue(manifest, policy)
    if policy.trainer_annotations:
        manifest["metadata"]["annotations"] = dict(policy.trainer_annotations)
        pod["metadata"]["annotations"] |= policy.trainer_annotations
    return manifest


def _enqueue(job: Manifest, policy: SitePolicySpec) -> None:
    """Leave a Job's start to Kueue, if the policy names a queue. Some clusters refuse any Job without one."""
    if policy.queue is not None:
        job["metadata"]["labels"][naming.LABEL_QUEUE] = policy.queue
        job["spec"]["suspend"] = True  # so that it does not bypass the queue while Kueue's webhook is away


def _program_environment(job: SiteJobSpec, admitted: Admitted, restarts: int) -> Iterator[Manifest]:
    yield {"name": "FEDWARD_FRESH_PODS", "value": str(job.backoff_limit - restarts)}
    script, gpus = Plan.parse(job.plan.encode()).model.script, sum((admitted.gpus or {}).values())
    if script is not None and 0 < gpus < script.processes:  # with resources.gpu.upTo
        yield {"name": "FEDWARD_PROCESSES", "value": str(gpus)}


def _trainer_pod(
    owner: SiteJobView,
    labels: Mapping[str, str],
    admitted: Admitted,
    policy: SitePolicySpec,
    claim: StateVolume | None,
    settings: SiteSettings,
) -> Manifest:
    state: Manifest = {"emptyDir": {}}
    if claim is not None:
        state = {"persistentVolumeClaim": {"claimName": naming.state(owner.name)}}
    # /dev/shm, where data loaders exchange batches, has only 64 MiB by default.
    memory = admitted.resources.get("memory")
    shared_memory = str(int(parse_quantity(memory) / 2)) if memory else "2Gi"
    trainer = restricted_container(
        "trainer",
        admitted.image,
        [
            *("run", "--plan", "/job/plan.json", "--job-token", "/job/job-token", "--data", "/data"),
            *("--state", "/state", "--gateway", settings.gateway, "--gateway-ca", "/gateway/ca.crt"),
        ],
        mounts=[
            *(mount(name, read=True) for name in ("job", "data", "gateway")),
            mount("shared-memory", "/dev/shm"),  # noqa: S108 a volume of the pod
            *(mount("state"), mount("tmp", TMP)),
        ],
    )
    trainer["resources"] = _resources(admitted)
    trainer["env"] = list(_environment(admitted, policy, claim))
    # Never the end of the log, which may contain patients' names: the SiteJob's status is sent to the hub.
    trainer["terminationMessagePolicy"] = "File"
    pod = restricted_pod(
        settings.pod_template,
        labels,
        init_containers=[isolation_check(settings.trainer_image)],
        containers=[trainer],
        volumes=[
            {"name": "job", "secret": {"secretName": naming.job_token(owner.name), "defaultMode": 0o440}},
            {"name": "data", **_data_volume(admitted.volume)},
            {"name": "gateway", "configMap": {"name": settings.gateway_ca}},
            {"name": "shared-memory", "emptyDir": {"medium": "Memory", "sizeLimit": shared_memory}},
            {"name": "tmp", "emptyDir": {}},
            {"name": "state", **state},
        ],
        supplemental_groups=admitted.supplemental_groups,
    )
    # Trainers cannot use DNS: service links give them the gateway's address, and a name server that refuses at once
    # saves programs such as torchrun a timeout of 10 s for each lookup.
    pod["spec"] |= {
        "enableServiceLinks": True,
        "dnsPolicy": "None",
        "dnsConfig": {"nameservers": ["127.0.0.1"]},
        "terminationGracePeriodSeconds": _CHECKPOINT_S,
    }
    classes = {"runtimeClassName": admitted.runtime_class_name, "priorityClassName": admitted.priority_class_name}
    pod["spec"] |= {name: value for name, value in classes.items() if value}
    place(pod, policy, admitted.volume, admitted.node_selector, admitted.tolerations)
    return pod


def _environment(admitted: Admitted, policy: SitePolicySpec, claim: StateVolume | None) -> Iterator[Manifest]:
    if cpu := admitted.resources.get("cpu"):
        # Libraries would start a thread for each core of the node.
        yield {"name": "OMP_NUM_THREADS", "value": str(math.ceil(parse_quantity(cpu)))}
    if not admitted.gpus:
        # Otherwise an image may request all GPUs of the node from NVIDIA's runtime.
        yield {"name": "NVIDIA_VISIBLE_DEVICES", "value": "void"}
    elif not policy.cpu_fallback:
        yield {"name": "FEDWARD_GPUS", "value": str(sum(admitted.gpus.values()))}
    if size := claim.size if claim else admitted.resources.get("ephemeral-storage"):
        # The free space that a pod sees may be the node's. The other half is for models and checkpoints.
        yield {"name": "FEDWARD_CACHE_BYTES", "value": str(int(CACHE_SHARE * int(parse_quantity(size))))}
    # Even an emptyDir outlasts the training program, which starts again after a crash or an opt-out.
    yield {"name": "FEDWARD_CACHE_FOLDER", "value": "/state/cases"}
    # The default claim holds only a few CTs. A hospital that names a volume may want no scan anywhere else.
    if claim and policy.state_volume is None:
        yield {"name": "FEDWARD_CACHE_OVERFLOW_FOLDER", "value": TMP}
        if size := admitted.resources.get("ephemeral-storage"):
            yield {"name": "FEDWARD_CACHE_OVERFLOW_BYTES", "value": str(int(CACHE_SHARE * int(parse_quantity(size))))}


def _resources(admitted: Admitted) -> Manifest:
    gpus = admitted.gpus or {}
    requests = dict(admitted.resources)
    limits = requests | {name: str(count) for name, count in gpus.items()}
    if gpus and "cpu" not in requests:  # without a limit, so that the loader can also use idle cores
        requests["cpu"] = str(_CORES_PER_GPU * sum(gpus.values()))
    return {"requests": requests, "limits": limits}


def _data_volume(volume: Volume) -> Manifest:
    if volume.host_path is not None:
        return {"hostPath": {"path": volume.host_path.path, "type": "Directory"}}
    claim = volume.persistent_volume_claim
    return {"persistentVolumeClaim": {"claimName": claim.claim_name if claim else "", "readOnly": True}}


def network_policy(settings: SiteSettings) -> Manifest:
    """Return the network policy of trainers: only the gateway is reachable, not even DNS, which could leak data."""
    return _network_policy("fedward-trainers", TRAINER, [gateway_rule(settings.gateway)], settings)


def inspection_network_policy(settings: SiteSettings) -> Manifest:
    return _network_policy("fedward-inspections", INSPECTION, [], settings)


def _network_policy(name: str, component: str, egress: Sequence[Manifest], settings: SiteSettings) -> Manifest:
    spec = {
        "podSelector": {"matchLabels": {naming.LABEL_COMPONENT: component}},
        "policyTypes": ["Ingress", "Egress"],
        # Set explicitly so that server-side apply removes rules added by others.
        "ingress": [],
        "egress": list(egress),
    }
    return kinds.NETWORK_POLICY.manifest({"namespace": settings.namespace, "name": name}, spec=spec)


def inspection_job(
    owner: PolicyView,
    policy: SitePolicySpec,
    dataset: Dataset,
    basis: str,
    settings: SiteSettings,
    *,
    has_record: bool = False,
) -> Manifest:
    """Return the Job that inspects a dataset. It needs no deadline: an inspection that stands still ends itself."""
    containers = _inspection_containers(dataset, dataset.min_cases(policy.privacy.min_cases), settings)
    volumes = [{"name": "data", **_data_volume(dataset.volume)}]
    if has_record:
        volumes.append({"name": "record", "persistentVolumeClaim": {"claimName": claim_name(dataset)}})
        containers[0]["volumeMounts"].append(mount("record"))
    containers[0]["env"].append({"name": RECORD_VARIABLE, "value": "/record" if has_record else NO_RECORD})
    if len(containers) > 1:
        volumes.append({"name": "report", "emptyDir": {}})
    labels = {naming.LABEL_COMPONENT: INSPECTION, naming.LABEL_DATASET: dataset.name, naming.LABEL_BASIS: basis}
    pod = restricted_pod(
        settings.pod_template,
        labels,
        containers=containers,
        volumes=volumes,
        supplemental_groups=dataset.supplemental_groups,
    )
    place(pod, policy, dataset.volume)
    spec = {
        "backoffLimit": 2,
        "podReplacementPolicy": "Failed",
        "podFailurePolicy": failure_policy({INSPECTION: REFUSED}),
        "template": pod,
    }
    manifest = _owned(kinds.JOB, naming.inspection_job(dataset.name, basis), owner, labels, settings, spec=spec)
    _enqueue(manifest, policy)
    return manifest


def device_check_job(owner: PolicyView, policy: SitePolicySpec, basis: str, settings: SiteSettings) -> Manifest:
    """Return the Job that measures a CPU core and one GPU on a trainer's node. It mounts no scans."""
    container = restricted_container(devices.COMPONENT, settings.trainer_image, ["measure"], [mount("tmp", TMP)])
    labels = {naming.LABEL_COMPONENT: devices.COMPONENT, naming.LABEL_BASIS: basis}
    pod = restricted_pod(settings.pod_template, labels, [container], [{"name": "tmp", "emptyDir": {}}])
    pod["spec"]["terminationGracePeriodSeconds"] = 1  # a trainer may wait for its GPU
    (container,) = pod["spec"]["containers"]
    reserved = container.get("resources") or {}
    requests = dict(reserved.get("requests") or {})
    limits = dict(reserved.get("limits") or {})
    if "cpu" in limits and policy.limits.cpu:
        # A quota may need a limit, and a GPU is best timed with that of a trainer.
        requests["cpu"] = limits["cpu"] = policy.limits.cpu
    if policy.gpus is None:
        container["env"] = [{"name": "NVIDIA_VISIBLE_DEVICES", "value": "void"}]
    else:
        limits[gpu_resource(policy.gpus)] = "1"
        if policy.gpus.runtime_class_name:
            pod["spec"]["runtimeClassName"] = policy.gpus.runtime_class_name
    container["resources"] = reserved | {"requests": requests, "limits": limits}
    place(pod, policy)
    spec = {"backoffLimit": 0, "activeDeadlineSeconds": _DEVICE_CHECK_S, "template": pod}
    manifest = _owned(kinds.JOB, f"{devices.COMPONENT}-{basis[:8]}", owner, labels, settings, spec=spec)
    _enqueue(manifest, policy)
    return manifest


def _inspection_containers(dataset: Dataset, min_cases: int, settings: SiteSettings) -> list[Manifest]:
    """Return the containers of the pod that inspects a dataset, and reports through their termination messages.

    A report with statistics is too long for one message, so further containers each carry a part. They are not init
    containers: a pod is not ready while one of those runs, and Kueue evicts a pod that is not ready for long.
    """
    container = restricted_container(
        INSPECTION,
        settings.trainer_image,
        ["inspect", "--data", "/data", "--format", dataset.format or "auto"],
        mounts=[mount("data", read=True)],
    )
    container["terminationMessagePolicy"] = "File"  # the report, never the end of the log
    container["env"] = [{"name": MIN_CASES_VARIABLE, "value": str(min_cases)}]
    if dataset.share != "statistics":
        return [container]
    container["env"].append({"name": PARTS_VARIABLE, "value": "/report"})
    container["volumeMounts"].append(mount("report"))
    lock = "/report/lock"
    container["command"] = ["tini", "--", "python3", "-c", _INSPECT_WITH_LOCK, lock]
    containers = [container]
    for number in range(1, REPORT_PARTS):
        paths = [lock, f"/report/{number}", "/dev/termination-log"]
        copier = restricted_container(f"report-{number}", settings.trainer_image, paths, [mount("report", read=True)])
        copier["command"] = ["python3", "-S", "-c", _COPY_PART]
        copier["terminationMessagePolicy"] = "File"
        # With the chart's defaults, the pod would reserve the inspection's resources three times.
        copier["resources"] = {"requests": dict(_COPIER_RESOURCES), "limits": dict(_COPIER_RESOURCES)}
        containers.append(copier)
    return containers
