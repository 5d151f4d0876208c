"""Log a FederatedJob to MLflow once it has ended.

This is done by a tracker: a Kubernetes Job that runs `fedward track` on the files that the aggregator has left.
"""

from __future__ import annotations

import json
import logging

from fedward_operator import naming
from fedward_operator.api.job import CREDENTIALS, FederatedJobSpec
from fedward_operator.api.statuses import EndedJobDict, training_start
from fedward_operator.api.typed_dicts import FederatedJobDict
from fedward_operator.hub import cautions
from fedward_operator.hub.cache import HubCaches, own
from fedward_operator.hub.children import TRACKER, Owner, child_manifest, pod_labels, pod_selector
from fedward_operator.hub.observed import Decision, Stage, Tracker
from fedward_operator.hub.resources import METRICS_PORT, SCRAPE_ANNOTATIONS, scraper_rules
from fedward_operator.hub.settings import HubSettings
from fedward_operator.hub.status import is_tracking_settled
from fedward_operator.kube import kinds
from fedward_operator.kube.client import ApiError, Client, UnavailableError
from fedward_operator.manifests import Manifest
from fedward_operator.pods import TMP, Problem, explain_refusal, mount, restricted_container, restricted_pod

_DEADLINE_S = 24 * 3600
"""How long an unavailable server is retried."""
_REPORTED = ("DatasetsValid", cautions.CONDITION)
"""The conditions whose warnings belong in the report, and are not in the aggregator's journal."""

_log = logging.getLogger(__name__)


def network_policy(owner: Owner, settings: HubSettings) -> Manifest:
    """Return the NetworkPolicy of the pod that logs a job to MLflow.

    The pod may connect only to the destinations that the hub's administrator has configured.
    """
    spec = {
        "podSelector": {"matchLabels": pod_selector(owner, TRACKER)},
        "policyTypes": ["Ingress", "Egress"],
        "ingress": scraper_rules(settings),
        "egress": [dict(rule) for rule in settings.tracking_egress],
    }
    return child_manifest(kinds.NETWORK_POLICY, owner, naming.tracker(owner.name), spec=spec)


def tracker_job(owner: Owner, spec: FederatedJobSpec, ended: EndedJobDict, settings: HubSettings) -> Manifest:
    """Return the Kubernetes Job that logs a FederatedJob to MLflow; `ended` is the outcome, passed as `--status`."""
    assert spec.tracking is not None
    head = child_manifest(kinds.JOB, owner, naming.tracker(owner.name))
    labels = pod_labels(owner, TRACKER, ended["attempt"])
    head["metadata"]["labels"] |= labels
    if spec.image is not None:
        ended = ended | {"image": spec.image}
    status = json.dumps(ended | {"tracking": spec.tracking.model_dump(by_alias=True, exclude_none=True)})
    run, tmp = mount("run", "/run/job"), mount("tmp", TMP)
    # Only this container sees the volume, which holds the updates of single sites; it has no credentials.
    collect = restricted_container(
        "collect",
        settings.tracker_image,
        # Kubernetes expands $(NAME) in arguments.
        ["/run/job", "--collect", "/state", "--plan", "/plan/plan.json", "--status", status.replace("$", "$$")],
        mounts=[mount("plan", read=True), mount("state", read=True), run, tmp],
    )
    log = restricted_container(
        "log",
        settings.tracker_image,
        ["/run/job", "--credentials", "/mlflow", "--metrics", f"0.0.0.0:{METRICS_PORT}"],
        mounts=[run, tmp, mount("mlflow", read=True)],
    )
    log["ports"] = [{"name": "metrics", "containerPort": METRICS_PORT}]
    secret = spec.tracking.mlflow.secret_name
    # These keys and no others: whoever may create jobs need not be allowed to read Secrets.
    keys = [{"key": key, "path": key} for key in (*CREDENTIALS, "ca.crt")]
    credentials = {"secret": {"secretName": secret, "optional": True, "items": keys, "defaultMode": 0o440}}
    pod = restricted_pod(
        settings.pod_template,
        labels,
        containers=[log],
        init_containers=[collect],
        volumes=[
            {"name": "plan", "configMap": {"name": naming.plan(owner.name)}},
            {"name": "state", "persistentVolumeClaim": {"claimName": naming.aggregator(owner.name), "readOnly": True}},
            {"name": "mlflow", **(credentials if secret else {"emptyDir": {}})},
            *({"name": name, "emptyDir": {}} for name in ("run", "tmp")),
        ],
    )
    pod["metadata"]["annotations"] |= SCRAPE_ANNOTATIONS
    pod["spec"]["restartPolicy"] = "OnFailure"
    return {**head, "spec": {"activeDeadlineSeconds": _DEADLINE_S, "backoffLimit": 1000, "template": pod}}


class TrackerReconciler:
    """Creates the Kubernetes Jobs that log ended jobs to MLflow. A failure here does not affect the FederatedJob."""

    def __init__(self, client: Client, caches: HubCaches, settings: HubSettings) -> None:
        self._client, self._caches, self._settings = client, caches, settings

    def observe(self, owner: Owner, refused: Problem | None = None) -> Tracker:
        job = own(self._caches.trackers, owner, naming.tracker(owner.name))
        return Tracker(bool(self._settings.tracker_image), job, refused)

    async def reconcile(
        self, owner: Owner, job: FederatedJobDict, spec: FederatedJobSpec, decision: Decision
    ) -> Problem | None:
        """Create the Kubernetes Job that logs an ended job to MLflow, if needed; return the problem if that fails."""
        status, tracker = job["status"], self.observe(owner)
        if spec.tracking is None or decision.stage not in (Stage.COMPLETED, Stage.FAILED):
            return None
        if not tracker.offered or tracker.job or is_tracking_settled(status):
            return None
        pods = self._caches.pods.of(owner.key)
        if not status.get("completionTime") or any(
            pod.owner == owner.uid and pod.phase not in ("Succeeded", "Failed") for pod in pods
        ):
            return None  # the aggregator still uses the volume
        ended: EndedJobDict = {
            "state": "Completed" if decision.stage is Stage.COMPLETED else "Failed",
            "attempt": decision.attempt,
            "startTime": training_start(status),
            "completionTime": status["completionTime"],
            "reason": decision.why.reason if decision.why else None,
            "message": decision.why.message if decision.why else None,
            "conditions": [each for each in status.get("conditions") or () if each["type"] in _REPORTED],
            "dataWarnings": status.get("dataWarnings"),
        }
        if any(choice["field"] == "data.targets" for choice in status.get("choices") or ()):
            ended["choices"] = [{"field": "data.targets"}]  # the report needs no other
        try:
            await self._client.apply(kinds.NETWORK_POLICY, network_policy(owner, self._settings), force=True)
            await self._client.apply(kinds.JOB, tracker_job(owner, spec, ended, self._settings), force=False)
        except (ApiError, UnavailableError) as error:
            _log.warning("creating a tracker failed", extra={"job": "/".join(owner.key), "error": str(error)})
            return explain_refusal(str(error))
        return None
