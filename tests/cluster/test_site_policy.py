"""Effects of a SitePolicy on jobs at the hub and trainers at the hospital."""

from __future__ import annotations

import pytest
from hack.federation.commands import fedward, run_kubectl
from hack.federation.operators import GROUP, POLICY, end_pod, grant, jobs, site_jobs, the_pod
from hack.kube.waiting import wait_until
from tests.cluster.manifests import APPROVER

from fedward_operator import naming
from fedward_operator.diagnosis import diagnose

pytestmark = pytest.mark.cluster


BRATS = POLICY["datasets"][0]


def test_the_researcher_sees_the_reason_of_a_rejection_and_nothing_else_of_the_policy(federation):
    secret = {"allowedImages": ["internal.hospital/trainer:*"], "datasets": [{**BRATS, "name": "hidden"}]}
    north = federation.start({**POLICY, **secret})
    federation.wait_for("brain", "Degraded", "True", "DatasetNotOffered")
    assert federation.site_of()["state"] == "Refused"
    assert not jobs(federation.hospital, north)
    status = str(federation.get("brain")["status"])
    assert not [word for word in ("hidden", "internal.hospital", "scans") if word in status]


def test_people_approve_a_job_in_their_own_name_only(federation):
    north, hospital = federation.start({**POLICY, "approval": "manual"}), federation.hospital
    federation.wait_for_site(state="Waiting", reason="ApprovalPending")
    (name,) = site_jobs(hospital, north)
    grant(hospital, APPROVER, "ann", north, 1)
    grant(hospital, {**APPROVER, "metadata": {"name": "other"}}, "bob", north, 1)
    ann, bob = (hospital.kubeconfig(user) for user in ("ann", "bob"))
    for user in ("ann", "bob"):
        can_i = ("auth", "can-i", "patch", "sitejobs.fedward.io", "-n", north, f"--as={user}")
        wait_until(f"{user} may approve", lambda command=can_i: run_kubectl(hospital, *command).stdout == "yes\n")
    digest = hospital.request("GET", f"{GROUP}/namespaces/{north}/sitejobs/{name}")["status"]["approvalDigest"]

    def annotate(**approved):
        texts = [f"fedward.io/approved-{key}={value}" for key, value in approved.items()]
        done = run_kubectl(hospital, "annotate", "sjob", name, "-n", north, "--overwrite", *texts, kubeconfig=bob)
        return done.stderr

    for forged in ({"by": "ann", "digest": digest}, {"digest": digest}, {"by": "ann"}):
        assert "fedward.io/approved-by must be bob" in annotate(**forged)
    assert name in fedward(hospital, "--kubeconfig", ann, "approve", "-n", north).stdout
    approved = fedward(hospital, "--kubeconfig", ann, "approve", name, "-n", north, "--yes")
    assert approved.returncode == 0, approved.stderr
    assert digest in approved.stdout
    wait_until("a trainer", lambda: jobs(hospital, north))
    assert "fedward.io/approved-by must be bob" in annotate(digest="0" * 64)
    show = ("get", "sjob", name, "-n", north, "-o", "wide")
    shown = wait_until("the name", lambda: run_kubectl(hospital, *show).stdout, is_it=lambda table: " ann " in table)
    assert "APPROVED BY" in shown
    assert "Approved" in fedward(hospital, "approve", name, "-n", north).stdout
    wrong = fedward(hospital, "approve", "nobody", "-n", north)
    assert (wrong.returncode, "there is no SiteJob nobody" in wrong.stderr) == (2, True)


def test_a_changed_policy_stops_and_restarts_the_trainer(running):
    federation, north, _, _ = running
    federation.change_policy(north, datasets=[{**BRATS, "name": "other"}])
    wait_until("no trainer", lambda: jobs(federation.hospital, north), is_it=lambda left: not left)
    federation.wait_for("brain", "Degraded", "True", "DatasetNotOffered")
    federation.change_policy(north, datasets=POLICY["datasets"])
    wait_until("a trainer", lambda: jobs(federation.hospital, north))
    federation.wait_for("brain", "Degraded", "False")


