"""A hub is restored from `fedward dump`: its objects have new uids and no status. The hospital's operator runs on."""

from __future__ import annotations

import json
import re

import pytest
import yaml
from hack.federation.commands import kubectl_of
from hack.federation.operators import FEDERATION, GROUP, POLICY, end_pod, jobs, make_volume, names, the_pod
from hack.kube.api import Api
from hack.kube.simulated import simulated_cluster
from hack.kube.waiting import wait_until
from hack.link import Link
from tests import tutorials
from tests.cluster.hub_pages import OPERATING, type_commands
from tests.cluster.invitations import Invitation

from fedward_operator import naming

pytestmark = pytest.mark.cluster

NOWHERE = "127.0.0.1:0"
SNAPSHOTS = "Restore from snapshots"


@pytest.fixture(params=["the same cluster", "an empty cluster"])
def target(request, federation, tmp_path):
    """The cluster that is restored into. The same one knows the deletions, an empty one has lower resource versions."""
    before = federation.hub
    if request.param == "the same cluster":
        yield before
        return
    with simulated_cluster(tmp_path / "empty", "empty") as plane:
        federation.hub_ca.write_text(before.ca_pem + plane.ca_pem)
        api, path = Api(before.admin_kubeconfig), f"/api/v1/namespaces/{federation.system}"
        for number in range(500):  # a cluster that has been in use
            api.request("PATCH", path, {"metadata": {"labels": {"n": str(number)}}}, "application/merge-patch+json")
        yield plane
        federation.hub = before


@pytest.fixture
def ingress(federation):
    """The hub's address for sites."""
    with Link(federation.hub.url.removeprefix("https://")) as link:
        yield link


def back_up(federation, site):
    for name, word in (("done", "Completed"), ("brain", "startTime"), ("lost", "startTime")):
        wait_until("a record", lambda n=name, w=word: w in str(federation.get(n)["metadata"].get("annotations")))
    type_commands(federation, OPERATING, "Back up", slice(0, 2))
    file = federation.folder / "hub.json"
    assert file.stat().st_mode & 0o077 == 0
    backup = json.loads(file.read_text())
    # The control plane is shared with other tests. One volume is missing from the backup.
    is_own = re.compile(rf"\b({federation.namespace}|{federation.system}|{site})\b").search
    own = [each for each in backup["items"] if is_own(str(each)) and "lost-aggregator" not in str(each)]
    file.write_text(json.dumps({**backup, "items": own}))
    proxy = {"service": {"type": "ClusterIP"}}  # this cluster has no load balancer
    values = {"domain": FEDERATION, "researchNamespaces": [federation.namespace], "ingressProxy": proxy}
    (federation.folder / "hub.yaml").write_text(yaml.safe_dump(values))


def lose_hub(federation, site):
    kubectl, namespace = kubectl_of(federation.hub), federation.namespace
    for lost in (
        ("sjob,serviceaccount", "--all", "-n", naming.site_namespace(site)),
        ("fjob,job,pod,pvc,cm,svc,secret,networkpolicy", "--all", "-n", namespace),
        ("pv", *(f"{namespace}-{name}-aggregator" for name in ("done", "brain", "lost"))),
        ("fsite", site),
    ):
        kubectl(["delete", "--ignore-not-found", *lost])


