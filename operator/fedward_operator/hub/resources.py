"""Manifests of the objects that belong to a FederatedJob."""

from __future__ import annotations

import math

from fedward_autoconfig.model_size import most_weights
from fedward_operator import naming
from fedward_operator.api.job import FederatedJobSpec
from fedward_operator.api.site import FederatedSiteStatus
from fedward_operator.api.turn import Turn
from fedward_operator.api.typed_dicts import SiteJobSpecDict
from fedward_operator.hub.children import (
    AGGREGATOR,
    PORT,
    Owner,
    child_manifest,
    owner_labels,
    pod_labels,
    pod_selector,
)
from fedward_operator.hub.planning import given_fields, has_firm_deadline
from fedward_operator.hub.settings import HubSettings
from fedward_operator.kube import kinds
from fedward_operator.manifests import Manifest
from fedward_operator.pods import TMP, failure_policy, isolation_check, mount, restricted_container, restricted_pod
from fedward_protocol.pki import aggregator_name
from fedward_protocol.plan import Plan
from fedward_protocol.quantities import parse_quantity
from fedward_protocol.releases import RELEASE

METRICS_PORT = 9090
SCRAPE_ANNOTATIONS = {"prometheus.io/scrape": "true", "prometheus.io/port": str(METRICS_PORT)}

CALLERS = ("ingress-proxy", "hub-operator")
"""Components that may connect to an aggregator: the ingress proxy and this operator."""

JOB_FAILED, MODEL_FAILED = 3, 4
"""Exit codes of the aggregator and of the containers that create the first model, when a restart cannot help."""

_PLAN = mount("plan", read=True)

_GIB = 2**30
_SHARED_COPIES = 15
"""The copies of the model beside the sites' updates, with the optimiser and the evaluation that need the most."""
_JOURNAL_NBYTES = 256 << 10
"""The room for one site's scores and events in one round."""


def storage_for(plan: Plan, most: str) -> str:
    """Return the size of the aggregator's volume for a job, as a Kubernetes quantity of at most `most`.

    It is estimated from the model's size and the numbers of sites and rounds. If the plan does not tell the model's
    size, the result is `most`.
    """
    weights = most_weights(plan)
    if weights is None:
        return most
    sites = len(plan.sites)
    # Two for each site, because an update can be sent again.
    models_nbytes = 4 * weights * (2 * sites + _SHARED_COPIES)
    gibibytes = 1 + math.ceil((models_nbytes + _JOURNAL_NBYTES * sites * plan.rounds.count) / _GIB)
    return f"{gibibytes}Gi" if gibibytes * _GIB < parse_quantity(most) else most


def claim(owner: Owner, settings: HubSettings, plan: Plan | None = None) -> Manifest:
    """Return the aggregator's PersistentVolumeClaim. If `plan` is given, its size is estimated from the plan."""
    storage = settings.storage if plan is None else storage_for(plan, settings.storage)
    spec: Manifest = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": storage}}}
    if settings.storage_class is not None:
        spec["storageClassName"] = settings.storage_class
    return child_manifest(kinds.CLAIM, owner, naming.aggregator(owner.name), spec=spec)


def service(owner: Owner) -> Manifest:
    spec = {
        "selector": pod_selector(owner, AGGREGATOR),
        "ports": [{"name": "grpc", "port": PORT, "targetPort": PORT, "protocol": "TCP", "appProtocol": "grpc"}],
    }
    return child_manifest(kinds.SERVICE, owner, naming.aggregator(owner.name), spec=spec)


def scraper_rules(settings: HubSettings) -> list[Manifest]:
    """Return the ingress rules that let Prometheus read a pod's metrics."""
    scrapers = [dict(peer) for peer in settings.scrapers]
    return [{"from": scrapers, "ports": [{"protocol": "TCP", "port": METRICS_PORT}]}] if scrapers else []


