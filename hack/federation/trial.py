"""A hub and two hospitals with synthetic scans in the cluster that kubectl points to: `make deploy`, `make undeploy`.

All that `deploy` creates has the label `MARK` or lies in a namespace with it, and `undeploy` deletes nothing else.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

import yaml

from fedward_cli.cluster.kubectl import ClusterError, KindUnknownError, connected, find, kubectl, listed, use
from fedward_cli.cluster.prometheus import Prometheus, find_servers
from fedward_cli.cluster.sites import rights
from fedward_operator import naming
from fedward_operator.manifests import Manifest
from fedward_operator.pods import isolation_check
from fedward_protocol.reasons import Reason

ROOT = Path(__file__).resolve().parents[2]
MARK = "fedward.io/trial"
HUB = "fedward"
HOSPITALS = {"north": "hospital-north", "south": "hospital-south"}
"""The namespace of each site."""

_SITE_NAMESPACES = (*HOSPITALS.values(), *map(naming.site_namespace, HOSPITALS))
_RESEARCH, _SPARE_RESEARCH = "research", "fedward-research"
_JOB = Path("examples/first-job.yaml")
_CLUSTER_KINDS = "crd,clusterrole,clusterrolebinding,validatingadmissionpolicybinding,validatingadmissionpolicy"
_SCANS = "scans"
_PULL_SECRET = "registry"
_TIMEOUT = "--timeout=15m"
_PULL_S = 3600
"""The trainer's image has up to 3 GB."""
_SCHEDULING_S = 600
_SETTLING_S = 30
"""How long a pod's problem may last, because the kubelet tries again."""


class TrialError(Exception):
    """The trial cannot be installed or removed; the message names the cause and the remedy."""


@dataclass(frozen=True, slots=True)
class Trial:
    """Where a trial is installed, and from which images.

    Attributes:
        research: The namespace for jobs.
        pull_secret: A file with the registry's credentials, in the format of Docker's `config.json`.
        prometheus: The server that monitors the trial, if the cluster has one.
    """

    context: str
    registry: str
    research: str
    pull_secret: Path | None
    prometheus: Prometheus | None = None

    @property
    def namespaces(self) -> list[str]:
        return [HUB, self.research, *_SITE_NAMESPACES]

    @property
    def common_values(self) -> Manifest:
        secrets = [{"name": _PULL_SECRET}] if self.pull_secret else []
        values = {"imageRegistry": self.registry, "imagePullSecrets": secrets, "commonLabels": {MARK: "true"}}
        return values | (self.prometheus.chart_values if self.prometheus else {})

    @property
    def hub_values(self) -> Manifest:
        proxy = {"host": f"fedward-ingress-proxy.{HUB}.svc", "replicas": 1, "service": {"type": "ClusterIP"}}
        aggregator = {"storage": "1Gi", "resources": {"requests": {"cpu": "100m"}}}
        return self.common_values | {
            "domain": "fed.example.org",
            "researchNamespaces": [self.research],
            "ingressProxy": proxy,
            "aggregator": aggregator,
        }

    @property
    def site_values(self) -> Manifest:
        dataset = {"name": "brats", "share": "statistics", "volume": {"persistentVolumeClaim": {"claimName": _SCANS}}}
        return self.common_values | {
            "crds": {"enabled": False},  # the hub's release has them
            "gateway": {"state": {"size": "1Gi"}, "audit": {"size": "1Gi"}},
            "policy": {
                "datasets": [dataset],
                "privacy": {"exactResults": True},
                "approval": "automatic",
                "stateVolume": {"size": "1Gi"},
            },
        }


