"""A hospital reviews, declines, approves and withdraws a job, and its real gateway records that."""

import shlex
import zlib

import pytest
from hack.federation.commands import fedward, run_kubectl
from hack.federation.operators import GROUP, POLICY, end_pod, grant, jobs, make, make_volume, read_secret, site_jobs
from hack.kube.control_plane import free_ports
from hack.kube.waiting import wait_until
from tests import tutorials
from tests.cluster.manifests import APPROVER

from fedward_node.gateway.audit_log.audit import read_records
from fedward_node.trainer.main import EXIT_NEEDS_APPROVAL
from fedward_operator.naming import APPROVED_STUDY

pytestmark = pytest.mark.cluster

STUDY = {"title": "Gliomas", "purpose": "To outline tumours.", "contact": "the study office", "ethics": "EK 12/26"}


def test_decisions_reach_the_researcher_and_the_audit_log(federation, start_gateway, tmp_path):
    terms = {"approval": "manual", "namespaces": [federation.namespace], "until": "2999-12-31"}
    storage = {"stateVolume": {"size": "1Gi"}, "retentionDays": 30}
    north = federation.invite("north", POLICY | storage | {"datasets": [POLICY["datasets"][0] | terms]})
    hospital = federation.hospital
    (port,) = free_ports(1)
    federation.start_hub()
    operator = federation.start_site(north, more=[f"--audit-log=127.0.0.1:{port}"])
    federation.submit("brain", [north], study=STUDY)
    federation.wait_for_site(reason="ApprovalPending")
    grant(hospital, APPROVER, "ann", north, 1)
    can_i = ("auth", "can-i", "patch", "sitejobs.fedward.io", "-n", north, "--as=ann")
    wait_until("ann may decide", lambda: run_kubectl(hospital, *can_i).stdout == "yes\n")
    ann = hospital.kubeconfig("ann")

    def as_ann(*arguments):
        done = fedward(hospital, "--kubeconfig", ann, *arguments, "brain", "-n", north)
        assert done.returncode == 0, done.stderr
        return done.stdout

    forged = ("annotate", "sjob", *site_jobs(hospital, north), "-n", north, "fedward.io/declined-by=bob")
    assert "declined-by must be ann" in run_kubectl(hospital, *forged, kubeconfig=ann).stderr
    as_ann("decline", "--reason=no ethics vote yet")
    assert federation.wait_for_site(reason="Declined")["message"].endswith(": no ethics vote yet")
    wait_until(
        "the job says so", lambda: "cannot reach its quorum" in federation.condition("brain", "Running")["message"]
    )
    assert '"ann"' not in str(federation.get("brain")).replace("'", '"')

    assert "EK 12/26" in as_ann("approve", "--yes")
    wait_until("a trainer", lambda: jobs(hospital, north))
    claims = f"/api/v1/namespaces/{north}/persistentvolumeclaims?labelSelector=fedward.io/site-job"

    def kept_claims():
        return [
            each for each in hospital.request("GET", claims)["items"] if "deletionTimestamp" not in each["metadata"]
        ]

    wait_until("its claim", kept_claims)
    federation.change_policy(north, concurrency=2)
    assert "Withdrew" in as_ann("decline")
    wait_until("no trainer", lambda: jobs(hospital, north), is_it=lambda left: not left)
    assert not kept_claims()

    def backlog():
        packed = read_secret(hospital, north, "fedward-audit-backlog").get("events")
        return packed and all(event in zlib.decompress(packed) for event in (b"erased", b"withdrawn"))

    wait_until("all of this waits for the gateway", backlog)
    operator.kill()
    federation.restart(operator)
    start_gateway(north, tmp_path, port)

    def decisions():
        return [
            (each["event"], each["facts"]["by"]) for each in read_records(tmp_path / "audit") if "by" in each["facts"]
        ]

    expected = [("declined", "ann"), ("approved", "ann"), ("withdrawn", "ann")]
    wait_until("the decisions are recorded", decisions, is_it=lambda found: found == expected)

    def recorded(event, fact):
        return [each["facts"][fact] for each in read_records(tmp_path / "audit") if each["event"] == event]

    assert wait_until("the erasure is recorded", lambda: recorded("erased", "cause")) == ["decline"]
    assert recorded("retention", "days") == [30]
    assert [each[0]["spec"]["concurrency"] for each in recorded("policy", "policies")] == [4, 2]


def test_own_code_needs_a_new_approval_once_another_network_policy_is_accepted(federation):
    north = federation.invite("north", POLICY | {"approval": "manual", "allowedImages": ["example.org/own@*"]})
    federation.start_hub()
    operator = federation.start_site(north)
    federation.submit("brain", [north], image="example.org/own@sha256:" + "1" * 64)
    federation.approve("brain", north)
    wait_until("a trainer", lambda: jobs(federation.hospital, north))
    wait_until("the approval is recorded", lambda: "approval" in federation.site_job("brain", north)["status"])

    operator.stop()
    federation.restart(operator, more=["--accept-network-policy=allow-dns@0123456789abcdef"])

    wait_until("no trainer", lambda: not jobs(federation.hospital, north))
    federation.wait_for_site(reason="ApprovalPending")
    federation.approve("brain", north)
    federation.wait_for_site(state="Training")


