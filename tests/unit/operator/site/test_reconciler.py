"""Reconciling SiteJobs: decisions, status, trainers, and the copy at the hub."""

import base64
import json
from dataclasses import replace
from datetime import timedelta

import pytest
from tests.unit.autoconfig import factories
from tests.unit.operator.site.conftest import NOW, SETTINGS, Api, plan_for, policy, resource, site_job, stored
from tests.unit.operator.site.observed_jobs import COMPLETE, JOB, SEEN, reconciler, status_of, trainer

from fedward_cli.study import demands
from fedward_cli.study.subject import Subject
from fedward_operator import naming
from fedward_operator.api.policy_status import InspectedDataset
from fedward_operator.api.turn import Turn
from fedward_operator.diagnosis import diagnose
from fedward_operator.kube.kinds import SITE_JOB
from fedward_operator.pods import view_pod
from fedward_operator.site.admission import Pending, Rejected, approval_digest
from fedward_operator.site.decide import SiteJobStage, decide
from fedward_operator.site.mirror import Mirror, status_for_hub
from fedward_protocol.datasets.statistics import DatasetSize
from fedward_protocol.plan import Data, Training


def pod(phase="Running", ready=True):
    metadata = {"name": "p", "uid": "p", "labels": {"fedward.io/site-job": "o", "fedward.io/attempt": "2"}}
    conditions = [{"type": "Ready", "status": str(ready)}]
    return view_pod({"metadata": metadata, "status": {"phase": phase, "conditions": conditions}})


@pytest.mark.parametrize(
    ("changes", "stage", "state"),
    [
        ({}, SiteJobStage.RUNNING, "Starting"),
        ({"verdict": Rejected("ImageNotAllowed", "no")}, SiteJobStage.REFUSED, "Refused"),
        ({"verdict": Pending("OutsideWindow", "later", 5.0)}, SiteJobStage.WAITING, "Waiting"),
        ({"is_selected": False}, SiteJobStage.WAITING, "Waiting"),
        ({"spec": site_job(attempt=2, suspend=True), "trainer": JOB}, SiteJobStage.SUSPENDED, "Suspended"),
        ({"trainer": replace(JOB, complete=True), "verdict": Rejected("X", "x")}, SiteJobStage.COMPLETED, "Completed"),
        ({"trainer": replace(JOB, failed=("BackoffLimitExceeded", "often"))}, SiteJobStage.FAILED, "Failed"),
        ({"trainer": replace(JOB, complete=True, deleting=True)}, SiteJobStage.RUNNING, "Starting"),
        ({"trainer": JOB, "pods": (pod(),)}, SiteJobStage.RUNNING, "Training"),
        ({"trainer": JOB, "pods": (pod(ready=False),)}, SiteJobStage.RUNNING, "Starting"),
        ({"trainer": JOB, "pods": (pod("Succeeded", ready=False),)}, SiteJobStage.RUNNING, "Training"),
        ({"trainer": JOB, "not_created": "exceeded quota: q"}, SiteJobStage.RUNNING, "QuotaExceeded"),
    ],
)
def test_decisions_and_their_status_are_stable(changes, stage, state):
    seen = replace(SEEN, **changes)
    status = status_of(seen)
    assert (decide(seen).stage, status["state"]) == (stage, state)
    assert status_of(replace(seen, status=status, now=NOW + timedelta(hours=1))) == status


def test_a_completed_job_stays_completed_until_the_next_attempt():
    status = status_of(replace(SEEN, trainer=replace(JOB, complete=True)))
    assert decide(replace(SEEN, status=status)).stage is SiteJobStage.COMPLETED
    assert decide(replace(SEEN, status=status, spec=site_job(attempt=3))).stage is SiteJobStage.RUNNING


@pytest.mark.parametrize(
    ("message", "reason", "shown"),
    [
        ("ModalityMissing: Jane Doe has no t1c", "ModalityMissing", "a case is missing a modality that the job needs"),
        ("Jane Doe has no t1c", "TrainerRefused", "p ended with exit code 4: Error"),
    ],
)
def test_only_reason_codes_of_a_training_program_leave_the_hospital(message, reason, shown):
    terminated = {"name": "trainer", "state": {"terminated": {"exitCode": 4, "reason": "Error", "message": message}}}
    status = {"phase": "Failed", "containerStatuses": [terminated]}
    found = view_pod({"metadata": {"name": "p", "uid": "p"}, "status": status}, is_private=True)
    status = status_of(replace(SEEN, trainer=replace(JOB, failed=("PodFailurePolicy", "")), pods=(found,)))
    (failed,) = (each for each in status["conditions"] if each["type"] == "Failed")
    assert (failed["reason"], failed["message"]) == (reason, shown)


