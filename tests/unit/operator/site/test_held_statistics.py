"""The hub never receives two versions of a dataset's statistics that differ by a few patients."""

import itertools
import re
from datetime import timedelta

import pytest
from tests.unit.operator.made_up_statistics import statistics
from tests.unit.operator.site.conftest import NOW, SETTINGS, VOLUME, Api, policy, resource, stored
from tests.unit.operator.site.policies import COUNTS, Gateway

from fedward_operator import naming
from fedward_operator.conditions import ConditionState, StatusWriter, show_time
from fedward_operator.kube import kinds
from fedward_operator.kube.client import ApiError
from fedward_operator.site.audit import AuditTrail
from fedward_operator.site.cache import SiteCaches
from fedward_operator.site.inspection import basis_of
from fedward_operator.site.policy_reconciler import PolicyReconciler
from fedward_operator.site.views import view_policy
from fedward_protocol.datasets.inspection import Report


class Hospital:
    """A site whose operator restarts before each daily inspection. Only the API server's objects remain."""

    def __init__(self):
        self.api = Api()
        self.status = {}
        self.annotations = {}
        self.now = NOW
        self.two_sided_axes = None

    async def inspect(self, patients, ill, min_cases=5, cases=None, tested=0, **settings):
        """Return how many ill patients the hub sees after an inspection, or None without statistics."""
        dataset = {"name": "brats", "volume": VOLUME, "share": "statistics"} | settings
        spec = policy(datasets=[dataset], privacy={"minCases": min_cases})
        item = resource("policy", spec)
        item["metadata"]["annotations"] = self.annotations
        targets = [{"name": "diagnosis", "classes": [{"name": "ill", "cases": ill}]}]
        measured = statistics(patients=patients, cases=cases or patients, targets=targets)
        labels = tuple(each.model_copy(update={"two_sided_axes": self.two_sided_axes}) for each in measured.labels)
        measured = measured.model_copy(update={"labels": labels})
        found = measured if dataset["share"] == "statistics" else None
        self.now += timedelta(days=1)
        basis = basis_of(spec.datasets[0], view_policy(item).inspect, min_cases)
        caches = self._after_inspection(basis, Report(COUNTS, {"LabelMapEmpty": ill}, found, patients + tested))
        caches.policies.put(stored(item | {"status": self.status}))
        clock = itertools.count(step=100).__next__
        writer = StatusWriter(self.api, kinds.SITE_POLICY, caches.policies, lambda: False, clock)
        connection = ConditionState("Connected", True, "Connected")
        self.operator = PolicyReconciler(self.api, caches, SETTINGS, lambda: connection, lambda: self.now, writer)
        for _ in range(2):
            await self.operator.reconcile("policy")
        self.conditions, self.status = self.api.status()
        caches.policies.put(stored(item | {"status": self.status}))
        self.shared = self.operator.shared(spec)
        leaving = self.shared[dataset["name"]]
        seen = leaving.statistics and leaving.statistics.targets[0].classes[0].cases
        assert leaving.warnings == (seen and {"LabelMapEmpty": seen})
        return seen

    def _after_inspection(self, basis, report):
        caches = SiteCaches(lambda _: None, lambda _: None, lambda _: None)
        metadata = {"namespace": "fedward", "name": "inspection", "labels": {naming.LABEL_BASIS: basis}}
        complete = {"type": "Complete", "status": "True", "lastTransitionTime": show_time(self.now)}
        caches.inspections.put(stored({"metadata": metadata, "status": {"conditions": [complete]}}))
        owner = {"ownerReferences": [{"uid": "uid-inspection", "controller": True}]}
        ended = {"state": {"terminated": {"exitCode": 0, "message": "".join(report.parts())}}}
        status = {"phase": "Succeeded", "containerStatuses": [ended]}
        caches.inspection_pods.put(stored({"metadata": metadata | owner, "status": status}))
        return caches


@pytest.fixture
async def hospital():
    site = Hospital()
    assert await site.inspect(60, ill=18) == 18
    return site


