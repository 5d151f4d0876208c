"""A hospital's own cluster, in which an administrator types the manual's commands.

Its nodes are simulated and run no containers. So the program of a pod runs as a process here, with the arguments, the
mounted files and the service account that the chart gave the pod.
"""

import contextlib
import os
import shlex
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import pytest
from hack import forks
from hack.federation import gateway, helm
from hack.federation.commands import COMMAND_MODULES, environment, kubectl_of
from hack.federation.operators import GROUP, Federation, Operator, end_pod, make_volume, names, read_secret, the_pod
from hack.kube.build import binaries
from hack.kube.control_plane import free_ports
from hack.kube.waiting import wait_until
from tests import tutorials
from tests.cluster.conftest import control_plane, numbers

from fedward_node.gateway.audit_log.audit import read_records
from fedward_node.gateway.storage.cohort_store import CohortStore
from fedward_operator import conditions, naming
from fedward_protocol.datasets.cohort import KEY_FILE, Cohort, CohortRecord, Member, key_id, pseudonym
from fedward_protocol.plan import JobIdentity

FIRST_JOB = "tutorials/hospital-first-job.md"
NAMESPACE = "fedward"
_KUBECTL = """#!/bin/bash
case $1 in
  logs) cat {folder}/logs/$2 ;;
  exec) exec {folder}/bin/kubectl-exec "$@" ;;
  *) exec {kubectl} "$@" ;;
esac
"""
_HELM = """#!/bin/bash
exec {helm} "${{@/--logs/--logs=false}}"
"""
"""Simulated nodes have no logs."""