async def test_a_trainer_is_only_started_behind_its_network_policy(api, caches):
    caches.policies.put(resource("policy", policy()))
    caches.site_jobs.put(resource("brain", site_job()))
    await reconciler(api, caches).reconcile("brain")
    started = [kind for kind in api.kinds() if kind in ("NetworkPolicy", "Job")]
    assert started == ([] if api.refused else ["NetworkPolicy", "Job"])


def trainer_pod(phase, metadata=None, **status):
    labels = {"fedward.io/site-job": "brain", "fedward.io/attempt": "1"}
    metadata = {"namespace": "fedward", "name": "brain-1-x", "labels": labels, **(metadata or {})}
    return stored({"metadata": metadata, "spec": {"nodeName": "gpu-7"}, "status": {"phase": phase, **status}})


async def test_a_job_applied_again_does_not_end_with_the_trainer_of_the_deleted_one(caches):
    api = Api()
    caches.policies.put(resource("policy", policy()))
    caches.site_jobs.put(resource("brain", site_job(), uid="new"))
    site = reconciler(api, caches)
    caches.trainers.put(trainer(1, "old", **COMPLETE))
    while await site.reconcile("brain"):
        pass
    assert (api.status()[1]["state"], set(api.kinds("delete")), api.kinds().count("Job")) == ("Starting", {"Job"}, 0)
    caches.trainers.drop(("fedward", "brain-1"))
    caches.site_jobs.put(resource("brain", site_job(), uid="new"))
    await site.reconcile("brain")
    assert api.kinds().count("Job") == 1


async def test_a_job_applied_again_waits_for_the_deletion_of_the_old_state(caches):
    api, volume = Api(), {"size": "1Gi"}
    caches.policies.put(resource("policy", policy(stateVolume=volume)))
    caches.site_jobs.put(resource("brain", site_job(), uid="new"))
    site, claim = reconciler(api, caches), naming.state("brain")
    owners = [SITE_JOB.owner_reference("brain", "old")]
    caches.claims.put(stored({"metadata": {"namespace": "fedward", "name": claim, "ownerReferences": owners}}))
    await site.reconcile("brain")
    assert api.kinds() == []
    caches.claims.drop(("fedward", claim))
    caches.site_jobs.put(resource("brain", site_job(), uid="new"))
    await site.reconcile("brain")
    assert {"PersistentVolumeClaim", "Job"} <= set(api.kinds())


async def test_the_next_job_starts_as_soon_as_a_trainer_has_ended(caches):
    api = Api()
    caches.policies.put(resource("policy", policy(concurrency=1)))
    admitted = {"conditions": [{"type": "Admitted", "status": "True"}]}
    caches.site_jobs.put({**resource("brain", site_job(), uid="first"), "status": admitted})
    caches.site_jobs.put(resource("next", site_job(), creationTimestamp="2026-03-04T13:00:00Z"))
    site = reconciler(api, caches)
    await site.reconcile("next")
    assert api.kinds().count("Job") == 0
    caches.trainers.put(trainer(1, "first", **COMPLETE))
    caches.site_jobs.put(resource("next", site_job(), creationTimestamp="2026-03-04T13:00:00Z"))
    await site.reconcile("next")
    assert api.kinds().count("Job") == 1


@pytest.mark.parametrize(
    ("status", "starts"),
    [
        ({"conditions": [{"type": "Admitted", "status": "Unknown", "reason": "OutsideWindow"}]}, False),
        ({"conditions": [{"type": "Admitted", "status": "True"}], "state": "AdmissionRefused"}, True),
    ],
    ids=["the window has just opened", "the API server refuses the older job"],
)
async def test_the_oldest_job_that_can_run_is_next(caches, status, starts):
    api = Api()
    caches.policies.put(resource("policy", policy(concurrency=1)))
    caches.site_jobs.put({**resource("brain", site_job()), "status": status})
    caches.site_jobs.put(resource("next", site_job(), creationTimestamp="2026-03-04T13:00:00Z"))
    await reconciler(api, caches).reconcile("next")
    assert api.kinds().count("Job") == starts