def test_stricter_filters_restart_a_running_trainer(running):
    federation, north, _, _ = running
    before = the_pod(federation.hospital, north, "trainer")["metadata"]["uid"]
    clipped = POLICY["privacy"] | {"requiredFilters": [{"name": "normClip", "maxNorm": 1.0}]}
    federation.change_policy(north, privacy=clipped)
    after = wait_until(
        "a trainer with a new job token",
        lambda: the_pod(federation.hospital, north, "trainer"),
        is_it=lambda pod: pod["metadata"]["uid"] != before,
    )
    assert after["metadata"]["labels"]["fedward.io/trainer-digest"]


@pytest.mark.thorough
def test_a_job_waits_while_the_concurrency_limit_is_reached(federation):
    north = federation.start({**POLICY, "concurrency": 1})
    wait_until("a trainer", lambda: jobs(federation.hospital, north))
    federation.submit("second", [north])
    assert "brain" not in federation.wait_for_site("second", state="Waiting", reason="WaitingForTurn")["message"]
    end_pod(federation.hospital, the_pod(federation.hospital, north, "trainer"), 0)
    federation.wait_for_site("second", state="Training")


@pytest.mark.thorough
def test_two_jobs_that_two_hospitals_approve_in_opposite_order_run_one_after_the_other(federation):
    hospital = federation.hospital
    sites = [federation.invite(name, {**POLICY, "approval": "manual", "concurrency": 1}) for name in ("north", "south")]
    north, south = sites
    federation.start_hub()
    for site in sites:
        federation.start_site(site)
    for name in ("a", "b"):
        federation.submit(name, sites)

    def trainers():
        return [name.partition("-")[0] for site in sites for name in jobs(hospital, site)]

    federation.approve("a", north)
    federation.approve("b", south)
    for name, missing in (("a", south), ("b", north)):
        expected = f"1 of 2 sites have admitted the job and the quorum is 2; waiting for {missing} (ApprovalPending)"
        wait_until(expected, lambda n=name, e=expected: federation.condition(n, "Running").get("message") == e)
    assert trainers() == []

    federation.approve("b", north)
    wait_until("b has both hospitals", trainers, is_it=lambda found: found == ["b", "b"])
    federation.approve("a", south)
    federation.wait_for("a", "Running", "True", "WaitingForTurn")
    assert federation.get("a")["status"]["queuePosition"] == 1
    assert f"running: {naming.site_job('b', federation.namespace)}" in str(federation.site_job("a", north)["status"])
    for site in sites:
        end_pod(hospital, the_pod(hospital, site, "trainer"), 0)
    wait_until("a has both hospitals", trainers, is_it=lambda found: found.count("a") == 2)


@pytest.mark.thorough
def test_a_hospital_is_no_longer_asked_once_a_job_has_ended(federation):
    hospital = federation.hospital
    north = federation.invite("north", {**POLICY, "approval": "manual"})
    federation.start_hub()
    federation.start_site(north)
    federation.submit("brain", [north])
    federation.wait_for("brain", "Running", "True", "WaitingForAdmission")
    assert "brain" in fedward(hospital, "approve", "-n", north).stdout
    lease = f"/apis/coordination.k8s.io/v1/namespaces/{naming.site_namespace(north)}/leases/{naming.HEARTBEAT}"
    assert federation.hub.request("GET", lease)["metadata"]["annotations"][naming.CPU_FALLBACK] == "false"

    path = f"{GROUP}/namespaces/{federation.namespace}/federatedjobs/brain"
    federation.hub.patch(path, {"spec": {"activeDeadlineSeconds": 1}})

    assert "has ended" in fedward(hospital, "watch", "brain", "-n", north).stdout
    assert "brain" not in fedward(hospital, "approve", "-n", north).stdout
    assert "ApprovalPending" not in fedward(hospital, "doctor", "-n", north).stdout


@pytest.mark.thorough
def test_the_doctor_warns_of_a_shortened_token(federation):
    north = federation.invite("north", POLICY)
    federation.start_site(north, token_days=1)
    path = f"{GROUP}/namespaces/{north}/sitepolicies/{north}"
    (warning,) = wait_until(
        "a warning",
        lambda: [
            each for each in diagnose([federation.hospital.request("GET", path)]) if each.reason == "TokenShortened"
        ],
    )
    assert "token lasts 24 hours: after 20.6 hours" in warning.message