def network_policy(owner: Owner, settings: HubSettings) -> Manifest:
    """Let only the ingress proxy and the operator connect to an aggregator, and Prometheus to its metrics."""
    home = {"matchLabels": {"kubernetes.io/metadata.name": settings.namespace}}
    callers = [
        {"namespaceSelector": home, "podSelector": {"matchLabels": {naming.LABEL_COMPONENT: component}}}
        for component in CALLERS
    ]
    ingress = [{"from": callers, "ports": [{"protocol": "TCP", "port": PORT}]}, *scraper_rules(settings)]
    spec = {
        "podSelector": {"matchLabels": pod_selector(owner, AGGREGATOR)},
        "policyTypes": ["Ingress", "Egress"],
        "ingress": ingress,
        # Set explicitly so that server-side apply removes rules added by others.
        "egress": [],
    }
    return child_manifest(kinds.NETWORK_POLICY, owner, naming.aggregator(owner.name), spec=spec)


def aggregator_job(
    owner: Owner, spec: FederatedJobSpec, attempt: int, settings: HubSettings, *, has_model: bool = False
) -> Manifest:
    """Return the Job of the aggregator; its init containers create the first model unless the job has one."""
    manifest = child_manifest(kinds.JOB, owner, naming.aggregator_job(owner.name, attempt))
    labels = pod_labels(owner, AGGREGATOR, attempt)
    manifest["metadata"]["labels"] |= labels | {naming.LABEL_BASIS: str(RELEASE)}
    first, first_volumes = ([], []) if has_model else _first_model(spec, settings)
    if first and settings.verify_isolation:
        first.insert(0, isolation_check(settings.trainer_image))
    aggregator = restricted_container(
        "aggregator",
        settings.aggregator_image,
        [
            *("--plan", "/plan/plan.json", "--attempt", str(attempt), "--state", "/state", "--tls", "/tls"),
            *("--listen", f"0.0.0.0:{PORT}", "--metrics", f"0.0.0.0:{METRICS_PORT}"),
            *("--initial", "/initial/model.safetensors"),
            *(["--wait-for-repair"] if spec.waits_for_repair else []),
            *(["--firm-deadline"] if has_firm_deadline(given_fields(spec)) else []),
        ],
        mounts=[_PLAN, mount("tmp", TMP), mount("state"), mount("initial", read=True), mount("tls", read=True)],
    )
    aggregator["ports"] = [
        {"name": "grpc", "containerPort": PORT},
        {"name": "metrics", "containerPort": METRICS_PORT},
    ]
    aggregator["readinessProbe"] = {"tcpSocket": {"port": PORT}, "periodSeconds": 1}
    aggregator["livenessProbe"] = {"httpGet": {"path": "/healthz", "port": "metrics"}, "periodSeconds": 20}
    pod = restricted_pod(
        settings.pod_template,
        labels,
        containers=[aggregator],
        init_containers=first,
        volumes=[
            {"name": "plan", "configMap": {"name": naming.plan(owner.name)}},
            {"name": "state", "persistentVolumeClaim": {"claimName": naming.aggregator(owner.name)}},
            {"name": "tls", "secret": {"secretName": naming.aggregator_tls(owner.name), "defaultMode": 0o440}},
            *({"name": name, "emptyDir": {}} for name in ("initial", "tmp")),
            *first_volumes,
        ],
    )
    pod["metadata"]["annotations"] |= SCRAPE_ANNOTATIONS
    final_codes = {"aggregator": JOB_FAILED, **{each["name"]: MODEL_FAILED for each in first}}
    job = {
        "backoffLimit": spec.backoff_limit,
        "podReplacementPolicy": "Failed",
        "podFailurePolicy": failure_policy(final_codes),
        "template": pod,
    }
    return {**manifest, "spec": job}


