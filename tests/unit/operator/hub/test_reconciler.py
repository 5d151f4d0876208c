"""Which objects the hub writes for a FederatedJob, and when."""

import json
from datetime import datetime, timedelta

import pytest
from tests.unit.autoconfig.classification.factories import hospital, plan_for
from tests.unit.operator.hub.factories import KEY, SITES, UID, SimulatedJob, aggregator, progress, site_jobs, spec
from tests.unit.operator.hub.simulated_hub import SETTINGS, Api, Hub, join, settle, sharing, stored
from tests.unit.operator.made_up_statistics import statistics

from fedward_operator import naming
from fedward_operator.conditions import find
from fedward_operator.hub import resources
from fedward_operator.hub.children import Owner
from fedward_operator.kube import kinds
from fedward_operator.kube.client import ApiError
from fedward_protocol.plan import Ancestor, Plan


@pytest.fixture
def hub():
    return Hub()


async def test_the_digest_of_a_plan_is_written_with_it_so_that_the_spec_cannot_change_any_more(hub):
    for site in SITES:
        hub.caches.sites.put(stored({"metadata": {"name": site}, "spec": {}}))
    hub.put(spec(), {})
    await hub.reconciler.reconcile(KEY)
    (plan,) = [manifest for kind, manifest in hub.api.writes if kind is kinds.CONFIG_MAP]
    assert json.loads(plan["data"]["plan.json"])["rounds"]["count"] == hub.api.status["rounds"]
    assert hub.api.status["planDigest"]


async def test_trainers_that_missed_the_end_of_a_completed_job_are_suspended(hub):
    job = SimulatedJob().started()
    job.after(60, aggregator=aggregator(complete=True), site_jobs=site_jobs())
    assert job.status["state"] == "Completed"
    hub.put(spec(), job.status)
    for site in SITES:
        part = resources.site_job(Owner(*KEY, UID), spec(), site, ("{}", "d" * 64), SETTINGS, attempt=1, suspend=False)
        state = "Waiting" if site == SITES[0] else "Completed"
        hub.caches.site_jobs.put(stored({**part, "status": {"attempt": 1, "state": state}}))

    for seconds, suspended in ((1, []), (61, [SITES[0]])):
        hub.now = job.now + timedelta(seconds=seconds)
        await hub.reconciler.reconcile(KEY)
        assert [part["spec"]["site"] for kind, part in hub.api.writes if kind is kinds.SITE_JOB] == suspended


async def test_a_suspended_job_keeps_its_aggregator_until_its_volume_records_how_to_fetch_it():
    class Refusing(Api):
        may_patch_claims = False

        async def patch(self, kind, namespace, name, changes):
            if kind is kinds.CLAIM and not self.may_patch_claims:
                raise ApiError(403, "Forbidden", "User may not")
            return await super().patch(kind, namespace, name, changes)

        async def delete(self, kind, _namespace, name, _uid):
            self.writes.append(("deleted", kind))

    hub, owner = Hub(Refusing()), Owner(*KEY, UID)
    for site in SITES:
        join(hub, site)
    await settle(hub, spec(suspend=True))
    hub.caches.claims.put(stored(resources.claim(owner, SETTINGS)))
    hub.caches.aggregators.put(stored(resources.aggregator_job(owner, spec(), 1, SETTINGS, has_model=True)))

    for hub.api.may_patch_claims in (False, True):
        again_s = await hub.reconciler.reconcile(KEY)
        assert (("deleted", kinds.JOB) in hub.api.writes) == hub.api.may_patch_claims
        assert again_s or hub.api.may_patch_claims


AUTOMATIC = {"model": {"auto": {}}, "rounds": {}}


@pytest.mark.parametrize(
    ("published", "remedy"),
    [
        (None, 'east: add the dataset "brats" to the SitePolicy'),
        ({}, 'east: add the dataset "brats" to the SitePolicy'),
        ({"brats": {}}, "east: the dataset inspection has not produced statistics yet"),
        ({"brats": {"minCases": 5}}, "east: either the dataset has fewer usable patients than its minCases of 5"),
        ({"brats": {"statistics": "damaged"}}, "east: this hub cannot read"),
        ([1], "east: this hub cannot read"),
    ],
)
async def test_an_automatic_job_waits_for_every_site_and_names_the_remedy(hub, published, remedy):
    for site in SITES:
        join(hub, site, published if site == "east" else sharing(statistics()))
    assert await settle(hub, spec(**AUTOMATIC)) == []
    assert remedy in find(hub.api.status["conditions"], "Admitted")["message"]


