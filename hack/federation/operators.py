"""Operator processes with exactly the permissions that the charts grant."""

from __future__ import annotations

import base64
import json
import math
import os
import signal
import subprocess
import urllib.error
import urllib.request
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path

from prometheus_client.parser import text_string_to_metric_families

from fedward_cli.cluster.kubectl import apply
from fedward_cli.cluster.sites import rights
from fedward_operator import naming
from fedward_protocol.pki import Authority, Identity, gateway_name
from hack import forks
from hack.federation.commands import kubectl_of
from hack.federation.helm import research_role, roles
from hack.kube.control_plane import ControlPlane, free_ports
from hack.kube.waiting import PATIENCE_S, wait_until

ROOT = Path(__file__).resolve().parents[2]
FEDERATION = "fed.example.org"
HUB_NAMESPACE = "fedward-system"
OF_JOBS = "fedward.io/component!=inspection,fedward.io/component!=device-check"
"""Selects what belongs to jobs, and leaves out the hospital's own checks."""
GROUP = "/apis/fedward.io/v1alpha1"
OPERATOR_MODULES = ("fedward_operator.main", "fedward_operator.roles.hub", "fedward_operator.roles.site")
"""While a shared server of these modules runs, operators are its forks."""


POLICY = {
    "datasets": [{"name": "brats", "volume": {"persistentVolumeClaim": {"claimName": "scans"}}}],
    "gpus": {"count": 1, "nodeSelector": {"type": "kwok"}},
    "concurrency": 4,
    "approval": "automatic",
    "privacy": {"exactResults": True},
}
"""The default policy of the tests' hospitals."""


class Operator:
    """One process, its log and its metrics."""

    def __init__(
        self, folder: Path, name: str, arguments: list[str], crash: tuple[str, int] | None, variables: Mapping[str, str]
    ) -> None:
        self.name, self.arguments = name, arguments
        self._port = free_ports(1)[0]
        self.log = folder / f"{name}.log"
        module = ["hack.federation.crashing", *map(str, crash)] if crash else ["fedward_operator"]
        # Some variables, such as PYTHONPATH, have no effect on a fork.
        python = forks.PLAIN if variables else forks.python(OPERATOR_MODULES)
        command = [*python, *module, *arguments, f"--metrics=127.0.0.1:{self._port}"]
        with self.log.open("ab") as output:
            self.process = subprocess.Popen(
                command, stdout=output, stderr=output, cwd=ROOT, env={**os.environ, **variables, "POD_NAME": name}
            )

    def get(self, path: str) -> str | None:
        """Request /metrics, /readyz or /healthz; None while the port is closed."""
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{self._port}{path}") as response:
                return str(response.read().decode())
        except urllib.error.HTTPError as error:
            return f"{error.code} {error.read().decode()}"
        except OSError:
            return None

    def metric(self, name: str, **labels: str) -> float:
        """Sum a metric's samples that have these labels; NaN while the port is closed."""
        if (page := self.get("/metrics")) is None:
            return math.nan
        families = text_string_to_metric_families(page)
        samples = [sample for family in families for sample in family.samples if sample.name == name]
        return sum(sample.value for sample in samples if labels.items() <= sample.labels.items())

    def kill(self) -> None:
        """Send SIGKILL and wait."""
        self.process.kill()
        self.process.wait()

    def stop(self) -> None:
        """Send SIGTERM and wait."""
        self.process.send_signal(signal.SIGTERM)
        self.process.wait()


