"""The commands of the page on restoring a site, with a real operator and gateway. Folders stand for the volumes."""

import os
import re
import shutil
import urllib.request

import pytest
import yaml
from hack.federation import helm
from hack.federation.commands import environment
from hack.federation.gateway import write_kubectl
from hack.federation.operators import POLICY, grant, jobs, make, make_volume, names, read_secret, the_pod
from hack.kube.build import binaries
from hack.kube.control_plane import free_ports
from hack.kube.waiting import wait_until
from tests import tutorials
from tests.cluster.invitations import Invitation
from tests.process.in_process import fedward
from tests.unit.node.gateway.budgets.charges import charge

from fedward_node.gateway.audit_log.audit import AuditLog, read_records, verify
from fedward_node.gateway.budgets.ledger import Ledger
from fedward_node.gateway.integrity.guarded_log import Paths, paused_gateway
from fedward_operator import conditions, naming

pytestmark = pytest.mark.cluster

PAGE = "how-to/operate-a-site.md"
DATASET = POLICY["datasets"][0] | {"name": "liver-ct"}


def make_claims(plane, namespace, *claims):
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    for name in claims:
        make_volume(plane, namespace, name)
        make(
            plane, f"/api/v1/namespaces/{namespace}/persistentvolumeclaims", {"metadata": {"name": name}, "spec": spec}
        )


def send_update(pod):
    """Charge and record an update with ε = 7, as the gateway does."""
    with paused_gateway(Paths(pod / "state", pod / "audit", pod / "tls", pod)), AuditLog(pod / "audit") as log:
        charge(Ledger(pod / "state/ledger.db"), "liver-ct", "aa", None, None)
        facts = {"job": "research/first", "job_uid": "job", "attempt": 1, "round": 1, "digest": "aa", "nbytes": 1}
        log.append("update", facts | {"dataset": "liver-ct", "reported_epsilon": 7, "reported_delta": 1e-5})


def wait_until_open(probes):
    def is_open():
        try:
            return urllib.request.urlopen(f"http://{probes}/readyz").status == 200
        except OSError:
            return False

    wait_until("the gateway is ready", is_open)


def test_a_restored_site_keeps_its_refusals_and_its_spent_budget(federation, start_gateway, tmp_path, monkeypatch):
    if helm.helm() is None:
        pytest.skip(helm.MISSING)
    hospital, invitation = federation.hospital, Invitation(federation, "north")
    north, restored = invitation.site, f"{invitation.site}-restored"
    backup = tutorials.commands(PAGE, "Back up")
    *prepare, install, settle = tutorials.commands(PAGE, "Restore")
    status = tutorials.commands(PAGE, "Reopen a closed gateway")
    archive = tutorials.commands(PAGE, "Archive the audit log")
    rename = tutorials.commands(PAGE, "Rename or remove a dataset")
    (tmp_path / "charts").symlink_to(helm.ROOT / "charts")
    monkeypatch.setenv("KUBECONFIG", str(hospital.admin_kubeconfig))
    monkeypatch.setenv("PATH", os.pathsep.join([str(tmp_path / "bin"), environment(hospital)["PATH"]]))

    def run(lines, namespace):
        return tutorials.run(
            [re.sub(r"(-n|namespace) fedward\b", rf"\1 {namespace}", each) for each in lines], tmp_path
        )

    def join(namespace):
        """Do what the pods of a chart that is installed would do; return the operator and the gateway's probes."""
        (port,) = free_ports(1)
        token = tmp_path / f"{namespace}.token"
        token.write_text(invitation.token)
        for role in helm.roles("site"):
            grant(hospital, role | {"metadata": {"name": "local"}}, f"operator-{north}", namespace, federation.number)
        options = [f"--namespace={namespace}", f"--audit-log=127.0.0.1:{port}"]
        operator = federation.start_invited_site(north, token, more=options)
        wait_until("it has joined", lambda: read_secret(hospital, namespace, "fedward-hub-access"))
        the_pod(hospital, namespace, "gateway")
        write_kubectl(tmp_path / "bin/kubectl", tmp_path / namespace, binaries() / "kubectl")
        return operator, start_gateway(namespace, tmp_path / namespace, port)

    def recorded(namespace, event):
        return [each["facts"] for each in read_records(tmp_path / namespace / "audit") if each["event"] == event]

    def verdict():
        return conditions.find(federation.site_job("brain", restored)["status"]["conditions"], "Admitted")["reason"]

    make(hospital, "/api/v1/namespaces", {"metadata": {"name": north}})
    make_claims(hospital, north, "state", "audit")
    claims = {volume: {"existingClaim": volume} for volume in ("state", "audit")}
    values = {"policy": POLICY | {"datasets": [DATASET]}, "crds": {"enabled": False}, "gateway": claims}
    helm.run(
        "install",
        "fedward-site",
        helm.CHARTS["site"],
        "-n",
        north,
        "-f",
        "-",
        given=yaml.safe_dump(invitation.values | values),
    )
    federation.start_hub()
    operator, probes = join(north)
    wait_until_open(probes)
    federation.submit("brain", [north], data={"dataset": "liver-ct"})
    federation.site_job("brain", north)
    fedward("decline", "brain", "-n", north)
    federation.wait_for_site(reason="Declined")
    wait_until("the refusal is recorded", lambda: recorded(north, "declined"))
    for volume in claims:  # the snapshots
        shutil.copytree(tmp_path / north / volume, tmp_path / restored / volume)
    send_update(tmp_path / north)
    wait_until("the gateway has its log again", lambda: len(recorded(north, "started")) == 2)
    run(backup, north)
    operator.kill()

    assert invitation.invite().returncode == 0
    (tmp_path / "north.yaml").write_text(yaml.safe_dump(invitation.values))
    run(prepare, restored)
    make_claims(hospital, restored, "scans", "restored-state", "restored-audit")
    saved = yaml.safe_load((tmp_path / "values.yaml").read_text())
    (tmp_path / "data.yaml").write_text(
        yaml.safe_dump({name: saved[name] for name in saved.keys() - invitation.values})
    )
    tutorials.add_values(tmp_path / "data.yaml", *tutorials.yaml_blocks(PAGE, "Restore"))
    run([install], restored)
    _, probes = join(restored)
    assert (verdict(), jobs(hospital, restored)) == ("Declined", [])
    assert "was restored" in fedward("audit", "status", "-n", restored, code=1)

    run([settle], restored)

    wait_until_open(probes)
    assert Ledger(tmp_path / restored / "state/ledger.db").reported("liver-ct") == 7
    assert verify(tmp_path / restored / "audit", verify(tmp_path / "audit").head).is_intact
    assert read_secret(hospital, restored, naming.COHORT_KEY) == read_secret(hospital, north, naming.COHORT_KEY)
    wait_until("the refusal is recorded again", lambda: len(recorded(restored, "declined")) == 2)
    federation.approve("brain", restored)
    wait_until("a trainer", lambda: jobs(hospital, restored))

    run(archive, restored)
    assert recorded(restored, "genesis")[0]["follows"]["head"] == verify(tmp_path / "audit-2027").head
    (policy,) = names(hospital, policies := f"/apis/fedward.io/v1alpha1/namespaces/{restored}/sitepolicies")
    hospital.patch(f"{policies}/{policy}", {"spec": {"datasets": [DATASET | {"name": "liver-2027"}]}})
    wait_until(
        "the new name is stored", lambda: "liver-2027" in (tmp_path / restored / "state/policy.json").read_text()
    )
    run([*rename, *status], restored)
    assert Ledger(tmp_path / restored / "state/ledger.db").reported("liver-2027") == 7