async def test_an_automatic_job_does_not_wait_for_an_external_site_whose_absence_does_not_change_the_plan():
    wanted = spec(**AUTOMATIC, evaluation={"externalSites": ["east"]})
    connected, absent = Hub(), Hub()
    for hub in (connected, absent):
        hub.caches.sites.put(stored({"metadata": {"name": "east"}, "spec": {}}))
        for site in set(SITES) - {"east"}:
            join(hub, site, sharing(statistics()))
    join(connected, "east")

    (plan,) = await settle(connected, wanted)

    assert await settle(absent, wanted) == [plan]


async def test_the_effort_is_full_only_if_every_trainer_gets_a_gpu():
    async def plan(requested, offered, **auto):
        hub = Hub()
        for site in SITES:
            join(hub, site, sharing(statistics()), gpus=offered if site == "east" else 1)
        rounds = {"deadline": "1h"}  # the automatic one also depends on the hardware
        return await settle(hub, spec(model={"auto": auto}, rounds=rounds, resources={"gpu": {"count": requested}}))

    full = await plan(0, 0, effort="full")
    quick = await plan(1, 1, effort="quick")
    assert full != quick
    assert [await plan(1, 1), await plan(1, 0), await plan(0, 1)] == [full, quick, quick]


async def test_a_condition_shows_differences_between_sites(hub):
    for site in SITES:
        join(hub, site, sharing(statistics(labels=3 if site == "east" else 2)))
    await settle(hub, spec(data={"dataset": "brats", "regions": {"organ": [statistics().labels[0].name]}}))
    assert "LabelsDiffer" in find(hub.api.status["conditions"], "DatasetsValid")["message"]
    assert hub.api.status["dataWarnings"] == [{"code": "LabelsDiffer", "sites": sorted(set(SITES) - {"east"})}]


async def test_a_deleted_plan_is_never_replaced_by_another(hub):
    for site in SITES:
        join(hub, site, sharing(statistics()))
    first = await settle(hub, spec(**AUTOMATIC))
    assert len(first) == 1
    hub.api.writes.clear()
    for extent, expected in (((200, 200, 200), []), ((35, 50, 35), first)):
        for site in SITES:
            join(hub, site, sharing(statistics(extent=extent)))
        assert await settle(hub, spec(**AUTOMATIC)) == expected
        assert (find(hub.api.status["conditions"], "Degraded")["reason"] == "PlanLost") == (not expected)


async def test_a_restored_job_waits_an_hour_for_a_missing_site_and_then_treats_it_as_revoked(hub):
    for site in SITES:
        join(hub, site)
    await settle(hub, spec())
    document = spec().model_dump(mode="json", by_alias=True, exclude_unset=True)
    metadata = {"namespace": KEY[0], "name": KEY[1], "uid": "restored", "creationTimestamp": hub.now.isoformat()}
    hub = Hub(hub.api)
    for site in SITES[1:]:
        join(hub, site)

    for minutes, is_revoked in ((59, False), (61, True)):
        hub.now = datetime.fromisoformat(metadata["creationTimestamp"]) + timedelta(minutes=minutes)
        for _ in range(2):  # a change of the status is written with a delay
            status = hub.api.status | {"jobUid": UID}
            hub.caches.jobs.put(stored({"metadata": metadata, "spec": document, "status": status}))
            hub.now += timedelta(seconds=20)
            again_s = await hub.reconciler.reconcile(KEY)
        revoked = [site["name"] for site in hub.api.status["sites"] if site.get("reason") == "SiteRevoked"]
        assert revoked == ([SITES[0]] if is_revoked else [])
        assert is_revoked or again_s <= 20


async def test_the_plan_names_a_metric_as_trainers_send_it(hub):
    for site in SITES:
        join(hub, site)
    (plan,) = await settle(hub, spec(evaluation={"metric": "val/dice"}))
    assert json.loads(plan)["evaluation"]["metric"] == "val_dice"


