"""The approval of a study begins with a person's decision, and the hub can neither make nor prolong it."""

from datetime import timedelta

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from tests.unit.operator.site.conftest import NOW, SETTINGS, Api, plan_for, resource, site_job, stored
from tests.unit.operator.site.test_terms import Gateway, offering

from fedward_operator import conditions, naming
from fedward_operator.api.job import SiteJobSpec
from fedward_operator.kube.kinds import SITE_JOB
from fedward_operator.site.admission import approval_digest
from fedward_operator.site.audit import AuditTrail
from fedward_operator.site.cache import SiteCaches
from fedward_operator.site.mirror import Mirror, status_for_hub
from fedward_operator.site.reconciler import SiteJobReconciler
from fedward_operator.site.studies import study_annotation
from fedward_operator.site.study_terms import study_digest
from fedward_operator.site.views import view_site_job
from fedward_protocol.plan import JobIdentity, Rounds

RUNS, WAITS = "PolicyAllows", "ApprovalPending"
NOISE = {"name": "gaussianNoise", "maxNorm": 1, "multiplier": 1}


class Hospital(Api):
    """An API server that stores SiteJobs, with a site's reconciler and audit trail."""

    def __init__(self):
        super().__init__()
        self.now, self.jobs, self.queue, self.timers = NOW, {}, {}, {}
        self.gateway = Gateway()
        self.trail = AuditTrail(self.gateway.send, lambda: self.now)
        self.caches = SiteCaches(self.changed, lambda _: None, lambda _: None)
        rules = offering({"allowedImages": ["own"]}, approval="manual", until="2030-01-01")
        self.caches.policies.put(resource("policy", rules))
        clock = iter(range(0, 10**6, 100)).__next__
        writer = conditions.StatusWriter(self, SITE_JOB, self.caches.site_jobs, lambda: False, clock)
        key = Ed25519PrivateKey.generate()
        self.reconciler = SiteJobReconciler(self, self.caches, key, SETTINGS, lambda: self.now, writer)

    def changed(self, name):
        self.queue[name] = None
        self.trail.observe(name, self.caches.site_jobs.get(("fedward", name)))

    def store(self, name, **parts):
        self.jobs[name] = stored(self.jobs.get(name, {}) | parts)
        self.caches.site_jobs.put(self.jobs[name])

    async def apply_status(self, kind, about, status):
        self.store(about["name"], status=status)

    async def patch(self, kind, namespace, name, changes):
        self.annotate(name, changes["metadata"]["annotations"])

    def annotate(self, name, changes):
        metadata = self.jobs[name]["metadata"]
        annotations = {key: value for key, value in (metadata.get("annotations", {}) | changes).items() if value}
        self.store(name, metadata=metadata | {"annotations": annotations})

    def submit(self, name, namespace="research", image=None, **settings):
        job = {"namespace": namespace, "name": name, "uid": f"uid-of-{name}"}
        self.store(name, **resource(name, site_job(plan_for(job=JobIdentity(**job), **settings), job=job, image=image)))

    def approve(self, name, until=None):
        digest = approval_digest(SiteJobSpec.model_validate(self.jobs[name]["spec"]))
        self.annotate(name, {naming.APPROVED: digest, naming.APPROVER: "ann"})
        if until:
            study = study_annotation(study_digest(view_site_job(self.jobs[name])), until)
            self.annotate(name, {naming.APPROVED_STUDY: study})

    def remove(self, name):
        self.caches.site_jobs.drop(("fedward", name))

    def pass_days(self, days):
        self.now += timedelta(days=days)
        self.queue |= {name: None for name, seconds in self.timers.items() if seconds and seconds < days * 86400}

    async def verdict(self, name):
        """Reconcile what is due, and return the reason of a job's condition Admitted."""
        while self.queue:
            due, _ = self.queue.popitem()
            self.timers[due] = await self.reconciler.reconcile(due)
            if self.timers[due] is not None and self.timers[due] < 10:
                self.queue[due] = None
        await self.trail.flush()
        return conditions.find(self.jobs[name]["status"]["conditions"], "Admitted")["reason"]

    def records(self, name):
        return {each.event: each.facts for each in self.gateway.events if each.facts["job"] == f"research/{name}"}


@pytest.fixture
async def hospital():
    """Return a hospital that has approved the study of the job "first" until tomorrow, which covers "second"."""
    made = Hospital()
    made.submit("first")
    made.submit("second")
    made.approve("first")
    assert await made.verdict("second") == WAITS
    made.approve("first", until="2026-03-05")
    assert await made.verdict("second") == RUNS
    return made


async def test_a_covered_job_has_its_own_record_and_the_hub_learns_no_name(hospital):
    study, job = hospital.records("first")["study_approved"], hospital.records("second")["approved"]
    assert (study["by"], study["until"]) == ("ann", "2026-03-05")
    assert (job["by"], job["covered_by"], job["study_digest"]) == ("ann", "research/first", study["study_digest"])
    assert job["plan"] == hospital.jobs["second"]["spec"]["planDigest"]
    for each in hospital.jobs.values():
        assert "'ann'" not in str(status_for_hub(each["status"], 1))