@pytest.mark.parametrize(("gone_by", "starts"), [("2026-03-04T12:01:00Z", False), ("2026-03-04T11:00:00Z", True)])
async def test_a_deleted_trainer_uses_its_slot_until_it_has_stopped_or_is_overdue(caches, gone_by, starts):
    api = Api()
    caches.policies.put(resource("policy", policy(concurrency=1)))
    caches.pods.put(trainer_pod("Running", {"deletionTimestamp": gone_by}))
    caches.site_jobs.put(resource("next", site_job()))
    await reconciler(api, caches).reconcile("next")
    assert api.kinds().count("Job") == starts


@pytest.mark.parametrize(
    ("disconnected", "has_claim", "is_replaced"), [(True, False, True), (False, False, False), (True, True, False)]
)
async def test_a_trainer_on_a_dead_node_is_replaced_only_if_it_shares_nothing(
    caches, disconnected, has_claim, is_replaced
):
    api, turn = Api(), Turn(demand="needed", order="1", disconnected=disconnected)
    caches.policies.put(resource("policy", policy()))
    site = reconciler(api, caches)
    if has_claim:
        caches.claims.put(stored({"metadata": {"namespace": "fedward", "name": naming.state("brain")}}))
    caches.trainers.put(trainer(1, "uid-brain"))
    owners = [{"uid": "uid-brain-1", "controller": True}]
    caches.pods.put(trainer_pod("Running", {"deletionTimestamp": "2026-03-04T11:00:00Z", "ownerReferences": owners}))
    for _ in range(2):
        caches.site_jobs.put(resource("brain", site_job(), annotations=turn.annotations))
        await site.reconcile("brain")
        caches.trainers.drop(("fedward", "brain-1"))
    status = api.status()[1]
    assert (status["state"], api.kinds().count("Job")) == ("NodeUnreachable", is_replaced)
    assert "kubectl taint node gpu-7 node.kubernetes.io/out-of-service=nodeshutdown:NoExecute" in status["message"]
    assert "gpu-7" not in str(status_for_hub(status, 1))


async def test_a_job_token_is_renewed_in_time(caches):
    caches.policies.put(resource("policy", policy()))
    site, again_s = reconciler(Api(), caches), 0
    caches.pods.put(trainer_pod("Running", conditions=[{"type": "Ready", "status": "True"}]))
    while again_s is not None and again_s < 1:  # until the status is written
        caches.site_jobs.put(resource("brain", site_job()))
        again_s = await site.reconcile("brain")
    assert timedelta(seconds=again_s) == timedelta(days=20)


async def test_a_job_starts_once_its_status_says_who_approved_it(caches):
    api, digest, status = Api(), approval_digest(site_job()), {}
    caches.policies.put(resource("policy", policy(approval="manual")))
    site = reconciler(api, caches)

    async def reconcile(**approved):
        """Reconcile until the status is written, and return the approval in it."""
        annotations = {f"fedward.io/approved-{name}": value for name, value in approved.items()}
        caches.site_jobs.put({**resource("brain", site_job(), annotations=annotations), "status": status})
        while await site.reconcile("brain"):
            pass
        status.update(api.status()[1])
        return status.get("approval")

    def approvals():
        tokens = [manifest["data"]["job-token"] for _, kind, manifest in api.writes if kind == "Secret"]
        return [json.loads(json.loads(base64.b64decode(token))["token"])["approval"] for token in tokens]

    for incomplete in ({}, {"digest": digest}, {"by": "ann"}, {"digest": "0" * 64, "by": "ann"}):
        assert await reconcile(**incomplete) is None
    by_ann = {"user": "ann", "time": "2026-03-04T12:00:00Z"}
    assert await reconcile(digest=digest, by="ann") == by_ann
    assert not approvals()
    assert await reconcile(digest=digest, by="ann") == by_ann
    assert (approvals(), api.kinds().count("Job")) == ([by_ann], 1)
    for _ in range(2):
        await reconcile(digest=digest, by="bob")
    assert approvals() == [by_ann, {**by_ann, "user": "bob"}]


HUB_NAMESPACE = naming.site_namespace("north")


def at_hub(uid="hub-1", **changes):
    metadata = {"namespace": HUB_NAMESPACE, "name": "brain", "uid": uid, "generation": 3}
    return stored({"metadata": metadata, "spec": {"attempt": 1}, **changes})


def copy(**status):
    annotations = {naming.HUB_UID: "hub-1", naming.HUB_GENERATION: "3"}
    metadata = {"namespace": "fedward", "name": "brain", "uid": "copy", "generation": 7}
    return stored({"metadata": {**metadata, "annotations": annotations}, "spec": {"attempt": 1}, "status": status})