def deploy(context: str, registry: str, confirmed: str, pull_secret: Path | None) -> None:
    """Install the trial, after checking the cluster and asking.

    Args:
        confirmed: The context's name, if the user has agreed in advance.
    """
    if not registry:
        raise TrialError("name the registry of `make push`: make deploy REGISTRY=registry.example.org/fedward")
    if pull_secret and not pull_secret.is_file():
        raise TrialError(f"PULL_SECRET: there is no file {pull_secret}")
    existing = _names("namespace")
    research = _SPARE_RESEARCH if _RESEARCH in existing else _RESEARCH
    trial = Trial(context, registry, research, pull_secret, _find_prometheus())
    _check_cluster(trial)
    pod_template = _pod_template(trial)
    _print(f"This installs a hub and two hospitals with synthetic scans, from the images in {registry}.")
    _print(f"It creates Fedward's resource types, cluster roles, and the namespaces {', '.join(trial.namespaces)}.")
    if trial.prometheus:
        _print(f"It adds dashboards, and monitors and alert rules for {trial.prometheus}.")
    else:
        _print("Monitoring stays off, because the cluster has no Prometheus of the Prometheus Operator.")
    _confirm("Install into", context, confirmed)
    try:
        _install(trial, pod_template)
    except (TrialError, ClusterError) as error:
        raise TrialError(f"{error}\nRemove what was installed so far with: make undeploy") from error

    job = _JOB
    if trial.research != _RESEARCH:
        job = Path("out") / _JOB.name
        job.parent.mkdir(exist_ok=True)
        job.write_text((ROOT / _JOB).read_text().replace("namespace: research", f"namespace: {trial.research}"))
    _print("Both hospitals are connected. They run every job without approval, so give them no real scans.")
    _print(f"Train a model with:\n\n  kubectl apply -f {job}\n  kubectl get fjob -n {trial.research} --watch\n")


def undeploy(context: str, confirmed: str) -> None:
    """Remove the trial, also a part of one, after asking."""
    marked = f"--selector={MARK}"
    namespaces = _own_namespaces()
    if not namespaces and not _names(_CLUSTER_KINDS, marked):
        _print(f"The context {context} has nothing that `make deploy` installed.")
        return
    sites = [site for site in HOSPITALS if naming.site_namespace(site) in namespaces]
    kinds = _names("crd", marked)
    _refuse_other_users(kinds, namespaces, sites)
    if namespaces:
        _print(f"This deletes the namespaces {', '.join(namespaces)} with everything in them, including models.")
    if kinds:
        _print("It deletes the resource types and cluster roles that `make deploy` created.")
    _confirm("Remove the trial from", context, confirmed)
    _refuse_other_users(kinds, namespaces, sites)  # the question may have been open for long
    _remove(context, kinds, namespaces, sites)
    _print("The trial is removed.")


def _remove(context: str, kinds: Sequence[str], namespaces: Sequence[str], sites: Sequence[str]) -> None:
    # The hub's operator still runs, so it can end the jobs and revoke the sites.
    for kind in ("federatedjobs.fedward.io", "federatedsites.fedward.io"):
        if kind in kinds:
            kubectl(["delete", kind, "--all", "--all-namespaces", _TIMEOUT])
    if HUB in namespaces:
        _helm(context, "uninstall", "fedward", "--namespace", HUB, "--ignore-not-found")
    for site in sites:
        granted = [each for each in rights(site) if each["kind"].startswith("ClusterRole")]
        kubectl(["delete", "--ignore-not-found", "-f", "-"], _as_list(granted))
    if namespaces:
        kubectl(["delete", "namespace", *namespaces, "--ignore-not-found", _TIMEOUT])
    kubectl(["delete", _CLUSTER_KINDS, f"--selector={MARK}", _TIMEOUT])
    accounts = tuple(f"system:serviceaccount:{namespace}:" for namespace in namespaces)
    for request in listed(kubectl, "csr"):
        if request["spec"]["username"].startswith(accounts):
            kubectl(["delete", "csr", request["metadata"]["name"], "--ignore-not-found"])


def _own_namespaces() -> list[str]:
    """List the namespaces that `deploy` has created.

    The label alone does not tell. The hub's chart also gives it to a research namespace that someone adds later.
    """
    marked = listed(kubectl, "namespace", f"--selector={MARK}")
    return [
        each["metadata"]["name"]
        for each in marked
        if each["metadata"]["name"] in (HUB, _RESEARCH, _SPARE_RESEARCH, *_SITE_NAMESPACES)
        and "meta.helm.sh/release-name" not in each["metadata"].get("annotations", {})
    ]