async def test_a_job_of_another_controller_is_left_alone(hub):
    for site in SITES:
        join(hub, site)
    assert await settle(hub, spec(managedBy="kueue.x-k8s.io/multikueue")) == []
    assert hub.api.status == {}


def test_the_status_has_every_score_of_512_regions_and_the_overall_ones_of_each_site():
    metrics = {f"{kind}_r{number}": 0.5 for kind in ("dice", "hd95") for number in range(512)}
    metrics |= {"dice": 0.75, "hd95": 2.0}
    job = SimulatedJob().started()
    job.after(60, progress=progress(metrics=metrics))
    assert job.status["metrics"] == metrics
    of_site = job.status["sites"][0]["metrics"]
    assert (len(of_site), of_site["dice"], of_site["hd95"]) == (64, 0.75, 2.0)


@pytest.mark.parametrize("classes", [None, ["benign", "malignant"]])
async def test_a_classifier_has_the_class_order_of_the_job_that_it_starts_from(hub, classes):
    earlier = plan_for(hospital(), data={"targets": [{"name": "diagnosis", "classes": ["malignant", "benign"]}]})
    document = earlier.model_dump(mode="json", by_alias=True, exclude_none=True)
    files = {"plan.json": earlier.canonical().decode()}
    hub.api.writes.append((kinds.CONFIG_MAP, {"metadata": {"name": naming.plan("earlier")}, "data": files}))
    status = {"conditions": [{"type": "Completed", "status": "True"}], "model": {"sha256": "e" * 64}}
    hub.caches.jobs.put(stored({"metadata": {"namespace": KEY[0], "name": "earlier"}, "spec": {}, "status": status}))
    for site in SITES:
        join(hub, site)
    model = {"network": document["model"]["network"], "initial": {"job": "earlier"}}
    data = document["data"] | {"targets": [{"name": "diagnosis", "classes": classes}]}

    _, *made = await settle(hub, spec(model=model, data=data, training=document["training"], rounds={"count": 0}))

    if classes:
        assert made == []
        assert "would misread its outputs" in find(hub.api.status["conditions"], "Admitted")["message"]
    else:
        assert json.loads(made[0])["data"]["targets"][0]["classes"] == ["malignant", "benign"]


@pytest.mark.parametrize(
    "initial", [{"job": "earlier"}, {"persistentVolumeClaim": {"claimName": "models", "path": "a"}, "sha256": "e" * 64}]
)
async def test_a_job_that_scores_has_the_preparation_and_threshold_of_its_weights(hub, initial):
    earlier = plan_for(hospital(), training={"patch": [56, 42]})
    files = {"plan.json": earlier.canonical().decode()}
    hub.api.writes.append((kinds.CONFIG_MAP, {"metadata": {"name": naming.plan("earlier")}, "data": files}))
    model = {"sha256": "e" * 64, "thresholds": {"malignant": 0.25}}
    status = {"conditions": [{"type": "Completed", "status": "True"}], "model": model}
    hub.caches.jobs.put(stored({"metadata": {"namespace": KEY[0], "name": "earlier"}, "spec": {}, "status": status}))
    later = {"namespace": KEY[0], "name": "a-later-scoring", "creationTimestamp": "2030-01-01T00:00:00Z"}
    hub.caches.jobs.put(stored({"metadata": later, "spec": {}, "status": status}))
    for site in SITES:
        join(hub, site, sharing(hospital(channels=("red", "green", "blue"))))

    _, made = await settle(hub, spec(model={"auto": {}, "initial": initial}, rounds={"count": 0}, training={}))

    plan = Plan.parse(made.encode())
    assert (plan.data.modalities, plan.training.patch) == (("image",), (56, 42))
    assert plan.data.targets[0].threshold == 0.25
    assert find(hub.api.status["conditions"], "SettingsChecked") is None