async def mirror(caches):
    hub, site = Api(), Api()
    await Mirror(hub, site, caches, SETTINGS).reconcile("brain")
    return hub.writes, site.writes


@pytest.mark.parametrize(
    ("known", "observed", "is_written"), [({}, 7, True), ({}, 6, False), ({"observedGeneration": 3}, 7, False)]
)
async def test_a_current_status_is_copied_to_the_hub_once(caches, known, observed, is_written):
    caches.hub_jobs.put(at_hub(status=known))
    caches.site_jobs.put(copy(observedGeneration=observed, approval={"user": "ann"}))
    hub, site = await mirror(caches)
    assert site == []
    assert [json.dumps(manifest["status"]) for _, _, manifest in hub] == ['{"observedGeneration": 3}'] * is_written


@pytest.mark.parametrize("hub_job", [None, at_hub(uid="hub-2")], ids=["deleted", "replaced"])
async def test_a_copy_is_deleted_with_the_hubs_site_job(caches, hub_job):
    caches.site_jobs.put(copy())
    if hub_job:
        caches.hub_jobs.put(hub_job)
    assert await mirror(caches) == ([], [("delete", "SiteJob", "copy")])


@pytest.mark.parametrize(("restored", "attempt"), [(1, 3), (4, 4)])
async def test_a_copy_outlives_a_restore_of_the_hub_even_from_the_backup_of_an_earlier_attempt(
    caches, restored, attempt
):
    caches.site_jobs.put(copy() | {"spec": {"attempt": 3, "planDigest": "d"}})
    caches.hub_jobs.put(at_hub(uid="hub-2", spec={"attempt": restored, "planDigest": "d", "suspend": True}))
    _, ((verb, _, manifest),) = await mirror(caches)
    assert (verb, manifest["spec"]) == ("apply", {"attempt": attempt, "planDigest": "d", "suspend": True})


def failed_pod(created="2026-03-04T11:00:00Z", **status):
    metadata = {"name": "p", "creationTimestamp": created, "ownerReferences": [{"uid": JOB.uid, "controller": True}]}
    return view_pod({"metadata": metadata, "status": {"phase": "Failed", **status}}, is_private=True)


NO_IMAGE = {"state": {"waiting": {"reason": "ErrImagePull", "message": "pacs.internal refused"}}}


@pytest.mark.parametrize(
    "changes",
    [
        {"not_created": 'admission webhook "pacs.internal" denied the request'},
        {"pods": [failed_pod(phase="Pending", containerStatuses=[NO_IMAGE])]},
        {"pods": [failed_pod(reason="Evicted", message="pacs.internal was low on memory")]},
        {"trainer": replace(JOB, failed=("BackoffLimitExceeded", "")), "pods": [failed_pod(message="pacs.internal")]},
    ],
)
def test_the_clusters_messages_stay_at_the_hospital(changes):
    status = status_of(replace(SEEN, **changes))
    sent = status_for_hub(status, 1)
    assert "pacs.internal" in status["message"]
    assert "pacs.internal" not in str(sent)
    assert [each["reason"] for each in sent["conditions"]] == [each["reason"] for each in status["conditions"]]


def test_the_hub_receives_the_line_that_counts_a_programs_cases():
    terminated = {"exitCode": 4, "message": "MetricsUncounted: the metric of Smith"}
    pods = [failed_pod(containerStatuses=[{"name": "trainer", "state": {"terminated": terminated}}])]
    sent = status_for_hub(status_of(replace(SEEN, trainer=replace(JOB, failed=("PodFailurePolicy", "")), pods=pods)), 1)
    assert "federation.validation_cases = " in sent["message"]
    assert "Smith" not in str(sent)


def test_the_hub_receives_why_the_policy_rejects_a_job():
    status = status_of(replace(SEEN, verdict=Rejected("TooManyGpus", "the site allocates 1")))
    assert status_for_hub(status, 1)["message"] == "the site allocates 1"


DISRUPTED = [{"type": "DisruptionTarget", "status": "True"}]
EVICTED = failed_pod(reason="Evicted", conditions=DISRUPTED)
REBOOTED = failed_pod(reason="UnexpectedAdmissionError")
EXHAUSTED = replace(JOB, failed=("BackoffLimitExceeded", ""), failures=4, created="2026-03-01T00:00:00Z")