@pytest.mark.thorough
def test_a_restored_job_continues_with_its_approval_and_a_finished_one_stays_finished(federation, target, ingress):
    hospital, namespace, token = federation.hospital, federation.namespace, federation.folder / "token"
    invitation = Invitation(federation, "north")
    north = invitation.site
    token.write_text(invitation.token)
    federation.make_hospital(north, {**POLICY, "approval": "manual"})
    operator = federation.start_hub()
    federation.start_invited_site(north, token, more=[f"--hub={ingress.address}"])
    federation.submit("done", [north])
    end_pod(federation.hub, the_pod(federation.hub, namespace, "aggregator"), 0)
    federation.wait_for("done", "Completed", "True")
    for name in ("brain", "lost"):
        federation.submit(name, [north])
    federation.approve("brain", north)
    federation.wait_for_site(state="Training")
    before = {name: federation.get(name)["status"] for name in ("done", "brain")}
    copy = federation.site_job("brain", north)["metadata"]["uid"]
    back_up(federation, north)

    operator.kill()
    ingress.target = NOWHERE
    ingress.cut()
    lose_hub(federation, north)
    is_empty, federation.hub = target is not federation.hub, target
    type_commands(federation, OPERATING, "Restore", slice(0, 5) if is_empty else slice(3, 4))
    user = f"system:serviceaccount:{federation.system}:fedward-hub" if is_empty else federation.hub_user
    federation.restart(operator, more=[f"--kubeconfig={target.kubeconfig(user)}"])
    ingress.target = target.url.removeprefix("https://")
    federation.wait_for("brain", "Admitted", "True")
    assert federation.site_of().get("reason") != "SiteRevoked"

    def invite(site):
        return type_commands(federation, OPERATING, "Restore", slice(5, 6), {"north": site})

    token.write_text(Invitation(federation, "north", typed=invite).token)

    federation.wait_for("lost", "Running", "False", "VolumeMissing")
    federation.wait_for("done", "Completed", "True")
    seen = wait_until(
        "the hospital has the next attempt",
        lambda: federation.site_job("brain", north),
        is_it=lambda part: part["spec"]["attempt"] == 2,
    )
    assert seen["metadata"]["uid"] == copy
    wait_until("the next attempt", lambda: jobs(hospital, north), is_it=lambda it: [each[-2:] for each in it] == ["-2"])
    federation.wait_for_site(state="Training")
    for name, status in before.items():
        kept = ("planDigest", "completionTime", "startTime", "round")
        assert [federation.get(name)["status"].get(each) for each in kept] == [status.get(each) for each in kept]
    assert the_pod(target, namespace, "aggregator")["metadata"]["name"].startswith("brain-aggregator-2")
    assert len(names(target, f"/api/v1/namespaces/{namespace}/pods")) == 1
    claims = f"/api/v1/namespaces/{namespace}/persistentvolumeclaims"
    assert names(target, claims) == ["brain-aggregator", "done-aggregator"]

    target.request("DELETE", f"{GROUP}/namespaces/{namespace}/federatedjobs/done")
    wait_until("its volume goes with it", lambda: names(target, claims) == ["brain-aggregator"])
    wait_until("and its SiteJob", lambda: len(names(hospital, f"{GROUP}/namespaces/{north}/sitejobs")) == 2)


def test_a_restored_job_continues_on_a_claim_from_a_snapshot(running):
    federation, _, operator, _ = running
    namespace = federation.namespace
    kubectl, own = kubectl_of(federation.hub), {"liver": "brain", "research": namespace}
    wait_until("a record", lambda: "startTime" in str(federation.get("brain")["metadata"].get("annotations")))
    type_commands(federation, OPERATING, SNAPSHOTS, slice(0, 2))
    file = federation.folder / "hub.json"
    items = json.loads(file.read_text())["items"]
    assert not any(each["kind"].startswith("PersistentVolume") for each in items)
    of_the_job = [each for each in items if each["metadata"].get("namespace") == namespace]
    file.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": of_the_job}))
    (claim,) = tutorials.yaml_blocks(OPERATING, SNAPSHOTS)
    (federation.folder / "claim.yaml").write_text(claim.replace("liver", "brain").replace("research", namespace))
    operator.kill()
    kubectl(["delete", "fjob,job,pod,pvc,cm,svc,secret,networkpolicy", "--all", "-n", namespace])
    kubectl(["delete", "--ignore-not-found", "pv", f"{namespace}-brain-aggregator"])
    make_volume(federation.hub, namespace, "brain-aggregator")  # as a storage driver does from the snapshot

    type_commands(federation, OPERATING, "Restore", slice(3, 4))
    type_commands(federation, OPERATING, SNAPSHOTS, slice(2, 4), own)
    federation.restart(operator)

    pod = the_pod(federation.hub, namespace, "aggregator")
    assert pod["metadata"]["name"].startswith("brain-aggregator-2")
    assert {"claimName": "brain-aggregator"} in [each.get("persistentVolumeClaim") for each in pod["spec"]["volumes"]]
    used = federation.hub.request("GET", f"/api/v1/namespaces/{namespace}/persistentvolumeclaims/brain-aggregator")
    assert used["spec"]["dataSource"]["name"] == "brain-snapshot"
    assert [each["uid"] for each in used["metadata"]["ownerReferences"]] == [federation.get("brain")["metadata"]["uid"]]