def _find_prometheus() -> Prometheus | None:
    try:
        return next(iter(find_servers(kubectl)), None)
    except KindUnknownError:
        return None


def _check_cluster(trial: Trial) -> None:
    if _own_namespaces():
        raise TrialError(f"the context {trial.context} already has a trial; remove it first with: make undeploy")
    found = [each for each in kubectl(["get", _CLUSTER_KINDS, "-o", "name"]).split() if "fedward" in each]
    if found:
        raise TrialError(
            f"the context {trial.context} already has Fedward, or what an installation left, such as {found[0]}. "
            "Choose another cluster, or see docs/how-to/hub-admin.md#uninstall"
        )
    if taken := sorted(set(trial.namespaces) & set(_names("namespace"))):
        raise TrialError(
            f"the context {trial.context} already has namespaces that the trial would create: {', '.join(taken)}. "
            "Choose another cluster"
        )
    default = "storageclass.kubernetes.io/is-default-class"
    if all(each["metadata"].get("annotations", {}).get(default) != "true" for each in listed(kubectl, "storageclass")):
        raise TrialError(f"the cluster has no default StorageClass: kubectl annotate storageclass NAME {default}=true")


def _refuse_other_users(kinds: Sequence[str], namespaces: Sequence[str], sites: Sequence[str]) -> None:
    """Raise a TrialError if the trial's resource types have objects that are not part of the trial."""
    others = []
    for kind in kinds:
        try:
            found = listed(kubectl, kind, "--all-namespaces")
        except KindUnknownError:  # it is being deleted
            continue
        for each in found:
            name, namespace = each["metadata"]["name"], each["metadata"].get("namespace")
            if namespace is None and name not in sites:
                others.append(f"{each['kind']} {name}")
            elif namespace is not None and namespace not in namespaces:
                others.append(f"{each['kind']} {namespace}/{name}")
    if others:
        raise TrialError(
            f"nothing was removed, because these would be lost with the trial's resource types: {', '.join(others)}. "
            "Delete them first"
        )


def _confirm(action: str, context: str, confirmed: str) -> None:
    server = kubectl(["config", "view", "--minify", "-o", "jsonpath={.clusters[0].cluster.server}"])
    question = f"{action} the context {context} ({server})?"
    if confirmed == context:
        _print(f"{question} yes")
    elif confirmed:
        raise TrialError(f"CONFIRM is {confirmed}, but kubectl points to the context {context}; nothing was changed")
    elif not sys.stdin.isatty():
        raise TrialError(f"{question} There is no terminal to ask on. To agree, add CONFIRM={context}")
    elif input(f"{question} [y/N] ").strip().lower() not in ("y", "yes"):
        raise TrialError("nothing was changed")


def _install(trial: Trial, pod_template: Manifest) -> None:
    labels = {MARK: "true", "pod-security.kubernetes.io/enforce": "restricted"}
    for name in trial.namespaces:
        # `create` fails if the namespace has appeared since the check.
        _create([{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}}])
    if trial.pull_secret:
        content = (f"--from-file=.dockerconfigjson={trial.pull_secret}", "--type=kubernetes.io/dockerconfigjson")
        for name in (HUB, trial.research, *HOSPITALS.values()):
            kubectl(["create", "secret", "generic", _PULL_SECRET, *content, "--namespace", name])

    with TemporaryDirectory() as temporary:
        folder = Path(temporary)
        _print("Pulling the trainer's image (up to 3 GB), and checking that network policies are enforced")
        for namespace in HOSPITALS.values():
            _create(_scan_loader(pod_template), "--namespace", namespace)
        _fedward(trial.context, "phantom", str(folder / _SCANS), "--sites", str(len(HOSPITALS)))
        for namespace in HOSPITALS.values():
            _wait_for_loader(namespace)
        domain = _cluster_domain(HOSPITALS["north"])
        _print("Copying synthetic scans to the hospitals' volumes")
        for site, namespace in HOSPITALS.items():
            _copy_scans(folder / _SCANS / site, namespace)

    _print("Installing the hub")
    _install_chart(trial.context, "fedward", "fedward-hub", HUB, trial.hub_values | {"clusterDomain": domain})
    for site, namespace in HOSPITALS.items():
        _print(f"Installing the hospital {site}")
        invitation = yaml.safe_load(_fedward(trial.context, "invite", site, "--namespace", HUB))
        _install_chart(trial.context, "fedward-site", "fedward-site", namespace, invitation | trial.site_values)
    kubectl(["wait", "federatedsite", *HOSPITALS, "--for=condition=Connected", _TIMEOUT])


