"""A long inspection keeps its work on a claim of its own, and never depends on that claim."""

from dataclasses import replace

import pytest
from tests.unit.operator.site.conftest import SETTINGS, VOLUME, Api, policy, resource, stored
from tests.unit.operator.site.test_inspection import BASIS, BRATS, at, job, pod, reconcile, seen

from fedward_operator import naming
from fedward_operator.kube import kinds
from fedward_operator.site import resources
from fedward_operator.site.inspection import decide
from fedward_operator.site.record_claims import claim_name
from fedward_operator.site.views import view_policy

CLAIM = claim_name(BRATS)
PVC = "PersistentVolumeClaim"


class PatchingApi(Api):
    async def patch(self, kind, namespace, name, changes):
        return stored({"metadata": {"namespace": namespace, "name": name, **changes["metadata"]}})


def add_claim(caches, **metadata):
    caches.record_claims.put(stored({"metadata": {"namespace": "fedward", "name": CLAIM, **metadata}}))


def add_inspection(caches, rules, phase, minutes, has_record=False):
    owner = resource("policy", rules)
    caches.policies.put(owner)
    caches.network_policies.put(stored(resources.inspection_network_policy(SETTINGS)))
    found = stored(resources.inspection_job(view_policy(owner), rules, BRATS, BASIS, SETTINGS, has_record=has_record))
    caches.inspections.put(found)
    metadata = {
        "namespace": "fedward",
        "name": "pod",
        "creationTimestamp": at(minutes=minutes),
        "labels": found["spec"]["template"]["metadata"]["labels"],
        "ownerReferences": [kinds.JOB.owner_reference(found["metadata"]["name"], found["metadata"]["uid"])],
    }
    caches.inspection_pods.put(stored({"metadata": metadata, "status": {"phase": phase}}))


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
    add_inspection(caches, rules, "Running", minutes)
    api = Api(refused)
    await reconcile("policy", api, caches)
    assert (api.kinds(), api.kinds("delete")) == ([], [])


@pytest.mark.parametrize(("phase", "metadata"), [("Pending", {}), ("Running", {"deletionTimestamp": at(seconds=1)})])
async def test_an_inspection_does_without_a_claim_that_is_not_bound_or_is_being_erased(caches, phase, metadata):
    add_claim(caches, **metadata)
    add_inspection(caches, policy(), phase, 15, has_record=True)
    api = PatchingApi()
    await reconcile("policy", api, caches)
    assert set(api.kinds("delete")) == {"Job"}
    assert CLAIM not in str(await next_inspection(caches))


@pytest.mark.parametrize(
    ("rules", "is_deleted"),
    [
        (policy(), False),
        (policy(retentionDays=11), False),
        (policy(retentionDays=10), True),
        (policy(stateVolume={"enabled": False}), True),
        (policy(datasets=[{"name": "brats", "volume": VOLUME, "until": "2026-03-03"}]), True),
        (policy(datasets=[{"name": "liver", "volume": VOLUME}]), True),
    ],
)
async def test_the_hospital_decides_how_long_the_record_stays(caches, rules, is_deleted):
    add_claim(caches, creationTimestamp=at(days=10))
    caches.policies.put(resource("policy", rules))
    api = Api()
    await reconcile("policy", api, caches)
    assert (PVC in api.kinds("delete")) == is_deleted


@pytest.mark.parametrize(("phase", "reason"), [("Pending", "NotStarted"), ("Running", "Inspecting")])
def test_only_an_inspection_that_does_not_start_is_given_up(phase, reason):
    old = {"jobs": [job(created=5 * 3600)], "pods": [replace(pod(phase=phase), created=at(hours=5))]}
    decision = decide(seen(decide(seen(**old)).results, **old))
    assert (decision.results[0].reason, bool(decision.delete)) == (reason, phase == "Pending")
