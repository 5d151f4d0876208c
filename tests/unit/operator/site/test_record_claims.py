"""A long inspection keeps its work on a claim of its own, and never depends on that claim."""

from dataclasses import replace

import pytest
from tests.unit.operator.site.conftest import NOW, SETTINGS, VOLUME, Api, policy, resource, stored
from tests.unit.operator.site.inspections import BASIS, BRATS, at, job, pod, reconcile, seen

from fedward_operator import naming
from fedward_operator.kube import kinds
from fedward_operator.site import resources
from fedward_operator.site.audit import AuditTrail
from fedward_operator.site.inspection import decide
from fedward_operator.site.record_claims import claim_name
from fedward_operator.site.views import view_policy

CLAIM = claim_name(BRATS)
PVC = "PersistentVolumeClaim"
UNBOUND = {
    "type": "PodScheduled",
    "status": "False",
    "reason": "Unschedulable",
    "message": "0/1 nodes are available: pod has unbound immediate PersistentVolumeClaims.",
}


class PatchingApi(Api):
    async def patch(self, kind, namespace, name, changes):
        return stored({"metadata": {"namespace": namespace, "name": name, **changes["metadata"]}})


def add_claim(caches, **metadata):
    caches.record_claims.put(stored({"metadata": {"namespace": "fedward", "name": CLAIM, **metadata}}))


def add_inspection(caches, rules, phase, minutes, has_record=False, waited=0):
    owner = resource("policy", rules)
    caches.policies.put(owner)
    caches.network_policies.put(stored(resources.inspection_network_policy(SETTINGS)))
    found = stored(resources.inspection_job(view_policy(owner), rules, BRATS, BASIS, SETTINGS, has_record=has_record))
    found["metadata"]["creationTimestamp"] = at(minutes=minutes + waited)
    caches.inspections.put(found)
    if phase == "Refused":
        event = {"metadata": {"namespace": "fedward", "name": "event"}, "involvedObject": found["metadata"]}
        caches.refusals.put(stored(event | {"message": "admission webhook denied the request: a writable volume"}))
        return
    metadata = {
        "namespace": "fedward",
        "name": "pod",
        "creationTimestamp": at(minutes=minutes + waited),
        "labels": found["spec"]["template"]["metadata"]["labels"],
        "ownerReferences": [kinds.JOB.owner_reference(found["metadata"]["name"], found["metadata"]["uid"])],
    }
    running = {"containerStatuses": [{"state": {"running": {"startedAt": at(minutes=minutes)}}}]}
    status = {"phase": phase, **(running if phase == "Running" else {"conditions": [UNBOUND]})}
    caches.inspection_pods.put(stored({"metadata": metadata, "status": status}))


async def next_inspection(caches):
    caches.inspections.drop(("fedward", naming.inspection_job("brats", BASIS)))
    caches.policies.put(resource("policy", policy()))
    api = Api()
    await reconcile("policy", api, caches)
    return next(manifest["spec"] for verb, kind, manifest in api.writes if (verb, kind) == ("apply", "Job"))


async def test_a_long_inspection_starts_again_with_a_claim_and_without_a_deadline(caches):
    add_inspection(caches, policy(), "Running", 10)
    api = Api()
    await reconcile("policy", api, caches)
    assert (api.kinds(), api.kinds("delete")) == ([PVC], ["Job"])
    spec = await next_inspection(caches)
    (container,) = spec["template"]["spec"]["containers"]
    assert {"name": "record", "persistentVolumeClaim": {"claimName": CLAIM}} in spec["template"]["spec"]["volumes"]
    assert {"name": "record", "mountPath": "/record"} in container["volumeMounts"]
    assert {"name": "FEDWARD_RECORD_FOLDER", "value": "/record"} in container["env"]
    assert "activeDeadlineSeconds" not in spec


@pytest.mark.parametrize(
    ("rules", "minutes", "refused"),
    [(policy(), 9, ()), (policy(stateVolume={"enabled": False}), 600, ()), (policy(), 600, (kinds.CLAIM,))],
)
async def test_an_inspection_that_gets_no_claim_goes_on(caches, rules, minutes, refused):
    add_inspection(caches, rules, "Running", minutes, waited=30)
    api = Api(refused)
    await reconcile("policy", api, caches)
    assert (api.kinds(), api.kinds("delete")) == ([], [])


@pytest.mark.parametrize(
    ("phase", "metadata"), [("Pending", {}), ("Refused", {}), ("Running", {"deletionTimestamp": at(seconds=1)})]
)
async def test_an_inspection_does_without_a_claim_that_is_not_bound_or_is_being_erased(caches, phase, metadata):
    add_claim(caches, **metadata)
    add_inspection(caches, policy(), phase, 15, has_record=True)
    api = PatchingApi()
    await reconcile("policy", api, caches)
    assert set(api.kinds("delete")) == {"Job"}
    assert api.status()[0]["DatasetsValid"]["status"] == "Unknown"
    assert CLAIM not in str(await next_inspection(caches))


async def test_an_inspection_that_is_refused_with_its_claim_starts_without(caches):
    class StrictApi(PatchingApi):
        async def apply(self, kind, manifest, **options):
            self.refused = (kinds.JOB,) if CLAIM in str(manifest) else ()
            return await super().apply(kind, manifest, **options)

    add_claim(caches)
    caches.policies.put(resource("policy", policy()))
    api = StrictApi()
    await reconcile("policy", api, caches)
    assert "Job" in api.kinds()


@pytest.mark.parametrize(("of_trainers", "size"), [("2Gi", "2Gi"), ("1Ti", "10Gi")])
def test_the_claim_leaves_a_large_quota_to_the_trainers(of_trainers, size):
    rules = policy(stateVolume={"size": of_trainers, "storageClassName": "encrypted"})
    spec = resources.record_claim(view_policy(resource("policy", rules)), rules, BRATS, SETTINGS)["spec"]
    assert (spec["resources"]["requests"]["storage"], spec["storageClassName"]) == (size, "encrypted")


@pytest.mark.parametrize(
    ("rules", "cause"),
    [
        (policy(), None),
        (policy(retentionDays=11), None),
        (policy(retentionDays=10), "retention"),
        (policy(stateVolume={"enabled": False}), "change of policy"),
        (policy(datasets=[{"name": "brats", "volume": VOLUME, "until": "2026-03-03"}]), "last day"),
        (policy(datasets=[{"name": "liver", "volume": VOLUME}]), "change of policy"),
    ],
)
async def test_the_hospital_decides_how_long_the_record_stays(caches, rules, cause):
    add_claim(caches, creationTimestamp=at(days=10), labels={naming.LABEL_DATASET: "brats"})
    caches.policies.put(resource("policy", rules))
    api = Api()
    logged = []

    async def send(event):
        logged.append((event.event, event.facts["dataset"], event.facts["cause"]))

    audit = AuditTrail(send, lambda: NOW)
    await reconcile("policy", api, caches, record_erasure=audit.record_erased_checks)
    await audit.flush()
    assert (PVC in api.kinds("delete")) == bool(cause)
    assert logged == ([("erased", "brats", cause)] if cause else [])


@pytest.mark.parametrize(("phase", "reason"), [("Pending", "NotStarted"), ("Running", "Inspecting")])
def test_only_an_inspection_that_does_not_start_is_given_up(phase, reason):
    old = {"jobs": [job(created=5 * 3600)], "pods": [replace(pod(phase=phase), created=at(hours=5))]}
    decision = decide(seen(decide(seen(**old)).results, **old))
    assert (decision.results[0].reason, bool(decision.delete)) == (reason, phase == "Pending")