def _pod_template(trial: Trial) -> Manifest:
    """Return the chart's template for pods of the trainer's image. Rendering it also validates the values."""
    # Without a cluster, Helm assumes the Kubernetes of its own release.
    arguments = ("template", str(ROOT / "charts/fedward-hub"), "--kube-version=1.30.0", "--values=-")
    rendered = _helm(trial.context, *arguments, "--show-only=templates/operator.yaml", values=trial.hub_values)
    (operator,) = (each for each in yaml.safe_load_all(rendered) if each["kind"] == "Deployment")
    options = dict(each.partition("=")[::2] for each in operator["spec"]["template"]["spec"]["containers"][0]["args"])
    template: Manifest = json.loads(options["--pod-template"])
    return template


def _scan_loader(pod_template: Manifest) -> list[Manifest]:
    """Return a claim, and a pod that mounts it. Like a trainer's, the pod starts only once it is isolated."""
    labels = {"app.kubernetes.io/name": _SCANS}
    resources = {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "512Mi"}}
    container = pod_template["spec"]["containers"][0] | {"resources": resources}
    check = isolation_check(container["image"])
    mount = {"name": _SCANS, "mountPath": "/data"}
    pod = pod_template["spec"] | {
        "restartPolicy": "Never",
        "serviceAccountName": _SCANS,  # a new namespace may not have its default account yet
        "automountServiceAccountToken": False,
        "terminationGracePeriodSeconds": 1,
        "initContainers": [container | {field: check[field] for field in ("name", "args", "env")}],
        "containers": [container | {"name": _SCANS, "command": ["sleep", "infinity"], "volumeMounts": [mount]}],
        "volumes": [{"name": _SCANS, "persistentVolumeClaim": {"claimName": _SCANS}}],
    }
    metadata = pod_template["metadata"] | {"name": _SCANS, "labels": pod_template["metadata"]["labels"] | labels}
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    denial = {"podSelector": {"matchLabels": labels}, "policyTypes": ["Ingress", "Egress"]}
    return [
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": _SCANS}},
        {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": _SCANS}, "spec": denial},
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": _SCANS}, "spec": claim},
        {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod},
    ]


def _wait_for_loader(namespace: str) -> None:
    details = f"kubectl describe pod {_SCANS} -n {namespace}"
    began = last_pulling = time.monotonic()
    while True:
        pod = find(kubectl, "pod", _SCANS, namespace)
        if pod is None:
            raise TrialError(f"the pod {_SCANS} in {namespace} was deleted; see kubectl get events -n {namespace}")
        if pod["status"]["phase"] == "Running":
            return
        state: Manifest = next((each["state"] for each in pod["status"].get("initContainerStatuses", ())), {})
        ending = state.get("terminated", {}).get("message", "").strip()
        if Reason.NETWORK_OPEN in ending:
            raise TrialError(
                f"this cluster does not enforce network policies for a pod that is denied all traffic ({ending}). "
                "No trainer would start here. Use a cluster with Calico or Cilium, or k3s; "
                "see docs/reference/troubleshooting.md#networkopen"
            )
        if pod["status"]["phase"] == "Failed":
            raise TrialError(f"the trainer's image does not run here ({ending}); see {details}")

        now, waiting = time.monotonic(), state.get("waiting", {})
        if waiting.get("reason") not in ("ErrImagePull", "ImagePullBackOff", "InvalidImageName"):
            last_pulling = now
        elif now - last_pulling > _SETTLING_S:
            raise TrialError(
                f"the nodes cannot pull the trainer's image: {waiting.get('message')}. Run `make push` with the "
                "same REGISTRY. If the registry needs a login, set PULL_SECRET"
            )
        if now - began > (_PULL_S if pod["spec"].get("nodeName") else _SCHEDULING_S):
            raise TrialError(f"a pod with a volume does not start; see {details}")
        time.sleep(2)


def _cluster_domain(namespace: str) -> str:
    resolver = kubectl(["exec", _SCANS, "-c", _SCANS, "--namespace", namespace, "--", "cat", "/etc/resolv.conf"])
    found = re.search(r"\ssvc\.(\S+)", resolver)
    return found[1] if found else "cluster.local"


def _copy_scans(folder: Path, namespace: str) -> None:
    unpack = ("tar", "--extract", "--directory=/data")
    command = ["exec", "--stdin", _SCANS, "-c", _SCANS, "--namespace", namespace, "--", *unpack]
    with connected(command) as (stdin, _), tarfile.open(fileobj=stdin, mode="w|") as archive:
        # Not the folder itself: the pod may not change the mode of a volume's root.
        for path in sorted(folder.iterdir()):
            archive.add(path, path.name)
    # In this order, so that the pod is never without its policy. The volume can then move to another node.
    for kind in ("pod", "networkpolicy", "serviceaccount"):
        kubectl(["delete", kind, _SCANS, "--namespace", namespace])


def _install_chart(context: str, release: str, chart: str, namespace: str, values: Manifest) -> None:
    path = str(ROOT / "charts" / chart)
    try:
        _helm(context, "install", release, path, "-n", namespace, "--values=-", "--wait", _TIMEOUT, values=values)
    except TrialError as error:
        raise TrialError(f"{error}\nTo find the cause: {sys.prefix}/bin/fedward doctor -n {namespace}") from error


def _names(kinds: str, *options: str) -> list[str]:
    return [each.partition("/")[2] for each in kubectl(["get", kinds, "-o", "name", *options]).split()]


def _create(objects: Sequence[Manifest], *options: str) -> None:
    kubectl(["create", "-f", "-", *options], _as_list(objects))


def _as_list(objects: Sequence[Manifest]) -> str:
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})