class Hospital:
    """The folder in which the administrator works, and the processes of the site's pods.

    Attributes:
        mounts: has the gateway's volumes `state` and `audit`.
    """

    def __init__(self, federation, folder):
        self.federation, self.plane, self.folder = federation, federation.hospital, folder
        self.kubectl, self.mounts = kubectl_of(self.plane), folder / "gateway"
        self._gateway_address, self._probes = (f"127.0.0.1:{port}" for port in free_ports(2))
        self._operator = self._gateway = None
        (folder / "charts").symlink_to(helm.ROOT / "charts")
        (folder / "logs").mkdir()
        gateway.write_kubectl(folder / "bin/kubectl-exec", self.mounts, binaries() / "kubectl")
        for name, script in (("kubectl", _KUBECTL), ("helm", _HELM)):
            text = script.format(folder=folder, kubectl=binaries() / "kubectl", helm=helm.helm())
            (folder / "bin" / name).write_text(text)
            (folder / "bin" / name).chmod(0o755)
        for claim in ("fedward-gateway-state", "fedward-gateway-audit"):  # in place of a default StorageClass
            make_volume(self.plane, NAMESPACE, claim)

    def run(self, *lines, code=0, at=None):
        """Run commands, answer their question with yes, and return their output; `code` is that of the last one."""
        variables = environment(at or self.plane)
        variables["PATH"] = f"{self.folder / 'bin'}{os.pathsep}{variables['PATH']}"
        forked = shlex.join([*forks.python(COMMAND_MODULES), "fedward_cli.main"])
        *first, last = lines
        script = [f'fedward() {{ {forked} "$@"; }}', "exec <<<y", "set +x", *first]
        script += ["code=0", f"{{ {last}\n}} || code=$?", f"[ $code = {code} ]"]
        return tutorials.run(script, self.folder, **variables).partition("+ set +x\n")[2]

    def prepare(self, invitation):
        """Save an invitation's text, give the cluster the scans, and write the policy, as the tutorial does."""
        (self.folder / "north.yaml").write_text(invitation)
        tutorials.add_values(self.folder / "north.yaml", f"hub: {{address: '{self.federation.hub_address}'}}")
        (self.folder / "scans.yaml").write_text(*tutorials.yaml_blocks(FIRST_JOB, "3. Give the cluster the scans"))
        self.run(*tutorials.commands(FIRST_JOB, "3. Give the cluster the scans"))
        (policy,) = tutorials.yaml_blocks(FIRST_JOB, "4. Write the policy")
        policy = policy.replace("[research]", f"[{self.federation.namespace}]").replace("2027-", "2999-")
        (self.folder / "data.yaml").write_text(policy)

    def run_with_pod(self, line, component, module, code=0):
        """Run a command that creates a pod and waits for it, and run that pod's program."""
        pods = f"/api/v1/namespaces/{NAMESPACE}/pods?labelSelector={naming.LABEL_COMPONENT}={component}"
        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(self.run, line, code=code)
            wait_until("the pod is created", lambda: waiting.done() or names(self.plane, pods))
            if not waiting.done():
                pod, log = the_pod(self.plane, NAMESPACE, component), self.folder / "logs"
                command = [sys.executable, "-m", module, *self._arguments(pod)]
                done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
                (log / pod["metadata"]["name"]).write_text(done.stdout)
                sys.stderr.write(done.stdout)
                end_pod(self.plane, pod, done.returncode)
            return waiting.result()

    def start_operator(self):
        """Run the operator of the chart's newest pod, unless it runs already."""
        self.kubectl(["rollout", "status", "deployment", "fedward-site-operator", "-n", NAMESPACE])
        pods = f"/api/v1/namespaces/{NAMESPACE}/pods?labelSelector={naming.LABEL_COMPONENT}=site-operator"
        (name,) = wait_until("one pod is left", lambda: names(self.plane, pods), is_it=lambda left: len(left) == 1)
        if self._operator and self._operator.name == name:
            return
        self.stop_operator()
        pod = the_pod(self.plane, NAMESPACE, "site-operator")
        volumes = {each["name"]: each for each in pod["spec"]["volumes"]}
        authority = f"/api/v1/namespaces/{NAMESPACE}/configmaps/{volumes['hub']['configMap']['name']}"
        invitation = read_secret(self.plane, NAMESPACE, volumes["invitation"]["secret"]["secretName"])
        (self.folder / "mounted-ca").write_text(self.plane.request("GET", authority)["data"]["ca.crt"])
        (self.folder / "mounted-token").write_bytes(invitation["token"])
        here = [
            *(f"--hub={self.federation.hub_address}", "--hub-server-name=localhost"),
            *(f"--hub-ca={self.folder / 'mounted-ca'}", f"--invitation={self.folder / 'mounted-token'}"),
            f"--audit-log={self._gateway_address}",
        ]
        self._operator = Operator(self.folder, name, [*self._arguments(pod), *here], None, {})
        self.federation.running.append(self._operator)

    def stop_operator(self):
        if self._operator:
            self._operator.stop()

    def start_gateway(self):
        """Run the gateway once the operator has written what its pod mounts."""
        maps = f"/api/v1/namespaces/{NAMESPACE}/configmaps"
        wait_until("the operator's key", lambda: "fedward-operator-key" in names(self.plane, maps))
        wait_until("a certificate", lambda: read_secret(self.plane, NAMESPACE, "fedward-gateway-tls"))
        gateway.mount_keys(self.plane, NAMESPACE, self.mounts)
        self._gateway = gateway.start_gateway(self.mounts, self._gateway_address, self._probes)
        self.kubectl(["rollout", "status", "deployment", "fedward-gateway", "-n", NAMESPACE])
        wait_until("the gateway has recorded the policy", lambda: self.recorded("policy"))

    def stop_gateway(self):
        if self._gateway:
            self._gateway.kill()
            self._gateway.wait()

    def _arguments(self, pod):
        spec = pod["spec"]
        if not spec["automountServiceAccountToken"]:
            return spec["containers"][0]["args"]
        kubeconfig = self.plane.kubeconfig(f"system:serviceaccount:{NAMESPACE}:{spec['serviceAccountName']}")
        return [*spec["containers"][0]["args"], f"--kubeconfig={kubeconfig}"]

    def policy(self):
        (found,) = self.plane.request("GET", f"{GROUP}/namespaces/{NAMESPACE}/sitepolicies")["items"]
        return found

    def wait_for(self, kind, **wanted):
        """Wait until a condition of the policy has this status or reason."""
        wait_until(
            f"{kind} has {wanted}",
            lambda: conditions.find(self.policy().get("status", {}).get("conditions", ()), kind) or {},
            is_it=lambda seen: wanted.items() <= seen.items(),
        )

    def recorded(self, event):
        """Return the facts of the audit log's records of one kind."""
        return [each["facts"] for each in read_records(self.mounts / "audit") if each["event"] == event]

    def add_values(self, *blocks):
        """Add blocks of YAML to `data.yaml`, and return its values."""
        return tutorials.add_values(self.folder / "data.yaml", *blocks)


@contextlib.contextmanager
def new_hospital(hub, folder):
    """Start a hub's operator, and a cluster without anything of Fedward."""
    if helm.helm() is None:
        pytest.skip(helm.MISSING)
    with control_plane(folder / "cluster", "clinic") as plane:
        federation = Federation(hub, plane, folder, next(numbers))
        made = Hospital(federation, folder)
        try:
            federation.start_hub()
            yield made
        finally:
            made.stop_gateway()
            sys.stderr.write(federation.logs())
            federation.stop()


def write_cohort(plane, namespace, state, dataset, patient):
    """Store at a gateway that the job `research/earlier` has trained on one patient."""
    key, store = read_secret(plane, namespace, naming.COHORT_KEY)[KEY_FILE], CohortStore(state)
    earlier = JobIdentity(name="earlier", namespace="research", uid="uid-00001")
    store.write_record(CohortRecord(job=earlier, dataset=dataset, fixed_at=datetime.now(UTC)))
    member = Member(pseudonym(key, f"{patient}_a"), pseudonym(key, patient), "training")
    store.write_cohort(earlier.uid, Cohort(key_id(key), (member,)))