@pytest.mark.parametrize(
    ("min_cases", "patients", "shared_days"),
    [
        (10, [100, 99, 91, 90, 89], [0, 0, 0, 3, 3]),
        (10, [100, 101, 100, 110], [0, 0, 0, 3]),
        (0, [100, 101, 96, 95], [0, 0, 0, 3]),
    ],
)
async def test_statistics_are_renewed_once_the_number_of_patients_differs_enough(min_cases, patients, shared_days):
    site = Hospital()
    assert [await site.inspect(count, 20 + day, min_cases) - 20 for day, count in enumerate(patients)] == shared_days


@pytest.mark.parametrize("is_new_policy", [False, True])
@pytest.mark.parametrize(
    "settings",
    [
        {},
        {"min_cases": 0},
        {"supplementalGroups": [2000]},
        {"name": "renamed"},
        {"volume": {"persistentVolumeClaim": {"claimName": "copy"}}},
    ],
)
async def test_a_withdrawal_shows_under_no_other_settings(hospital, settings, is_new_policy):
    if is_new_policy:
        hospital.status = {}
    assert await hospital.inspect(59, ill=17, **settings) == 18


@pytest.mark.parametrize(
    "pause", [{"share": "name"}, {"name": "other", "volume": {"persistentVolumeClaim": {"claimName": "other"}}}]
)
async def test_a_withdrawal_does_not_show_after_a_pause(hospital, pause):
    await hospital.inspect(200, ill=50, **pause)
    assert await hospital.inspect(59, ill=17) == 18


async def test_new_test_patients_hide_no_withdrawal_because_the_statistics_omit_them(hospital):
    assert await hospital.inspect(59, ill=17, tested=20) == 18


async def test_new_test_patients_and_further_visits_together_hide_no_withdrawal(hospital):
    assert await hospital.inspect(59, ill=17, cases=70, tested=20) == 18


async def test_an_upgrade_adds_the_sides_of_unchanged_labels_but_a_later_change_of_them_is_held(hospital):
    for axes in ((0,), (0, 1)):
        hospital.two_sided_axes = axes
        assert await hospital.inspect(60, ill=18) == 18
        assert hospital.shared["brats"].statistics.labels[0].two_sided_axes == (0,)


async def test_joining_the_patients_of_the_same_scans_hides_no_withdrawal(hospital):
    assert await hospital.inspect(30, ill=17, cases=59) == 18


async def test_a_withdrawal_does_not_show_after_an_import_was_undone(hospital):
    assert await hospital.inspect(80, ill=25) == 25
    assert await hospital.inspect(59, ill=17) == 25
    assert await hospital.inspect(60, ill=18) == 18
    assert await hospital.inspect(79, ill=24) == 18


async def test_a_higher_min_cases_sends_neither_the_change_nor_statistics_of_the_lower_one(hospital):
    assert await hospital.inspect(59, ill=17, min_cases=10) is None
    assert await hospital.inspect(60, ill=18, min_cases=10) == 18


async def test_the_statistics_of_release_0_8_are_held_and_then_outlast_their_policy(hospital):
    (result,) = hospital.status["datasets"]
    last = {name: result["lastStatistics"][name] for name in ("basis", "packed", "patients", "optedOut", "held")}
    upgraded = Hospital()
    upgraded.now = hospital.now
    upgraded.status = {"datasets": [result | {"lastStatistics": last}]}
    assert await upgraded.inspect(59, ill=17) == 18
    upgraded.status = {}
    assert await upgraded.inspect(59, ill=17) == 18


async def test_no_statistics_leave_that_could_not_be_stored():
    site = Hospital()
    site.api.refused = [kinds.SECRET]
    with pytest.raises(ApiError):
        await site.inspect(60, ill=18)
    assert not site.api.kinds("status")


async def test_the_hospital_renews_one_change_and_the_audit_log_says_so(hospital):
    assert await hospital.inspect(60, ill=42) == 18
    annotation, code = re.search(r"(\S+)=(\w+)", hospital.conditions["DatasetsValid"]["message"]).groups()
    hospital.annotations = {annotation: code}
    assert await hospital.inspect(60, ill=42) == 42

    gateway = Gateway()
    trail = AuditTrail(gateway.send, lambda: NOW)
    assert trail.released(hospital.shared, hospital.operator.renewals())["brats"].statistics is None
    await trail.flush()
    assert [each.facts["renewed_with"] for each in gateway.events] == [code]

    assert await hospital.inspect(59, ill=41) == 42
