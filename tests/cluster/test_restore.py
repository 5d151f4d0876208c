"""A hub is restored from `fedward dump`: its objects have new uids and no status."""

from __future__ import annotations

import json

import pytest
from hack.federation.commands import fedward, run_kubectl
from hack.federation.operators import GROUP, POLICY, end_pod, jobs, names, the_pod
from hack.kube.waiting import wait_until

from fedward_operator import naming

pytestmark = pytest.mark.cluster


def test_a_restored_job_continues_with_its_approval_and_a_finished_one_stays_finished(federation):
    hub, hospital, namespace = federation.hub, federation.hospital, federation.namespace
    north = federation.invite("north", {**POLICY, "approval": "manual"})
    operators = [federation.start_hub(), federation.start_site(north)]
    federation.submit("done", [north])
    end_pod(hub, the_pod(hub, namespace, "aggregator"), 0)
    federation.wait_for("done", "Completed", "True")
    for name in ("brain", "lost"):
        federation.submit(name, [north])
    federation.approve("brain", north)
    federation.wait_for_site(state="Training")
    before = {name: federation.get(name)["status"] for name in ("done", "brain")}
    copy = federation.site_job("brain", north)["metadata"]["uid"]
    for name, word in (("done", "Completed"), ("brain", "startTime"), ("lost", "startTime")):
        wait_until("a record", lambda n=name, w=word: w in str(federation.get(n)["metadata"].get("annotations")))

    done = fedward(hub, "dump", "-n", federation.system)
    assert done.returncode == 0, done.stderr
    backup = json.loads(done.stdout)
    # The control plane is shared with other tests. One volume is missing from the backup.
    own = [each for each in backup["items"] if namespace in str(each) and "lost-aggregator" not in str(each)]
    (federation.folder / "hub.json").write_text(json.dumps({**backup, "items": own}))

    for operator in operators:
        operator.kill()
    volumes = [f"{namespace}-{name}-aggregator" for name in ("done", "brain", "lost")]
    for lost in (
        ("sjob", "--all", "-n", naming.site_namespace(north)),
        ("fjob,job,pod,pvc,cm,svc,secret,networkpolicy", "--all", "-n", namespace),
        ("pv", *volumes),
    ):
        assert run_kubectl(hub, "delete", "--ignore-not-found", *lost).returncode == 0
    restore = ("apply", "--server-side", "--force-conflicts", "-f", str(federation.folder / "hub.json"))
    restored = run_kubectl(hub, *restore)
    assert restored.returncode == 0, restored.stderr
    for operator in operators:
        federation.restart(operator)

    federation.wait_for("lost", "Running", "False", "VolumeMissing")
    federation.wait_for("done", "Completed", "True")
    wait_until("the next attempt", lambda: jobs(hospital, north), is_it=lambda it: [each[-2:] for each in it] == ["-2"])
    federation.wait_for_site(state="Training")
    assert federation.site_job("brain", north)["metadata"]["uid"] == copy
    for name, status in before.items():
        kept = ("planDigest", "completionTime", "startTime", "round")
        assert [federation.get(name)["status"].get(each) for each in kept] == [status.get(each) for each in kept]
    assert the_pod(hub, namespace, "aggregator")["metadata"]["name"].startswith("brain-aggregator-2")
    assert len(names(hub, f"/api/v1/namespaces/{namespace}/pods")) == 1
    claims = f"/api/v1/namespaces/{namespace}/persistentvolumeclaims"
    assert names(hub, claims) == ["brain-aggregator", "done-aggregator"]

    hub.request("DELETE", f"{GROUP}/namespaces/{namespace}/federatedjobs/done")
    wait_until("its volume goes with it", lambda: names(hub, claims) == ["brain-aggregator"])