@pytest.mark.parametrize(
    ("end", "by"),
    [
        (lambda hospital: hospital.annotate("first", {naming.DECLINER: "bob"}), "bob"),
        (lambda hospital: hospital.annotate("first", {naming.APPROVED_STUDY: None}), None),
        (lambda hospital: hospital.annotate("first", {naming.APPROVED_STUDY: "0" * 64 + "/2026-03-05"}), None),
        (lambda hospital: hospital.approve("first", until="for ever"), None),
        (lambda hospital: hospital.remove("first"), None),
        (lambda hospital: hospital.pass_days(1.51), None),
    ],
    ids=["declined", "removed", "other terms", "no day", "deleted", "over"],
)
async def test_jobs_wait_again_when_the_approval_ends_and_do_not_cover_each_other(hospital, end, by):
    hospital.submit("third")
    assert await hospital.verdict("third") == RUNS
    end(hospital)
    assert [await hospital.verdict(name) for name in ("second", "third")] == [WAITS, WAITS]
    assert hospital.records("first")["study_ended"]["by"] == by
    assert list(hospital.records("second")) == ["approved", "withdrawn"]


async def test_an_expired_approval_covers_no_job_even_before_its_status_is_updated(hospital):
    hospital.now += timedelta(days=2)
    hospital.submit("third")
    assert await hospital.verdict("third") == WAITS
    assert "approved" not in hospital.records("third")


@pytest.mark.parametrize(("filters", "verdict"), [([], RUNS), ([NOISE], WAITS)])
async def test_more_rounds_need_a_person_if_the_policy_adds_noise_to_each(hospital, filters, verdict):
    rules = offering(approval="manual", privacy={"requiredFilters": filters})
    hospital.caches.policies.put(resource("policy", rules))
    hospital.submit("same")
    hospital.submit("longer", rounds=Rounds(count=30, quorum=1, deadline_s=60, grace_s=1))
    assert [await hospital.verdict(name) for name in ("same", "longer")] == [RUNS, verdict]


async def test_a_completed_job_keeps_its_record_but_gets_no_further_attempt(hospital):
    job = hospital.jobs["second"]
    conditions.find(job["status"]["conditions"], "Completed").update(status="True", reason="Completed")
    hospital.store("second")
    hospital.remove("first")
    assert await hospital.verdict("second") == RUNS
    assert list(hospital.records("second")) == ["approved"]
    hospital.store("second", spec=job["spec"] | {"attempt": 2})
    assert await hospital.verdict("second") == WAITS


async def test_approving_the_job_again_does_not_revive_its_study(hospital):
    hospital.annotate("first", {naming.APPROVED: None, naming.APPROVER: None})
    assert await hospital.verdict("first") == WAITS
    hospital.approve("first")
    assert [await hospital.verdict(name) for name in ("first", "second")] == [RUNS, WAITS]


@pytest.mark.parametrize("refusal", [{naming.DECLINER: "bob"}, {naming.DECLINED_BEFORE: "true"}])
async def test_a_study_does_not_overrule_a_refusal(hospital, refusal):
    hospital.annotate("second", refusal)
    assert await hospital.verdict("second") == "Declined"


async def test_a_jobs_own_approval_outlasts_the_study(hospital):
    hospital.approve("second")
    hospital.remove("first")
    assert await hospital.verdict("second") == RUNS
    assert "covered_by" not in hospital.records("second")["approved"]


async def test_a_job_with_its_own_image_covers_nothing(hospital):
    hospital.submit("own", image="own")
    hospital.submit("again", image="own")
    hospital.approve("own", until="2026-03-05")
    assert [await hospital.verdict(name) for name in ("own", "again")] == [RUNS, WAITS]


@pytest.mark.parametrize(("namespace", "is_told"), [("research", True), ("other", False)])
async def test_only_the_studys_own_group_reads_which_field_differs(hospital, namespace, is_told):
    hospital.submit("third", namespace, seed=1)
    assert await hospital.verdict("third") == WAITS
    message = status_for_hub(hospital.jobs["third"]["status"], 1)["message"]
    assert ("data.splitSeed" in message, "first" in message) == (is_told, is_told)


async def test_an_approval_that_is_written_at_the_hub_does_not_reach_the_hospital(hospital, caches):
    approved = hospital.jobs["first"]
    caches.hub_jobs.put(approved | {"metadata": approved["metadata"] | {"namespace": "fedward-site-north"}})
    await Mirror(Api(), Api(), caches, SETTINGS).reconcile("first")
    (copy,) = caches.site_jobs.values()
    assert (copy.approved_study, copy.approver, copy.status) == ("", "", {})