def _first_model(spec: FederatedJobSpec, settings: HubSettings) -> tuple[list[Manifest], list[Manifest]]:
    """Return the init containers that create the first model, and their volumes."""
    # This container runs the researcher's code, so it must not see a volume with the updates of single sites.
    initialise = restricted_container(
        "initialise",
        spec.image or settings.trainer_image,
        ["initialise", "--plan", "/plan/plan.json", "--out", "/initial/model.safetensors"],
        mounts=[_PLAN, mount("initial"), mount("scratch", TMP)],
    )
    scratch: Manifest = {"name": "scratch", "emptyDir": {}}
    source = spec.model.initial
    if source is None:
        return [initialise], [scratch]
    # Another container copies the one file with the initial weights.
    claim_name, path = (naming.aggregator(source.job), "models") if source.job else ("", "")
    if source.persistent_volume_claim is not None:
        claim_name, path = source.persistent_volume_claim.claim_name, source.persistent_volume_claim.path
    copy = restricted_container(
        "weights",
        settings.aggregator_image,
        # Kubernetes expands $(NAME) in arguments.
        ["--plan", "/plan/plan.json", "--source", f"/source/{path}".replace("$", "$$"), "--out", "/weights/model"],
        mounts=[_PLAN, mount("source", read=True), mount("weights")],
    )
    copy["command"] = ["python3", "-m", "fedward_server.models"]
    initialise["args"] += ["--weights", "/weights/model"]
    initialise["volumeMounts"].append(mount("weights", read=True))
    source_volume = {"name": "source", "persistentVolumeClaim": {"claimName": claim_name, "readOnly": True}}
    return [copy, initialise], [scratch, source_volume, {"name": "weights", "emptyDir": {}}]


def gpus_at(spec: FederatedJobSpec, offer: FederatedSiteStatus) -> int | None:
    """Return how many GPUs to request at a site: as many as it offers, within the job's minimum and `upTo`.

    The result is None for a job without `resources.gpu`.
    """
    gpu = spec.resources.to_reserve(has_script=spec.model.script is not None).gpu
    if gpu is None:
        return None
    return max(gpu.count, min(offer.gpus, gpu.most))


def site_job(
    owner: Owner,
    spec: FederatedJobSpec,
    site: str,
    plan: tuple[str, str],
    settings: HubSettings,
    *,
    attempt: int,
    suspend: bool,
    turn: Turn | None = None,
    gpus: int | None = None,
    unmasked: str = "",
) -> Manifest:
    """Return the SiteJob of one site; `plan` is its text and digest, and `gpus` the result of `gpus_at`."""
    text, digest = plan
    document: SiteJobSpecDict = {
        "job": {"namespace": owner.namespace, "name": owner.name, "uid": owner.uid},
        "site": site,
        "federation": settings.federation,
        "attempt": attempt,
        "suspend": suspend,
        "aggregator": {
            "address": settings.address,
            "serverName": aggregator_name(owner.name, owner.namespace, settings.federation),
        },
        "plan": text,
        "planDigest": digest,
        "dataset": spec.data.dataset,
        "resources": spec.resources.as_stored(),
        "podTemplate": spec.pod_template.as_stored(),
        "backoffLimit": spec.backoff_limit,
    }
    if gpu := document["resources"].get("gpu"):
        gpu.pop("upTo", None)
        if gpus is not None:
            gpu["count"] = gpus
    if spec.image is not None:
        document["image"] = spec.image
    initial = spec.model.initial
    continues = {naming.LABEL_INITIAL_JOB: initial.job} if initial and initial.job else {}
    metadata = {
        "namespace": naming.site_namespace(site),
        "name": naming.site_job(owner.name, owner.namespace),
        "labels": {**owner_labels(owner), naming.LABEL_SIDE: "hub", **continues},
        "annotations": (turn or Turn()).annotations | ({naming.UNMASKED: unmasked} if unmasked else {}),
    }
    return kinds.SITE_JOB.manifest(metadata, spec=document)
