"""A job that started before 0.13 goes on under its terms, unless the hospital itself tightens its policy."""

import base64
import json

import pytest
from tests.unit.operator.site.conftest import Api, bare_policy, plan_for, policy, resource, site_job, stored
from tests.unit.operator.site.observed_jobs import reconciler

from fedward_cli.study.pages import as_text
from fedward_cli.study.review import review
from fedward_cli.study.subject import of_site_job
from fedward_operator import naming
from fedward_protocol.plan import DifferentialPrivacy, Training

BOTH = "approval privacy.minCases"
EXACT = {"exactResults": True}
BUDGET = {"patientBudget": {"epsilon": 8}}
TOLERATION = {"key": "pool", "operator": "Exists"}
PRIVATE = site_job(plan_for(training=Training(differential_privacy=DifferentialPrivacy(target_epsilon=8))))


class Hospital:
    """Runs one job, and then reconciles it under other policies."""

    def __init__(self, caches, job, rules):
        self.caches, self.api = caches, Api()
        self.site = reconciler(self.api, caches)
        caches.policies.put(resource("policy", rules))
        self.job = job
        self.status = {}

    async def reconcile(self):
        """Reconcile the job, and return the reason of its condition Admitted."""
        self.caches.site_jobs.put(resource("brain", self.job) | {"status": self.status})
        await self.site.reconcile("brain")
        conditions, self.status = self.api.status()
        return conditions["Admitted"]["reason"]

    def secret(self):
        return next(manifest for _, kind, manifest in reversed(self.api.writes) if kind == "Secret")

    def token(self):
        return json.loads(json.loads(base64.b64decode(self.secret()["data"]["job-token"]))["token"])

    async def start_before_0_13(self, **terms):
        """Start the job, and leave its Secret as those releases wrote it, with these further `terms` in the token."""
        assert await self.reconcile() == "PolicyAllows"
        secret = self.secret()
        envelope = json.dumps({"token": json.dumps(self.token() | terms), "signature": ""})
        secret["data"]["job-token"] = base64.b64encode(envelope.encode()).decode()
        del secret["metadata"]["annotations"][naming.SAFE_DEFAULTS]
        self.caches.tokens.put(stored(secret))

    async def verdict(self, rules, defaulted=BOTH):
        self.caches.policies.put(resource("policy", rules, annotations={naming.DEFAULTED: defaulted}))
        return await self.reconcile()


@pytest.mark.parametrize("privacy", [{}, EXACT])
async def test_the_new_defaults_neither_stop_nor_restart_its_trainer(caches, privacy):
    job = site_job(podTemplate={"tolerations": [TOLERATION]})
    hospital = Hospital(caches, job, policy(allowedTolerations=[TOLERATION]))
    await hospital.start_before_0_13()

    assert await hospital.verdict(bare_policy(privacy=privacy)) == "PolicyAllows"
    assert (hospital.api.kinds().count("Job"), hospital.api.kinds("delete")) == (1, [])


async def test_it_goes_on_after_the_chart_has_replaced_the_policy(caches):
    hospital = Hospital(caches, site_job(), policy())
    await hospital.start_before_0_13()
    caches.policies.drop(("fedward", "policy"))
    assert await hospital.reconcile() == "NoSitePolicy"

    assert await hospital.verdict(bare_policy(privacy=EXACT)) == "PolicyAllows"


@pytest.mark.parametrize(
    ("written", "defaulted", "reason"),
    [
        ({"approval": "manual"}, "privacy.minCases", "ApprovalPending"),
        ({"allowedTolerations": []}, BOTH, "TolerationNotAllowed"),
        ({"privacy": BUDGET}, BOTH, "DifferentialPrivacyRequired"),
        ({"privacy": {"exactResults": False}}, BOTH, "ProtectionNotChosen"),
    ],
)
async def test_what_the_hospital_writes_itself_stops_it(caches, written, defaulted, reason):
    job = site_job(podTemplate={"tolerations": [TOLERATION]})
    hospital = Hospital(caches, job, policy(allowedTolerations=[TOLERATION]))
    await hospital.start_before_0_13()

    assert await hospital.verdict(bare_policy(**{"privacy": EXACT} | written), defaulted) == reason


