"""The approval of a study begins with a person's decision, and the hub can neither make nor prolong it."""

import base64
import copy
import json
from datetime import timedelta

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from tests.stored import frozen
from tests.unit.operator.site.conftest import NOW, SETTINGS, VERSIONS, Api, plan_for, resource, site_job, stored
from tests.unit.operator.site.policies import Gateway, offering

from fedward_node.trainer.main import EXIT_NEEDS_APPROVAL
from fedward_operator import conditions, naming
from fedward_operator.api.job import SiteJobSpec
from fedward_operator.kube.kinds import JOB, SECRET, SITE_JOB
from fedward_operator.site.admission import approval_digest
from fedward_operator.site.audit import AuditTrail
from fedward_operator.site.cache import SiteCaches
from fedward_operator.site.mirror import Mirror, status_for_hub
from fedward_operator.site.reconciler import SiteJobReconciler
from fedward_operator.site.studies import study_annotation
from fedward_operator.site.study_terms import study_digest
from fedward_operator.site.views import view_site_job
from fedward_protocol.plan import Data, JobIdentity, Rounds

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
        rules = offering({"allowedImages": ["own@*"], "concurrency": 4}, approval="manual", until="2030-01-01")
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

    async def apply(self, kind, manifest, **options):
        if kind is not SITE_JOB:
            return await super().apply(kind, manifest, **options)
        self.store(manifest["metadata"]["name"], **manifest)
        return self.jobs[manifest["metadata"]["name"]]

    async def delete(self, kind, namespace, name, uid=None):
        if kind is SITE_JOB:
            self.remove(name)
            del self.jobs[name]

    async def delete_at_hub(self, name):
        await Mirror(Api(), self, self.caches, SETTINGS).reconcile(name)

    def kept(self):
        return [job.name for job in self.caches.site_jobs.values() if job.kept_from]

    async def study_in_token(self, name):
        secret = await self.find(SECRET, "fedward", naming.job_token(name))
        token = json.loads(json.loads(base64.b64decode(secret["data"]["job-token"]))["token"])
        return token.get("study")

    async def refuse_held_out(self, name):
        """End a job's trainer as a refusal of its held-out patients does."""
        trainer = await self.find(JOB, "fedward", naming.trainer_job(name, 1))
        message = f"Container trainer failed with exit code {EXIT_NEEDS_APPROVAL} matching FailJob rule at index 0"
        failed = {"type": "Failed", "status": "True", "reason": "PodFailurePolicy", "message": message}
        self.caches.trainers.put(stored(trainer | {"status": {"conditions": [failed]}}))

    async def patch(self, kind, namespace, name, changes):
        self.annotate(name, changes["metadata"]["annotations"])
        return self.jobs[name]

    def annotate(self, name, changes):
        metadata = self.jobs[name]["metadata"]
        annotations = {key: value for key, value in (metadata.get("annotations", {}) | changes).items() if value}
        self.store(name, metadata=metadata | {"annotations": annotations})

    def submit(self, name, namespace="research", image=None, **settings):
        job = {"namespace": namespace, "name": name, "uid": f"uid-of-{name}"}
        spec = site_job(plan_for(job=JobIdentity(**job), **settings), job=job, image=image)
        self.store(name, **resource(name, spec, uid=f"uid-{next(VERSIONS)}"))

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
    hospital.submit("own", image=f"own@sha256:{'1' * 64}")
    hospital.submit("again", image=f"own@sha256:{'1' * 64}")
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


async def test_an_approval_outlasts_its_job_and_covers_a_job_of_the_same_name(hospital):
    study = await hospital.study_in_token("first")
    assert study["job"] == "uid-of-first"
    await hospital.delete_at_hub("first")
    await hospital.delete_at_hub(*hospital.kept())
    hospital.submit("first")
    hospital.submit("third")
    assert [await hospital.verdict(name) for name in ("first", "second", "third")] == [RUNS] * 3
    assert await hospital.study_in_token("third") == study
    assert [each.event for each in hospital.gateway.events if each.event != "approved"] == ["study_approved"]


@pytest.mark.parametrize(
    ("end", "by"),
    [
        (lambda hospital: hospital.annotate(*hospital.kept(), {naming.DECLINER: "bob"}), "bob"),
        (lambda hospital: hospital.pass_days(1.51), None),
    ],
    ids=["declined", "over"],
)
async def test_the_approval_of_a_deleted_job_ends_and_leaves_nothing_behind(hospital, end, by):
    await hospital.delete_at_hub("first")
    assert await hospital.verdict("second") == RUNS
    end(hospital)
    assert await hospital.verdict("second") == WAITS
    assert hospital.records("first")["study_ended"]["by"] == by
    assert hospital.kept() == []


async def test_deleting_a_job_just_after_its_refusal_keeps_no_approval(hospital):
    hospital.annotate("first", {naming.DECLINER: "bob"})
    await hospital.delete_at_hub("first")
    assert await hospital.verdict("second") == WAITS


