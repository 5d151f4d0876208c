"""When a trainer's volume is deleted."""

import itertools
from datetime import timedelta

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from tests.unit.operator.site import inspections
from tests.unit.operator.site.conftest import NOW, SETTINGS, Api, plan_for, resource, site_job, stored
from tests.unit.operator.site.observed_jobs import COMPLETE, reconciler, trainer
from tests.unit.operator.site.policies import offering

from fedward_operator import naming
from fedward_operator.conditions import StatusWriter
from fedward_operator.kube.kinds import SITE_JOB
from fedward_operator.site.reconciler import SiteJobReconciler
from fedward_protocol.plan import Model, Network

DECLINED = {naming.DECLINER: "ann"}


@pytest.mark.parametrize(
    ("rules", "annotations", "verdict_before", "is_deleted", "again_s"),
    [
        (offering(), {}, "PolicyAllows", False, None),
        (offering(), DECLINED, "PolicyAllows", True, None),
        (offering(until="2026-03-03"), {}, "PolicyAllows", True, None),
        (offering(namespaces=[]), {}, "PolicyAllows", False, None),
        (offering(namespaces=[], until="2026-03-03"), {}, "NamespaceNotAllowed", True, None),
        (offering({"retentionDays": 10}), {}, "PolicyAllows", True, None),
        (offering({"retentionDays": 11}), {}, "PolicyAllows", False, 86_400),
        # An earlier release has recorded these, and kept the volume.
        (offering(), DECLINED, "Declined", False, None),
        (offering(until="2026-03-03"), {}, "TermsEnded", False, None),
        (offering(name="other"), {}, "DatasetNotOffered", False, None),
    ],
)
async def test_the_hospital_decides_when_a_completed_jobs_volume_goes(
    caches, rules, annotations, verdict_before, is_deleted, again_s
):
    found = [("Admitted", verdict_before == "PolicyAllows", verdict_before)]
    found += [("Running", False, "Completed"), ("Completed", True, "Completed")]
    conditions = [
        {"type": kind, "status": str(holds), "reason": reason, "lastTransitionTime": inspections.at(days=10)}
        for kind, holds, reason in found
    ]
    job = resource("brain", site_job(), annotations=annotations)
    caches.site_jobs.put(job | {"status": {"attempt": 1, "conditions": conditions}})
    caches.policies.put(resource("policy", rules))
    caches.trainers.put(trainer(1, "uid-brain", **COMPLETE))
    caches.claims.put(stored({"metadata": {"namespace": "fedward", "name": naming.state("brain")}}))
    api = Api()
    site = reconciler(api, caches)
    delay_s = await site.reconcile("brain")
    assert api.kinds("delete") == (["Job", "PersistentVolumeClaim"] if is_deleted else [])
    # The first delay may be that of writing the status.
    assert (delay_s and await site.reconcile("brain")) == again_s


@pytest.mark.parametrize(
    ("is_corrected", "local", "is_deleted"), [(False, (), True), (True, (), False), (False, ("*.norm*",), False)]
)
async def test_a_removed_dataset_loses_its_copies_after_a_day_but_no_local_layers(
    caches, is_corrected, local, is_deleted
):
    spec = site_job(plan_for(model=Model(network=Network(), local=local)))
    api, now = Api(), NOW
    writer = StatusWriter(api, SITE_JOB, caches.site_jobs, lambda: False, itertools.count(step=100).__next__)
    site = SiteJobReconciler(api, caches, Ed25519PrivateKey.generate(), SETTINGS, lambda: now, writer)
    caches.claims.put(stored({"metadata": {"namespace": "fedward", "name": naming.state("brain")}}))
    right, mistyped = offering(approval="manual"), offering(name="other")
    last = right if is_corrected else mistyped
    status = {}
    for hours, rules in ((0, right), (0, mistyped), (23, last), (24, last)):
        assert api.kinds("delete") == []
        now = NOW + timedelta(hours=hours)
        caches.policies.put(resource("policy", rules))
        for _ in range(2):  # the first may only delay the status
            caches.site_jobs.put(resource("brain", spec) | {"status": status})
            await site.reconcile("brain")
        status = api.status()[1]
    assert ("PersistentVolumeClaim" in api.kinds("delete")) == is_deleted


async def test_the_last_day_outlasts_its_policy(caches):
    api, now = Api(), NOW
    writer = StatusWriter(api, SITE_JOB, caches.site_jobs, lambda: False, itertools.count(step=100).__next__)
    site = SiteJobReconciler(api, caches, Ed25519PrivateKey.generate(), SETTINGS, lambda: now, writer)
    caches.claims.put(stored({"metadata": {"namespace": "fedward", "name": naming.state("brain")}}))
    status = {}
    caches.policies.put(resource("policy", offering(until="2026-03-04", approval="manual")))
    for is_deleted in (False, True):  # Helm deletes a policy to replace it, which must erase nothing
        if is_deleted:
            caches.policies.drop(("fedward", "policy"))
        for _ in range(2):  # the first may only delay the status
            caches.site_jobs.put(resource("brain", site_job()) | {"status": status})
            again_s = await site.reconcile("brain")
        status = api.status()[1]
    assert (again_s, api.kinds("delete")) == (12 * 3600, [])

    now += timedelta(seconds=again_s)
    caches.site_jobs.put(resource("brain", site_job()) | {"status": status})
    await site.reconcile("brain")
    assert api.kinds("delete") == ["PersistentVolumeClaim"]