@pytest.mark.parametrize(
    ("job", "pods", "stage", "is_replaced"),
    [
        (JOB, [EVICTED] * 3, SiteJobStage.RUNNING, False),
        (JOB, [EVICTED] * 4, SiteJobStage.FAILED, False),
        (JOB, [replace(EVICTED, created="2026-03-01T00:00:00Z")] * 4, SiteJobStage.RUNNING, False),
        (JOB, [failed_pod(conditions=DISRUPTED)] * 4, SiteJobStage.RUNNING, False),
        (EXHAUSTED, [failed_pod()] * 4, SiteJobStage.FAILED, False),
        (EXHAUSTED, [failed_pod(), *[REBOOTED] * 3], SiteJobStage.WAITING, True),
        (replace(EXHAUSTED, created="2026-03-04T11:59:50Z"), [REBOOTED] * 4, SiteJobStage.WAITING, False),
        (replace(EXHAUSTED, failed=("PodFailurePolicy", "")), [REBOOTED], SiteJobStage.FAILED, False),
    ],
)
def test_exhausting_a_node_counts_against_a_trainer_and_a_reboot_does_not(job, pods, stage, is_replaced):
    decision = decide(replace(SEEN, trainer=job, pods=pods))
    assert (decision.stage, decision.replaces_trainer) == (stage, is_replaced)


def test_a_trainer_that_its_node_keeps_stopping_fails_after_twenty_replacements():
    seen, states = replace(SEEN, pods=[REBOOTED] * 4), []
    for _ in range(21):
        trainer = replace(EXHAUSTED, created=f"{seen.now:%FT%TZ}")
        for current in (JOB, trainer, trainer):
            seen = replace(seen, trainer=current, now=seen.now + timedelta(minutes=10))
            seen = replace(seen, status=status_of(seen))
        states.append(seen.status["state"])
    assert states == ["Waiting"] * 20 + ["Failed"]
    assert decide(seen).reason.reason == "RestartedTooOften"
    assert "replacements" not in status_for_hub(seen.status, 1)


@pytest.mark.parametrize(
    ("cases", "storage", "claim", "required", "is_short"),
    [
        # A scan takes 0.25 GiB, and a volume 2.2 times that. Four in five train.
        (301, {}, None, "166Gi", True),
        (301, {"stateVolume": {"size": "30Gi"}}, None, "166Gi", True),
        (301, {"stateVolume": {"size": "140Gi"}}, None, "166Gi", False),
        (301, {"stateVolume": {"size": "166Gi"}}, "30Gi", "166Gi", True),
        (301, {"limits": {"ephemeralStorage": "166Gi"}}, None, "166Gi", False),
        (301, {"stateVolume": {"enabled": False, "size": "1Ti"}}, None, "166Gi", True),
        (15, {}, None, "9Gi", False),
    ],
)
@pytest.mark.parametrize("shares_statistics", [True, False])
async def test_status_review_and_doctor_name_a_shortage_of_disk_space_before_the_approval(
    caches, cases, storage, claim, required, is_short, shares_statistics
):
    plan = plan_for(data=Data(dataset="brats", modalities=["ct"]), training=Training(patch=[128] * 3))
    statistics = factories.site((512, 512, 512), cases=cases, channels=["ct"])
    inspected = InspectedDataset(name="brats", basis="0" * 32, shared={"name": "brats", "statistics": statistics})
    if not shares_statistics:
        inspected = InspectedDataset(name="brats", basis="0" * 32, size=DatasetSize.of(statistics))
    rules = policy(approval="manual", **storage)
    caches.policies.put(resource("policy", rules) | {"status": {"datasets": [inspected.as_stored()]}})
    job = resource("brain", site_job(plan))
    caches.site_jobs.put(job)
    if claim:
        metadata = {"namespace": "fedward", "name": naming.state("brain")}
        caches.claims.put(stored({"metadata": metadata, "spec": {"resources": {"requests": {"storage": claim}}}}))
    api = Api()

    site = reconciler(api, caches)
    for _ in range(2):  # a status that is no news is written with a delay
        await site.reconcile("brain")

    _, status = api.status()
    assert status["disk"]["required"] == required
    assert (required in status["disk"].get("shortage", "")) == is_short
    assert required not in json.dumps(status_for_hub(status, 1))
    problems = diagnose([job | {"kind": "SiteJob", "status": status}])
    assert any(each.reason == "CacheTooSmall" and required in each.message for each in problems) == is_short
    subject = Subject(plan, "north", rules, None, site_job().resources, "", inspected=inspected)
    assert required in demands.resources(subject)
    assert any(required in each for each in demands.warnings(subject)) == (is_short and not claim)