@pytest.mark.parametrize("release", frozen.samples("study-approval"))
async def test_a_lasting_approval_of_a_release_covers_jobs_until_its_last_day(release, tmp_path):
    frozen.restore("study-approval", release, tmp_path)
    for form, jobs in json.loads((tmp_path / "site-jobs.json").read_text()).items():
        hospital = Hospital()
        for name, job in jobs.items():
            hospital.store(name, **job)
        hospital.submit("second")
        assert await hospital.verdict("second") == RUNS, form

        await hospital.delete_at_hub("first")
        assert await hospital.verdict("second") == RUNS, form
        assert (await hospital.study_in_token("second"))["job"] == "uid-of-first"

        hospital.pass_days(1.51)
        assert await hospital.verdict("second") == WAITS, form


ANNOTATION_OF_0_9 = "4e7f0fa317b818fca9743e66a1225eb38fb177e7d16a8d26ac9e92aaed6d3c36/2026-03-05"
"""What `fedward approve first --study` of release 0.9.0 writes."""


async def test_an_approval_of_0_9_covers_its_jobs_and_ends_with_the_approved_one(hospital):
    hospital.annotate("first", {naming.APPROVED_STUDY: ANNOTATION_OF_0_9})
    hospital.submit("third")
    assert await hospital.verdict("third") == RUNS
    assert (await hospital.study_in_token("third"))["job"] == "uid-of-first"
    await hospital.delete_at_hub("first")
    assert await hospital.verdict("third") == WAITS


async def test_an_approval_of_0_9_covers_no_other_protection(hospital):
    hospital.submit("stronger", privacy={"filters": [NOISE]})
    assert await hospital.verdict("stronger") == RUNS
    hospital.annotate("first", {naming.APPROVED_STUDY: ANNOTATION_OF_0_9})
    assert await hospital.verdict("stronger") == WAITS


async def test_a_kept_approval_covers_a_fitted_split_and_gives_it_the_studys_patients(hospital):
    await hospital.delete_at_hub("first")
    hospital.submit("fitted", data=Data(dataset="brats", fit_split=True, small_test=True))
    assert await hospital.verdict("fitted") == RUNS
    assert (await hospital.study_in_token("fitted"))["job"] == "uid-of-first"


@pytest.mark.parametrize("is_of_0_9", [False, True])
async def test_an_approval_covers_a_fitted_split_once_its_patients_are_fixed(hospital, is_of_0_9):
    if is_of_0_9:
        hospital.annotate("first", {naming.APPROVED_STUDY: ANNOTATION_OF_0_9})
    hospital.submit("fitted", data=Data(dataset="brats", fit_split=True))
    assert await hospital.verdict("fitted") == WAITS
    status = copy.deepcopy(hospital.jobs["first"]["status"])
    conditions.find(status["conditions"], "Completed").update(status="True", reason="Completed")
    hospital.store("first", status=status)
    assert await hospital.verdict("fitted") == RUNS


@pytest.mark.parametrize("name", ["first", "second"])
async def test_other_held_out_patients_need_a_new_approval_and_the_hub_reads_no_cause(hospital, name):
    before = await hospital.study_in_token(name)
    await hospital.refuse_held_out(name)
    assert await hospital.verdict(name) == WAITS
    assert hospital.jobs[name]["status"]["state"] == "Waiting"
    assert "held" not in str(status_for_hub(hospital.jobs[name]["status"], 1)).lower()

    hospital.pass_days(0.1)
    hospital.approve(name, until="2026-03-05")
    assert await hospital.verdict(name) == RUNS
    hospital.submit("third")
    assert await hospital.verdict("third") == RUNS
    renewed = await hospital.study_in_token("third")
    assert renewed == await hospital.study_in_token(name)
    assert renewed["since"] > before["since"]
    assert renewed["acceptsChanges"]


async def test_a_job_that_is_approved_by_itself_is_free_of_the_studys_patients(hospital):
    await hospital.refuse_held_out("second")
    assert await hospital.verdict("second") == WAITS
    hospital.approve("second")
    assert await hospital.verdict("second") == RUNS
    assert await hospital.study_in_token("second") is None


@pytest.mark.parametrize(("first", "later"), [(None, "other"), ("earlier", "other"), ("earlier", None)])
async def test_the_hub_cannot_change_a_studys_terms_by_relabelling_its_job(caches, first, later):
    digests = []
    for generation, initial_job in enumerate((first, later), 1):
        labels = {naming.LABEL_INITIAL_JOB: initial_job} if initial_job else {}
        at_hub = resource("first", site_job(), namespace="fedward-site-north", labels=labels, generation=generation)
        caches.hub_jobs.put(at_hub)
        await Mirror(Api(), Api(), caches, SETTINGS).reconcile("first")
        (mirrored,) = caches.site_jobs.values()
        assert mirrored.hub_generation == generation
        digests.append(study_digest(mirrored))
    assert digests[0] == digests[1]
