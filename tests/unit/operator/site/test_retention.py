"""When a trainer's volume is deleted, and when shared statistics are renewed."""

import itertools
from dataclasses import replace
from datetime import timedelta

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from tests.unit.operator.made_up_statistics import statistics
from tests.unit.operator.site import test_inspection as inspections
from tests.unit.operator.site.conftest import NOW, SETTINGS, Api, resource, site_job, stored
from tests.unit.operator.site.test_reconciler import COMPLETE, reconciler, trainer
from tests.unit.operator.site.test_sharing import COUNTS, sharing
from tests.unit.operator.site.test_terms import offering

from fedward_operator import naming
from fedward_operator.conditions import StatusWriter
from fedward_operator.kube.kinds import SITE_JOB
from fedward_operator.site.inspection import basis_of, decide
from fedward_operator.site.reconciler import SiteJobReconciler
from fedward_operator.site.sharing import shared_of
from fedward_protocol.datasets.inspection import OptOutCheck, Report

DECLINED = {naming.DECLINER: "ann"}


@pytest.mark.parametrize(
    ("rules", "annotations", "verdict_before", "is_deleted", "again_s"),
    [
        (offering(), {}, "PolicyAllows", False, None),
        (offering(), DECLINED, "PolicyAllows", True, None),
        (offering(until="2026-03-03"), {}, "PolicyAllows", True, None),
        (offering(namespaces=[]), {}, "PolicyAllows", False, None),
        (offering(namespaces=[], until="2026-03-03"), {}, "NamespaceNotAllowed", True, None),
        (offering(name="other"), {}, "PolicyAllows", True, None),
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


@pytest.mark.parametrize(
    ("min_cases", "days", "shared_days"),
    [
        (10, [(100, 0), (99, 1), (91, 9), (90, 10), (89, 11)], [0, 0, 0, 3, 3]),
        (10, [(100, 0), (100, 1), (108, 1)], [0, 0, 2]),  # one leaves while others come
        (10, [(100, 0), (101, 0), (100, 0)], [0, 0, 2]),
        (0, [(100, 0), (101, 0), (100, 0), (96, 0)], [0, 1, 1, 3]),
    ],
)
def test_statistics_never_differ_by_a_few_patients_even_on_request(min_cases, days, shared_days):
    """Each day has a number of usable patients and of opt-outs. Its statistics are told apart by their cases."""
    (dataset,) = sharing().datasets
    results, shared = (), []
    for day, (patients, opted_out) in enumerate(days):
        found = statistics().model_copy(update={"cases": 200 + day, "patients": patients})
        report = Report(COUNTS, {"LabelMapEmpty": 50}, found, patients, opt_outs=OptOutCheck(patients=opted_out))
        job = inspections.job(basis_of(dataset, str(day), min_cases), ended=inspections.at(seconds=1))
        pod = inspections.pod("".join(report.parts()), "Succeeded")
        for jobs in ([], [job], [job], []):
            seen = inspections.seen(results, jobs, [pod], (dataset,), inspect=str(day))
            results = decide(replace(seen, min_cases=min_cases)).results
        leaving = shared_of(dataset, results[0], min_cases)
        shared.append(leaving.statistics.cases - 200)
        assert bool(leaving.warnings) == (shared[-1] == day)
    assert shared == shared_days
