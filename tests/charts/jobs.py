"""The pods and network policies that the operators create for a job."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from hack.federation.helm import Manifest, pod_templates, render

from fedward_operator.api.job import FederatedJobSpec, SiteJobSpec, Tracking
from fedward_operator.api.policy import SitePolicySpec
from fedward_operator.hub import resources, tracking
from fedward_operator.hub.children import Owner
from fedward_operator.hub.settings import HubSettings
from fedward_operator.main import _parser
from fedward_operator.site import resources as site_resources
from fedward_operator.site.admission import Admitted
from fedward_operator.site.cache import SiteSettings
from fedward_operator.site.views import PolicyView, SiteJobView
from fedward_protocol.plan import Data, JobIdentity, Model, Network, Plan, Rounds

SCRAPERS = [{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "monitoring"}}}]
HUB = HubSettings(
    "fed.example.org", "fed.example.org:443", "a", "t", namespace="centre", scrapers=SCRAPERS, tracker_image="l"
)
_HUB = ("hub.example:443", Path("hub-ca.crt"), "kubernetes.default.svc", Path("invitation"))
SITE = SiteSettings("north", "fed.example.org", "fedward", "t", "$(FEDWARD_GATEWAY_SERVICE_HOST):8443", *_HUB)

TRACKING = Tracking.model_validate({"mlflow": {"uri": "https://mlflow.example.org", "secretName": "mlflow"}})
_JOB = FederatedJobSpec.model_validate(
    {
        "model": {"network": {"name": "UNet"}},
        "data": {"dataset": "brats"},
        "sites": {"names": ["north"]},
        "rounds": {"count": 1},
    }
)
_PLAN = Plan(
    federation="fed.example.org",
    job=JobIdentity(name="brain", namespace="research", uid="0123456789"),
    sites=("north",),
    model=Model(network=Network()),
    data=Data(dataset="brats"),
    rounds=Rounds(count=1, quorum=1, deadline_s=1, grace_s=0),
)
_ASKED = SiteJobSpec.model_validate(
    {
        "job": {"namespace": "research", "name": "brain", "uid": "0123456789"},
        "site": "north",
        "federation": "fed.example.org",
        "attempt": 1,
        "aggregator": {"address": "fed.example.org:443", "serverName": "brain.research.fed.example.org"},
        "plan": _PLAN.canonical().decode(),
        "planDigest": "a" * 64,
        "dataset": "brats",
    }
)
_POLICY = SitePolicySpec.model_validate(
    {"datasets": [{"name": "brats", "volume": {"persistentVolumeClaim": {"claimName": "scans"}}}]}
)


def aggregator(job: str, hub: HubSettings = HUB) -> tuple[Manifest, Manifest]:
    """Return the Job of an aggregator and its network policy."""
    owner = _owner(job)
    return resources.aggregator_job(owner, _JOB, 1, hub), resources.network_policy(owner, hub)


def tracker(job: str, hub: HubSettings) -> tuple[Manifest, Manifest]:
    """Return the Job that logs a finished job to MLflow, and its network policy."""
    owner = _owner(job)
    spec = _JOB.model_copy(update={"tracking": TRACKING})
    return tracking.tracker_job(owner, spec, {"attempt": 1}, hub), tracking.network_policy(owner, hub)


def _owner(job: str) -> Owner:
    return Owner("research", job, f"uid-of-{job}")


def training(name: str, site: SiteSettings = SITE) -> Manifest:
    """Make a trainer's Job."""
    site_job = SiteJobView(name, "u", 1, "", {}, {}, {}, deleting=False)
    limits = {"cpu": "4", "memory": "8Gi", "ephemeral-storage": "10Gi"}
    admitted = Admitted(_POLICY.datasets[0].volume, "t", limits)
    return site_resources.trainer_job(site_job, _ASKED, admitted, _POLICY, "b", site)


def inspection(site: SiteSettings = SITE) -> Manifest:
    """Make the Job that looks at a dataset."""
    return site_resources.inspection_job(PolicyView("north", "u", 1, {}, {}), _POLICY, _POLICY.datasets[0], "b", site)


def device_check(site: SiteSettings = SITE) -> Manifest:
    """Make the Job that measures the CPU and the GPU."""
    return site_resources.device_check_job(PolicyView("north", "u", 1, {}, {}), _POLICY, "b", site)


def all_pods(part: str, values: Mapping[str, Any], case: str = "defaults") -> dict[str, Manifest]:
    """Return the templates of all pods of a chart with these values, and of those that its operator creates."""
    pods = dict(pod_templates(render(part, case, values)))
    arguments = pods[f"fedward-{part}-operator"]["spec"]["containers"][0]["args"]
    template = _parser().parse_args(arguments).pod_template
    hub, site = (replace(settings, pod_template=template) for settings in (HUB, SITE))
    created = {"trainer": training("brain", site), "inspection": inspection(site), "device-check": device_check(site)}
    if part == "hub":
        created = {"aggregator": aggregator("brain", hub)[0], "tracker": tracker("brain", hub)[0]}
    return pods | {name: job["spec"]["template"] for name, job in created.items()}


def network_policies() -> list[Manifest]:
    """Return the network policies that a site's operator keeps."""
    return [site_resources.network_policy(SITE), site_resources.inspection_network_policy(SITE)]


def labels(job: Manifest) -> Mapping[str, str]:
    """Return the labels of a Job's pods."""
    found: Mapping[str, str] = job["spec"]["template"]["metadata"]["labels"]
    return found