def test_one_approval_covers_a_study_until_the_hospital_ends_it(federation, start_gateway, tmp_path):
    terms = {"approval": "manual", "until": "2999-12-31"}
    north = federation.invite("north", POLICY | {"datasets": [POLICY["datasets"][0] | terms]})
    hospital = federation.hospital
    (port,) = free_ports(1)
    federation.start_hub()
    federation.start_site(north, more=[f"--audit-log=127.0.0.1:{port}"])
    study = {"study": STUDY, "privacy": {"filters": [{"name": "normClip", "maxNorm": 1}]}, "resources": {}}
    federation.submit("first", [north], **study)
    federation.submit("longer", [north], **study, rounds={"count": 9})
    for name in ("first", "longer"):
        federation.wait_for_site(name, reason="ApprovalPending")
    start_gateway(north, tmp_path, port)
    grant(hospital, APPROVER, "ann", north, 1)
    can_i = ("auth", "can-i", "patch", "sitejobs.fedward.io", "-n", north, "--as=ann")
    wait_until("ann may decide", lambda: run_kubectl(hospital, *can_i).stdout == "yes\n")
    ann = hospital.kubeconfig("ann")

    def as_ann(*arguments):
        done = fedward(hospital, "--kubeconfig", ann, *arguments, "-n", north)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def with_trainers():
        return {name.partition("-")[0] for name in jobs(hospital, north)}

    def follow(command, job, *more):
        names = {"liver": job, "liver.html": str(tmp_path / "sheet.html")}
        _, *words = shlex.split(command.replace(" -n fedward", ""), comments=True)
        return as_ann(*(names.get(word, word) for word in words), *more)

    review, approve, decline = tutorials.commands("how-to/approving.md", "Approve a study once")
    follow(review, "first")
    assert "Until 2999-12-31" in (tmp_path / "sheet.html").read_text()
    assert "Until 2999-12-31" in follow(approve, "first", "--yes")
    federation.submit("reseeded", [north], **study, seed=1, data={"dataset": "brats", "splitSeed": 0})
    federation.submit("weaker", [north], **study | {"privacy": {}})
    assert federation.wait_for_site("weaker", reason="ApprovalPending")["message"].endswith(" in privacy.filters")
    wait_until("three trainers", with_trainers, is_it=lambda found: found == {"first", "longer", "reseeded"})
    first = f"{federation.namespace}/first"
    assert f"{first} is approved until 2999-12-31" in as_ann("approve")

    metadata = federation.site_job("first", north)["metadata"]
    prolonged = metadata["annotations"][APPROVED_STUDY].replace("/2999", "/3000")
    in_anns_name = ("annotate", "sjob", metadata["name"], "-n", north, "--overwrite", f"{APPROVED_STUDY}={prolonged}")
    assert "the user who approves the study" in run_kubectl(hospital, *in_anns_name).stderr

    assert run_kubectl(federation.hub, "delete", "fjob", "first", "-n", federation.namespace).returncode == 0
    wait_until("the approved job is deleted", lambda: metadata["name"] not in site_jobs(hospital, north))
    make_volume(federation.hub, federation.namespace, "first-aggregator", "-again")
    again = federation.job("first", [north], **study)
    make(federation.hub, f"{GROUP}/namespaces/{federation.namespace}/federatedjobs", again)
    wait_until("a job of the same name arrives", lambda: metadata["name"] in site_jobs(hospital, north))
    wait_until("it is covered", lambda: "coveredBy" in federation.site_job("first", north).get("status", {}))
    assert "fedward decline study-" in as_ann("approve")

    reseeded = federation.site_job("reseeded", north)["metadata"]["name"]
    its_pods = f"/api/v1/namespaces/{north}/pods?labelSelector=fedward.io/site-job={reseeded}"

    def running():
        return [each for each in hospital.request("GET", its_pods)["items"] if each["status"]["phase"] == "Running"]

    (pod,) = wait_until("a covered job's pod runs", running)
    end_pod(hospital, pod, EXIT_NEEDS_APPROVAL)
    federation.wait_for_site("reseeded", reason="ApprovalPending")
    assert "heldOutChangedSince" in federation.site_job("reseeded", north)["status"]

    follow(decline, "longer", "--reason=the vote has expired")
    wait_until("no trainer", with_trainers, is_it=lambda found: not found)
    federation.submit("late", [north], **study)
    for name in ("reseeded", "late"):
        federation.wait_for_site(name, reason="ApprovalPending")

    def decisions():
        found = {}
        for each in read_records(tmp_path / "audit"):
            if "by" in (facts := each["facts"]):
                record = (each["event"], facts["by"], facts.get("covered_by"))
                found.setdefault(facts["job"].partition("/")[2], []).append(record)
        return found

    expected = {
        "first": [
            ("study_approved", "ann", None),
            ("approved", "ann", None),
            ("approved", "ann", first),
            ("study_ended", "ann", None),
            ("withdrawn", None, None),
        ],
        "longer": [("approved", "ann", first), ("withdrawn", "ann", None)],
        "reseeded": [("approved", "ann", first), ("withdrawn", None, None)],
    }
    wait_until("each job's decisions are recorded", decisions, is_it=lambda found: found == expected)