class Federation:
    """The hub and the hospitals of one test: namespaces, permissions, keys and operators.

    Attributes:
        variables: added to the environment of the operators that start from now on.
    """

    def __init__(self, hub: ControlPlane, hospital: ControlPlane, folder: Path, number: int) -> None:
        self.hospital, self.folder = hospital, folder
        self.namespace, self.system = f"research-{number}", f"{HUB_NAMESPACE}-{number}"
        self.number = number
        self.running: list[Operator] = []
        self.variables: Mapping[str, str] = {}
        self.authority, self._has_authority = Authority.create(FEDERATION, datetime.now(UTC)), False
        self.hub_ca = folder / "hub-ca.pem"
        self.hub_ca.write_text(hub.ca_pem)
        self.hub_user = f"fedward-hub-{number}"
        self.install_hub(hub)

    def install_hub(self, hub: ControlPlane) -> None:
        """Create what the hub's chart does in a cluster, which is the hub's from now on."""
        self.hub = hub
        self.research_namespaces: list[str] = []
        self.add_research_namespace(self.namespace)
        make(hub, "/api/v1/namespaces", {"metadata": {"name": self.system}})
        for role in roles("hub"):
            grant(hub, role, self.hub_user, self.system, self.number)
        # As the chart describes the hub for `fedward invite`.
        data = {"federation": FEDERATION, "address": "hub.example.org:443", "authority": "fedward-authority"}
        make(hub, f"/api/v1/namespaces/{self.system}/configmaps", {"metadata": {"name": "fedward-hub"}, "data": data})

    def add_research_namespace(self, name: str) -> None:
        """Create a namespace in which the hub's operators that start from now on run jobs."""
        make(self.hub, "/api/v1/namespaces", {"metadata": {"name": name}})
        grant(self.hub, research_role(), self.hub_user, name, self.number)
        self.research_namespaces.append(name)

    @property
    def hub_address(self) -> str:
        """The hub's address for sites. Its host is not that of their own API server, which is in NO_PROXY."""
        return self.hub.url.removeprefix("https://").replace("127.0.0.1", "localhost")

    def site_name(self, site: str) -> str:
        """Return a site name that no other test uses."""
        return f"{site}-{self.number}"

    def invite(self, site: str, policy: dict | None = None) -> str:
        """Create a hospital that has joined before; return its name."""
        (name,) = self.register(site)
        self.make_hospital(name, policy)
        return name

    def register(self, *sites: str) -> list[str]:
        """Create what the hub has of sites that have joined before; return their names."""
        registered = [self.site_name(site) for site in sites]
        documents = []
        for name in registered:
            account = {"metadata": {"name": "fedward-site", "namespace": f"fedward-site-{name}"}}
            documents += [resource("FederatedSite", name, None, {}), *rights(name)]
            documents.append({"apiVersion": "v1", "kind": "ServiceAccount", **account})
        apply(kubectl_of(self.hub), documents)
        return registered

    def make_hospital(self, name: str, policy: dict | None) -> None:
        """Create a hospital's namespace with its operator's permissions, its policy and its scans."""
        make(self.hospital, "/api/v1/namespaces", {"metadata": {"name": name}})
        for role in roles("site"):
            grant(self.hospital, role, f"operator-{name}", name, self.number)
        if policy is not None:
            make(self.hospital, f"{GROUP}/namespaces/{name}/sitepolicies", resource("SitePolicy", name, name, policy))
        make_volume(self.hospital, name, "scans")
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        claims = f"/api/v1/namespaces/{name}/persistentvolumeclaims"
        make(self.hospital, claims, {"metadata": {"name": "scans"}, "spec": spec})

    def start_hub(
        self, crash: tuple[str, int] | None = None, more: Sequence[str] = (), authority: Sequence[str] = ()
    ) -> Operator:
        """Start an operator in the hub role; `crash` ends it before or after its n-th write.

        Its authority is in a Secret, unless `authority` contains other arguments.
        """
        if not (authority or self._has_authority):
            files = {"tls.crt": self.authority.ca_pem, "tls.key": self.authority.key_pem}
            make_secret(self.hub, self.system, "fedward-authority", files)
            self._has_authority = True
        return self._start(
            f"hub-{len(self.running)}",
            [
                *("hub", f"--kubeconfig={self.hub.kubeconfig(self.hub_user)}", f"--namespace={self.system}"),
                *(f"--federation={FEDERATION}", "--address=hub.example.org:443"),
                *(authority or ["--authority-secret=fedward-authority"]),
                *(f"--research-namespace={name}" for name in self.research_namespaces),
                *("--aggregator-image=example.org/aggregator:1", "--trainer-image=example.org/trainer:1"),
                *more,
            ],
            crash,
        )

    def start_site(
        self,
        name: str,
        crash: tuple[str, int] | None = None,
        token_days: int = 30,
        more: Sequence[str] = (),
        certificate_life: timedelta = timedelta(days=1),
    ) -> Operator:
        """Start the operator of a site that has joined before."""
        token = make(
            self.hub,
            f"/api/v1/namespaces/fedward-site-{name}/serviceaccounts/fedward-site/token",
            {"spec": {"expirationSeconds": token_days * 24 * 3600}},
        )["status"]["token"]
        now, identity = datetime.now(UTC), Identity(FEDERATION, "site", name)
        issued = self.authority.issue(identity, [gateway_name(name, FEDERATION)], now, certificate_life)
        certificate = {"tls.crt": issued.cert_pem, "tls.key": issued.key_pem, "ca.crt": issued.ca_pem}
        make_secret(self.hospital, name, "fedward-hub-access", {"token": token.encode()})
        make_secret(self.hospital, name, "fedward-gateway-tls", certificate)
        return self.start_invited_site(name, self.folder / "no invitation", crash, more)

    def start_invited_site(
        self, name: str, token: Path, crash: tuple[str, int] | None = None, more: Sequence[str] = ()
    ) -> Operator:
        """Start the operator of a site that may have to join first, with the file of its invitation's token."""
        return self._start(
            f"{name}-{len(self.running)}",
            [
                *("site", f"--site={name}", f"--namespace={name}", f"--federation={FEDERATION}"),
                f"--kubeconfig={self.hospital.kubeconfig(f'operator-{name}')}",
                *(f"--hub={self.hub_address}", f"--hub-ca={self.hub_ca}", f"--invitation={token}"),
                *("--hub-server-name=localhost", "--trainer-image=example.org/trainer:1", "--gateway=gateway:8443"),
                *more,
            ],
            crash,
        )

    def lease(self, name: str) -> str:
        """Return the time of a site's last heartbeat."""
        path = f"/apis/coordination.k8s.io/v1/namespaces/fedward-site-{name}/leases/fedward-site"
        return str(self.hub.request("GET", path)["spec"]["renewTime"])

    def heartbeat(self, name: str) -> None:
        """Send one heartbeat for a site without an operator."""
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        lease = {
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": {"name": "fedward-site", "labels": {"fedward.io/component": "site"}},
            "spec": {"holderIdentity": name, "renewTime": now},
        }
        path = f"/apis/coordination.k8s.io/v1/namespaces/fedward-site-{name}/leases/fedward-site"
        self.hub.request("PATCH", f"{path}?fieldManager=test&force=true", lease, "application/apply-patch+yaml")

    def start(self, policy: dict) -> str:
        """Start both operators and a job "brain" for one hospital with this policy; return its name."""
        north = self.invite("north", policy)
        self.start_hub()
        self.start_site(north)
        self.submit("brain", [north])
        return north

    def submit(self, name: str, sites: list[str], **spec: object) -> None:
        """Apply a FederatedJob, with a volume for its aggregator."""
        make_volume(self.hub, self.namespace, f"{name}-aggregator")
        make(self.hub, f"{GROUP}/namespaces/{self.namespace}/federatedjobs", self.job(name, sites, **spec))

    def job(self, name: str, sites: list[str], **spec: object) -> dict:
        """Make a small FederatedJob."""
        wanted = {
            "model": {"network": {"name": "UNet"}},
            "data": {"dataset": "brats"},
            "sites": {"names": sites},
            "rounds": {"count": 3},
            "resources": {"gpu": {"count": 1}, "memory": "4Gi"},
        }
        return resource("FederatedJob", name, self.namespace, wanted | spec)

    def patch(self, name: str, spec: dict) -> None:
        """Change a FederatedJob's spec."""
        self.hub.patch(f"{GROUP}/namespaces/{self.namespace}/federatedjobs/{name}", {"spec": spec})

    def reconcile(self, name: str) -> None:
        """Change a job, and wait until the hub's operator has reconciled everything up to this change."""
        self.patch(name, {"ttlSecondsAfterFinished": 1000})
        generation = self.get(name)["metadata"]["generation"]
        wait_until("reconciled", lambda: self.get(name)["status"]["observedGeneration"] == generation)

    def revoke(self, site: str) -> None:
        """Revoke a site at the hub."""
        self.hub.patch(f"{GROUP}/federatedsites/{site}", {"spec": {"revoked": True}})

    def change_policy(self, site: str, **fields: object) -> None:
        """Replace fields of a hospital's policy."""
        changes = [{"op": "add", "path": f"/spec/{name}", "value": value} for name, value in fields.items()]
        path = f"{GROUP}/namespaces/{site}/sitepolicies/{site}"
        self.hospital.request("PATCH", path, changes, "application/json-patch+json")

    def site_job(self, name: str, site: str) -> dict:
        """Wait until a hospital has answered a job, and return its SiteJob there."""
        path = f"{GROUP}/namespaces/{site}/sitejobs?labelSelector={naming.LABEL_JOB}={name}"

        def answered() -> list[dict]:
            return [each for each in self.hospital.request("GET", path)["items"] if "status" in each]

        return wait_until(f"{site} has answered {name}", answered)[0]

    def approve(self, name: str, site: str) -> None:
        """Approve a job at a hospital, with the annotations that `fedward approve` writes."""
        part = self.site_job(name, site)
        review = {"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}
        user = make(self.hospital, "/apis/authentication.k8s.io/v1/selfsubjectreviews", review)["status"]["userInfo"]
        annotations = {naming.APPROVED: part["status"]["approvalDigest"], naming.APPROVER: user["username"]}
        path = f"{GROUP}/namespaces/{site}/sitejobs/{part['metadata']['name']}"
        self.hospital.patch(path, {"metadata": {"annotations": annotations}})

    def get(self, name: str) -> dict:
        """Read a FederatedJob."""
        return self.hub.request("GET", f"{GROUP}/namespaces/{self.namespace}/federatedjobs/{name}")

    def condition(self, name: str, kind: str) -> dict:
        """Read a condition of a FederatedJob, empty if it is missing."""
        conditions = self.get(name).get("status", {}).get("conditions", [])
        return next((each for each in conditions if each["type"] == kind), {})

    def wait_for(self, name: str, kind: str, status: str, reason: str | None = None) -> dict:
        """Wait for a condition of a FederatedJob."""
        return wait_until(
            f"{name}: {kind}={status} {reason or ''}",
            lambda: self.condition(name, kind),
            is_it=lambda seen: seen.get("status") == status and reason in (None, seen["reason"]),
        )

    def wait_for_aggregator(self, name: str) -> None:
        """Wait until a job's aggregator has all its objects, and its pod runs.

        `Running=True` does not say so: the hub records an attempt first, and then creates the objects in any order.
        """
        services = f"/api/v1/namespaces/{self.namespace}/services"
        wait_until(f"{name}: a Service", lambda: f"{name}-aggregator" in names(self.hub, services))
        wait_until(f"{name}: a certificate", lambda: read_secret(self.hub, self.namespace, f"{name}-aggregator-tls"))
        the_pod(self.hub, self.namespace, "aggregator")
        self.wait_for(name, "Running", "True")

    def site_of(self, name: str = "brain") -> dict:
        """Read the status of a FederatedJob's first site, empty if it is missing."""
        return next(iter(self.get(name).get("status", {}).get("sites", [])), {})

    def wait_for_site(self, name: str = "brain", /, **wanted: str) -> dict:
        """Wait until a FederatedJob's first site has this state or reason, and return its status."""
        return wait_until(
            f"{name}: a site with {wanted}",
            lambda: self.site_of(name),
            is_it=lambda seen: wanted.items() <= seen.items(),
        )

    def connection(self, site: str) -> str | None:
        """Read the reason of a site's Connected condition, None if it is missing."""
        status = self.hub.request("GET", f"{GROUP}/federatedsites/{site}").get("status", {})
        return next((each["reason"] for each in status.get("conditions", []) if each["type"] == "Connected"), None)

    def wait_for_connection(self, site: str, reason: str = "Connected") -> None:
        """Wait until a site is connected, or until it is not for this reason."""
        wait_until(f"{site}: {reason}", lambda: self.connection(site), is_it=lambda seen: seen == reason)

    def logs(self) -> str:
        """Return the logs of all operators."""
        return "".join(f"---- {operator.log.name}\n{operator.log.read_text()}" for operator in self.running)

    def stop(self) -> None:
        """Stop all operators and delete their jobs and sites."""
        for operator in self.running:
            if operator.process.poll() is None:
                operator.kill()
        self.delete_jobs()
        for site in self.hub.request("GET", f"{GROUP}/federatedsites")["items"]:
            self._remove(f"{GROUP}/federatedsites/{site['metadata']['name']}")
        for part in self.hospital.request("GET", f"{GROUP}/sitejobs")["items"]:
            where = f"{GROUP}/namespaces/{part['metadata']['namespace']}/sitejobs"
            self._remove(f"{where}/{part['metadata']['name']}", self.hospital)

    def delete_jobs(self) -> None:
        """Delete the hub's jobs in all namespaces."""
        for job in self.hub.request("GET", f"{GROUP}/federatedjobs")["items"]:
            self._remove(f"{GROUP}/namespaces/{job['metadata']['namespace']}/federatedjobs/{job['metadata']['name']}")

    def _remove(self, path: str, plane: ControlPlane | None = None) -> None:
        """Delete an object that the next test's operators would reconcile, or whose GPUs it needs."""
        plane = plane or self.hub
        try:
            plane.patch(path, {"metadata": {"finalizers": None}})
            plane.request("DELETE", path)
        except urllib.error.HTTPError as error:
            if error.code != 404:
                raise

    def restart(self, operator: Operator, crash: tuple[str, int] | None = None, more: Sequence[str] = ()) -> Operator:
        """Restart an ended operator as the kubelet does, in the same pod."""
        assert operator.process.poll() is not None
        return self._start(operator.name, [*operator.arguments, *more], crash)

    def start_operator(self, arguments: list[str]) -> Operator:
        """Start an operator with exactly these arguments."""
        return self._start(f"operator-{len(self.running)}", arguments, None)

    def shorten_hub_lease(self) -> None:
        """Let the Lease of a killed hub operator expire after a second, instead of a minute."""
        path = f"/apis/coordination.k8s.io/v1/namespaces/{self.system}/leases/fedward-hub"
        self.hub.patch(path, {"spec": {"leaseDurationSeconds": 1}})

    def _start(self, name: str, arguments: list[str], crash: tuple[str, int] | None) -> Operator:
        operator = Operator(self.folder, name, arguments, crash, self.variables)
        self.running.append(operator)
        return operator


def install_crds(plane: ControlPlane, folder: Path = ROOT / "charts/common/files/crds") -> None:
    """Apply CustomResourceDefinitions, and wait until they are served."""
    kubectl = kubectl_of(plane)
    kubectl(["apply", "--server-side", "-f", str(folder)])
    kubectl(["wait", "--for=condition=Established", "crd", "--all", f"--timeout={PATIENCE_S}s"])


def resource(kind: str, name: str, namespace: str | None, spec: object) -> dict:
    """Make a custom resource."""
    metadata = {"name": name} | ({"namespace": namespace} if namespace else {})
    return {"apiVersion": "fedward.io/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec}


def make(plane: ControlPlane, path: str, document: dict) -> dict:
    """Create an object."""
    return plane.request("POST", path, document)


def make_secret(plane: ControlPlane, namespace: str, name: str, files: Mapping[str, bytes]) -> None:
    """Create a Secret."""
    data = {file: base64.b64encode(content).decode() for file, content in files.items()}
    make(plane, f"/api/v1/namespaces/{namespace}/secrets", {"metadata": {"name": name}, "data": data})


def read_secret(plane: ControlPlane, namespace: str, name: str) -> dict[str, bytes]:
    """Read the files of a Secret, none if it is missing."""
    found = plane.request("GET", f"/api/v1/namespaces/{namespace}/secrets?fieldSelector=metadata.name={name}")["items"]
    return {file: base64.b64decode(data) for each in found for file, data in each.get("data", {}).items()}


def names(plane: ControlPlane, path: str) -> list[str]:
    """List the names of a collection's objects."""
    return [item["metadata"]["name"] for item in plane.request("GET", path)["items"]]


def jobs(plane: ControlPlane, namespace: str) -> list[str]:
    """List a namespace's Jobs that belong to FederatedJobs."""
    return names(plane, f"/apis/batch/v1/namespaces/{namespace}/jobs?labelSelector={OF_JOBS}")


def site_jobs(plane: ControlPlane, namespace: str) -> list[str]:
    """List a namespace's SiteJobs."""
    return names(plane, f"{GROUP}/namespaces/{namespace}/sitejobs")


def the_pod(plane: ControlPlane, namespace: str, component: str) -> dict:
    """Wait for the running pod of a component, and return it."""
    path = f"/api/v1/namespaces/{namespace}/pods?labelSelector=fedward.io/component={component}"

    def look() -> list[dict]:
        pods = plane.request("GET", path)["items"]
        return [
            pod for pod in pods if pod["status"].get("phase") == "Running" and pod["status"].get("containerStatuses")
        ]

    return wait_until(f"a pod of the {component} runs in {namespace}", look)[0]


def set_status(plane: ControlPlane, pod: dict, **status: object) -> None:
    """Set a pod's status, as a kubelet does."""
    metadata = pod["metadata"]
    path = f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}/status"
    plane.patch(path, {"status": status})


def container(pod: dict, **state: object) -> list[dict]:
    """Return the status of a pod's container in this state."""
    first = pod["spec"]["containers"][0]
    ready = {"ready": False, "restartCount": 0, "imageID": "", "image": first["image"]}
    return [{"name": first["name"], "state": state} | ready]


def end_pod(plane: ControlPlane, pod: dict, code: int, reason: str = "Error", message: str = "") -> None:
    """End a pod as a container that exits does."""
    ended = {"exitCode": code, "reason": reason if code else "Completed", "message": message}
    phase = "Failed" if code else "Succeeded"
    set_status(
        plane,
        pod,
        phase=phase,
        containerStatuses=container(pod, terminated=ended),
        conditions=[{"type": "Ready", "status": "False"}],
    )


def make_volume(plane: ControlPlane, namespace: str, claim: str, suffix: str = "") -> None:
    """Create the volume for a claim."""
    spec = {
        "capacity": {"storage": "1Ti"},
        "accessModes": ["ReadWriteOnce"],
        "hostPath": {"path": f"/nowhere/{namespace}/{claim}"},
        "claimRef": {"namespace": namespace, "name": claim},
    }
    make(plane, "/api/v1/persistentvolumes", {"metadata": {"name": f"{namespace}-{claim}{suffix}"}, "spec": spec})


def grant(plane: ControlPlane, role: dict, user: str, namespace: str, number: int) -> None:
    """Create a role and bind it to a user."""
    rbac = "/apis/rbac.authorization.k8s.io/v1"
    role = json.loads(json.dumps(role))
    within = "" if role["kind"] == "ClusterRole" else f"/namespaces/{namespace}"
    if not within:
        role["metadata"]["name"] += f"-{number}"
    make(plane, f"{rbac}{within}/{role['kind'].lower()}s", role)
    binding = {
        "metadata": {"name": role["metadata"]["name"]},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": role["kind"], "name": role["metadata"]["name"]},
        "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": user}],
    }
    make(plane, f"{rbac}{within}/{role['kind'].lower()}bindings", binding)