def _helm(context: str, *arguments: str, values: Mapping[str, object] | None = None) -> str:
    return _run(f"helm {arguments[0]}", ["helm", "--kube-context", context, *arguments], json.dumps(values))


def _fedward(context: str, *arguments: str) -> str:
    return _run(f"fedward {arguments[0]}", [sys.executable, "-m", "fedward_cli.main", "--context", context, *arguments])


def _run(name: str, command: Sequence[str], given: str = "") -> str:
    # Variables such as HELM_KUBEAPISERVER would override the context that the user has agreed to.
    environment = {key: value for key, value in os.environ.items() if not key.startswith("HELM_KUBE")}
    done = subprocess.run(command, input=given, capture_output=True, text=True, env=environment)
    if done.returncode:
        raise TrialError(f"{name} failed: {done.stderr.strip()}")
    return done.stdout


def _print(line: str) -> None:
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("action", choices=("deploy", "undeploy"))
    parser.add_argument("--registry", default="")
    parser.add_argument("--confirm", default="")
    parser.add_argument("--pull-secret", default="")
    chosen = parser.parse_args()
    try:
        if shutil.which("helm") is None:
            raise TrialError("this needs Helm 3.14 or newer on the PATH")
        # Every call names this context, in case another terminal switches it.
        context = kubectl(["config", "current-context"]).strip()
        use(context, None)
        if chosen.action == "deploy":
            pull_secret = Path(chosen.pull_secret).expanduser() if chosen.pull_secret else None
            deploy(context, chosen.registry, chosen.confirm, pull_secret)
        else:
            undeploy(context, chosen.confirm)
    except (TrialError, ClusterError) as error:
        sys.stderr.write(f"error: {error}\n")
        return 1
    except (KeyboardInterrupt, EOFError):
        sys.stderr.write("\ninterrupted; `make undeploy` removes what was installed\n")
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