async def test_a_job_with_only_external_sites_needs_no_statistics_and_counts_them_for_its_quorum(hub):
    earlier = plan_for(hospital(), training={"patch": [56, 42]})
    earlier = earlier.model_copy(update={"sites": ("elsewhere",)})
    files = {"plan.json": earlier.canonical().decode()}
    hub.api.writes.append((kinds.CONFIG_MAP, {"metadata": {"name": naming.plan("earlier")}, "data": files}))
    model = {"sha256": "e" * 64, "thresholds": {"malignant": 0.25}}
    status = {"conditions": [{"type": "Completed", "status": "True"}], "model": model}
    hub.caches.jobs.put(stored({"metadata": {"namespace": KEY[0], "name": "earlier"}, "spec": {}, "status": status}))
    for site in SITES:
        join(hub, site)
    source = {"auto": {}, "initial": {"job": "earlier"}}

    _, made = await settle(
        hub, spec(model=source, rounds={"count": 0}, training={}, evaluation={"externalSites": list(SITES)})
    )

    plan = Plan.parse(made.encode())
    assert (plan.training.patch, plan.data.targets[0].threshold) == ((56, 42), 0.25)
    assert plan.rounds.quorum == len(SITES)
    assert find(hub.api.status["conditions"], "SettingsChecked") is None
    assert f"0 of {len(SITES)} sites are connected" in str(hub.api.status["conditions"])


@pytest.mark.parametrize(("absent", "trained_before"), [(True, False), (False, False), (True, True)])
async def test_a_listed_site_is_external_only_if_it_has_never_trained_the_model(hub, absent, trained_before):
    site = SITES[0]
    earlier = plan_for(hospital(), training={"patch": [56, 42]})
    ancestors = (Ancestor(job=earlier.job, sites=(site,)),) if trained_before else ()
    earlier = earlier.model_copy(update={"sites": ("elsewhere", site), "ancestors": ancestors})
    files = {"plan.json": earlier.canonical().decode()}
    hub.api.writes.append((kinds.CONFIG_MAP, {"metadata": {"name": naming.plan("earlier")}, "data": files}))
    model = {"sha256": "e" * 64, "missingSites": [site], "absentSites": [site] if absent else []}
    status = {"conditions": [{"type": "Completed", "status": "True"}], "model": model}
    hub.caches.jobs.put(stored({"metadata": {"namespace": KEY[0], "name": "earlier"}, "spec": {}, "status": status}))
    for name in SITES:
        join(hub, name)
    source = {"auto": {}, "initial": {"job": "earlier"}}

    await settle(hub, spec(model=source, rounds={"count": 0}, training={}, evaluation={"externalSites": list(SITES)}))

    is_refused = "is not external" in find(hub.api.status["conditions"], "Admitted")["message"]
    assert is_refused == (trained_before or not absent)


@pytest.mark.parametrize(
    ("gpu", "east", "effort"),
    [
        ({"count": 1}, {"cpu_fallback": False}, "full"),
        ({"count": 1}, {"cpu_fallback": True}, "quick"),
        ({"count": 1}, {"cpu_fallback": None}, "quick"),
        ({"count": 0, "upTo": 1}, {"cpu_fallback": True, "gpus": 1}, "full"),
        ({"count": 0, "upTo": 1}, {"cpu_fallback": False}, "quick"),
    ],
)
async def test_only_a_hospital_that_trains_on_cpus_lowers_the_effort(gpu, east, effort):
    async def planned(**auto):
        hub = Hub()
        for site in SITES:
            join(hub, site, sharing(statistics()), **(east if site == "east" else {"gpus": 1}))
        await settle(hub, spec(model={"auto": auto}, rounds={}, resources={"gpu": gpu}))
        return hub.api.status

    status = await planned()
    assert status["planDigest"] == (await planned(effort=effort))["planDigest"]
    assert ("no GPU at east" in str(status["conditions"])) == (effort == "quick")


async def test_the_deadline_lets_a_hospital_on_cpus_finish_a_round_of_a_full_job():
    hub = Hub()
    for site in SITES:
        join(hub, site, sharing(statistics()), gpus=int(site != "east"), cpu_fallback=True)
    rounds = {"quorum": 2, "count": 10}
    wanted = spec(model={"auto": {"effort": "full"}}, rounds=rounds, resources={"gpu": {"count": 1}})
    (plan,) = await settle(hub, wanted)
    assert Plan.parse(plan.encode()).rounds.deadline_s > hub.api.status["duration"]["phases"]["training"] / 10