@pytest.mark.parametrize(
    ("before", "now", "defaulted", "in_force"),
    [(0, 5, BOTH, 0), (3, 5, BOTH, 3), (9, 5, BOTH, 5), (0, 5, "approval", 5), (0, 9, BOTH, 9)],
)
async def test_only_a_default_min_cases_yields_to_that_of_its_start(caches, before, now, defaulted, in_force):
    hospital = Hospital(caches, site_job(), policy(privacy={"minCases": before}))
    await hospital.start_before_0_13()

    # Each other value of keepModels renews the token.
    for keep in (1, 2):
        await hospital.verdict(bare_policy(privacy=EXACT | {"minCases": now}, keepModels=keep), defaulted)
        assert (hospital.token()["keepModels"], hospital.token().get("minCases", 0)) == (keep, in_force)


async def test_a_job_that_needed_an_approval_still_needs_it_once_that_line_is_deleted(caches):
    hospital = Hospital(caches, site_job(), policy())
    await hospital.start_before_0_13(approval={"user": "ann", "time": "2026-03-04T12:00:00Z"})
    assert await hospital.verdict(bare_policy(privacy=EXACT)) == "ApprovalPending"


@pytest.mark.parametrize(("terms", "reason"), [(BUDGET, "PolicyAllows"), ({}, "ScoreNoiseRequired")])
async def test_its_scores_stay_exact_only_under_a_budget_that_it_started_with(caches, terms, reason):
    hospital = Hospital(caches, PRIVATE, policy())
    await hospital.start_before_0_13(**terms)

    assert await hospital.verdict(bare_policy(privacy=BUDGET)) == reason
    assert "noisyScores" not in hospital.token()


async def test_a_job_that_started_since_gets_every_default(caches):
    hospital = Hospital(caches, site_job(), policy())
    assert await hospital.reconcile() == "PolicyAllows"
    assert await hospital.verdict(bare_policy(privacy=EXACT)) == "ApprovalPending"


async def test_a_job_that_was_admitted_but_never_started_is_new(caches):
    hospital = Hospital(caches, site_job(suspend=True), policy())
    assert await hospital.verdict(policy()) == "PolicyAllows"
    hospital.job = site_job()

    assert await hospital.verdict(bare_policy(approval="automatic")) == "ProtectionNotChosen"


@pytest.mark.parametrize(("written", "granted"), [({}, "research"), ({"allowedPriorityClasses": []}, None)])
async def test_a_restarted_trainer_keeps_its_priority_unless_the_hospital_lists_others(caches, written, granted):
    hospital = Hospital(caches, site_job(podTemplate={"priorityClassName": "research"}), policy())
    await hospital.start_before_0_13()
    for trainer in caches.trainers.of("brain"):
        caches.trainers.drop((trainer.namespace, trainer.name))

    await hospital.verdict(bare_policy(privacy=EXACT, **written))

    _, restarted = (manifest for _, kind, manifest in hospital.api.writes if kind == "Job")
    assert restarted["spec"]["template"]["spec"].get("priorityClassName") == granted


async def test_its_review_promises_no_more_than_its_terms(caches, monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))  # the question about spent budgets must reach no cluster
    hospital = Hospital(caches, PRIVATE, policy(privacy={"minCases": 0}))
    await hospital.start_before_0_13(**BUDGET)
    rules = bare_policy(privacy=BUDGET)
    await hospital.verdict(rules)
    await hospital.reconcile()  # the status is written after a delay

    def kubectl(arguments, given=None):
        return json.dumps({"items": [resource("policy", rules)] if "sitepolicies.fedward.io" in arguments else []})

    def page(status):
        return " ".join(as_text(review(of_site_job(resource("brain", PRIVATE) | {"status": status}, kubectl))).split())

    released = ("a single patient's score can be sent", "Scores on your validation patients")
    assert [text in page(hospital.status) for text in released] == [True, True]
    assert [text in page({}) for text in released] == [False, False]
