"""The terms of single datasets, and what the operator sends to the audit log."""

import base64
import json
import zlib
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from tests.unit.operator.site.conftest import NOW, SETTINGS, VOLUME, plan_for, policy, resource, site_job
from tests.unit.operator.site.policies import Gateway, offering

from fedward_operator import naming
from fedward_operator.api.policy_status import InspectedDataset, SharedDataset
from fedward_operator.site import resources
from fedward_operator.site.admission import admit
from fedward_operator.site.audit import BACKLOG, AuditTrail, Backlog
from fedward_operator.site.membership import offer_of
from fedward_operator.site.sharing import shared_of, within_terms
from fedward_operator.site.terms import find_refusal, offered_until, risks
from fedward_operator.site.views import view_policy, view_site_job
from fedward_protocol import job_token
from fedward_protocol.plan import DifferentialPrivacy, Rounds, Training
from fedward_protocol.site_events import SiteEvent

CLIP = {"name": "normClip", "maxNorm": 1}


@pytest.mark.parametrize(
    ("general", "terms", "reason"),
    [
        ({}, {"namespaces": ["research"], "until": "2026-03-04"}, None),
        ({}, {"until": "9999-12-31"}, None),
        ({}, {"namespaces": ["other"]}, "NamespaceNotAllowed"),
        ({}, {"namespaces": []}, "NamespaceNotAllowed"),
        ({}, {"until": "2026-03-03"}, "TermsEnded"),
        ({}, {"approval": "manual"}, "ApprovalPending"),
        ({"approval": "manual"}, {"approval": "automatic"}, None),
        ({}, {"privacy": {"requireSecureAggregation": True}}, "SecureAggregationRequired"),
        ({"privacy": {"requireSecureAggregation": True}}, {"privacy": {"minCases": 5}}, "SecureAggregationRequired"),
    ],
)
def test_a_dataset_has_its_own_terms(general, terms, reason):
    verdict = admit(site_job(), offering(general, **terms), "image", None, NOW)
    assert getattr(verdict, "reason", None) == reason


def test_a_token_has_the_datasets_privacy_and_ends_with_its_last_day():
    rules = offering({"privacy": {"requiredFilters": [CLIP]}}, until="2026-03-05", privacy={"minCases": 7})
    job = view_site_job(resource("brain", site_job(), labels={naming.LABEL_INITIAL_JOB: "earlier"}))
    key = Ed25519PrivateKey.generate()
    settings = replace(SETTINGS, cohort_key=b"k" * 32)
    files = resources.token_secret(job, site_job(), rules.for_dataset("brats"), "", key, settings, NOW)["data"]
    token = job_token.verify(base64.b64decode(files["job-token"]), key.public_key(), NOW, "north")
    assert (token.min_cases, len(token.required_filters), token.initial_job) == (7, 1, "earlier")
    assert token.expires == datetime(2026, 3, 6, tzinfo=UTC)
    assert offered_until(job, rules) == token.expires
    assert base64.b64decode(files["cohort-key"]) == b"k" * 32


def test_datasets_with_the_same_patients_have_one_budget():
    datasets = [
        {"name": "all", "privacy": {"patientBudget": {"epsilon": 4, "delta": 1e-4}}},
        {"name": "young", "samePatientsAs": "all", "privacy": {"patientBudget": {"epsilon": 8, "delta": 1e-5}}},
        {"name": "brats", "samePatientsAs": "young"},
        {"name": "other"},
    ]
    rules = policy(datasets=[each | {"volume": VOLUME} for each in datasets])
    key, job = Ed25519PrivateKey.generate(), view_site_job(resource("brain", site_job()))
    files = resources.token_secret(job, site_job(), rules.for_dataset("brats"), "", key, SETTINGS, NOW)["data"]
    token = job_token.verify(base64.b64decode(files["job-token"]), key.public_key(), NOW, "north")
    assert token.same_patients == ("all", "young")
    assert token.patient_budget == job_token.PatientBudget(epsilon=4, delta=1e-5)
    assert admit(site_job(), rules, "image", None, NOW).reason == "DifferentialPrivacyRequired"
    assert (rules.same_patients("other"), rules.for_dataset("other").privacy.patient_budget) == ((), None)
    with pytest.raises(ValueError, match='there is no "al"'):
        offering(samePatientsAs="al")


def test_counts_follow_the_datasets_own_terms():
    rules = offering(share="counts", privacy={"minCases": 10}, until="2026-03-04")
    nine, ten = (InspectedDataset(name="brats", basis="0" * 32, cases=cases) for cases in (9, 10))
    assert shared_of(rules.datasets[0], nine, 0).cases is None
    assert offer_of(rules, {"brats": 9})["cases"] == {}
    shared = {"brats": shared_of(rules.datasets[0], ten, 0)}
    assert [within_terms(rules, shared, now)["brats"].cases for now in (NOW, NOW + timedelta(hours=12))] == [10, None]


def test_a_policy_without_approval_or_min_cases_is_risky():
    assert [reason for reason, _ in risks(policy(privacy={"minCases": 0}))] == ["ApprovalNotRequired", "NoMinCases"]
    assert not list(risks(offering({"approval": "manual"}, privacy={"minCases": 5})))


def seen(reason, second, approver=None, decliner=""):
    status = {"Declined": "False", "ApprovalPending": "Unknown", "PolicyAllows": "True"}.get(reason, "False")
    time = f"2026-03-04T12:00:{second:02}Z"
    document = {"conditions": [{"type": "Admitted", "status": status, "reason": reason, "lastTransitionTime": time}]}
    document |= {"approval": {"user": approver, "time": time}} if approver else {}
    return replace(view_site_job(resource("brain", site_job())), status=document, decliner=decliner)


async def test_each_decision_is_sent_once_and_in_order_after_an_outage():
    gateway = Gateway()
    trail = AuditTrail(gateway.send, lambda: NOW)
    history = [
        seen("ApprovalPending", 0),
        seen("Declined", 1, decliner="ann"),
        seen("PolicyAllows", 2, approver="bob"),
        seen("Declined", 3, decliner="ann"),
        seen("ApprovalPending", 4),
        seen("PolicyAllows", 5, approver="bob"),
        seen("ApprovalPending", 6),
        seen("TermsEnded", 7),
    ]
    gateway.is_down = True
    for job in history:
        trail.observe("brain", job)
        trail.observe("brain", job)
    with pytest.raises(ConnectionError):
        await trail.flush()
    gateway.is_down = False
    await trail.flush()
    assert [(each.event, each.facts.get("by")) for each in gateway.events] == [
        ("declined", "ann"),
        ("approved", "bob"),
        ("withdrawn", "ann"),
        ("decline_lifted", None),
        ("approved", "bob"),
        ("withdrawn", None),
        ("rejected", None),
    ]
    restarted = AuditTrail(gateway.send, lambda: NOW)
    restarted.observe("brain", history[3])
    await restarted.flush()
    assert gateway.events[-1].id == gateway.events[2].id  # so the gateway does not write it again


async def test_statistics_leave_only_once_they_are_recorded():
    gateway = Gateway()
    trail = AuditTrail(gateway.send, lambda: NOW)
    for cases in (20, 21):
        shared = {"brats": SharedDataset(name="brats", cases=cases)}
        assert trail.released(shared) == {"brats": SharedDataset(name="brats")}
        await trail.flush()
        assert trail.released(shared) == shared
    await trail.flush()
    assert [each.facts["shared"] for each in gateway.events] == [{"cases": 20}, {"cases": 21}]


class Secrets(dict):
    async def read(self, name):
        return self.get(name, {})

    async def write(self, name, files):
        self[name] = files


@pytest.mark.parametrize("resumes_first", [False, True])
async def test_decisions_and_policies_that_wait_for_the_gateway_outlast_a_restart(resumes_first):
    gateway, secrets = Gateway(), Secrets()
    gateway.is_down = True
    trail = AuditTrail(gateway.send, lambda: NOW, Backlog(secrets))
    policies = [view_policy(resource("north", policy(approval=each))) for each in ("manual", "automatic")]
    last = seen("Declined", 2, decliner="ann")
    for each in (policies[0], policies[0], policies[1], policies[0]):
        trail.record_policies([each], ["dns@1"])
    trail.observe("brain", seen("PolicyAllows", 1, approver="bob"))
    trail.observe("brain", last)
    with pytest.raises(ConnectionError):
        await trail.flush()

    restarted = AuditTrail(gateway.send, lambda: NOW, Backlog(secrets))
    if resumes_first:
        with pytest.raises(ConnectionError):
            await restarted.flush()
    gateway.is_down = False
    restarted.observe("brain", last)
    await restarted.flush()
    await AuditTrail(gateway.send, lambda: NOW, Backlog(secrets)).flush()

    assert [each.event for each in gateway.events] == [*["policy"] * 3, "approved", "withdrawn"]
    approvals = [each.facts["policies"][0]["spec"]["approval"] for each in gateway.events[:3]]
    assert approvals == ["manual", "automatic", "manual"]


def test_a_refusal_from_before_a_restore_stands_until_somebody_approves():
    job = view_site_job(resource("brain", site_job(), annotations={naming.DECLINED_BEFORE: "true"}))
    assert (find_refusal(job)[0], find_refusal(replace(job, approver="bob"))) == ("Declined", None)


def test_a_site_that_requires_secure_aggregation_admits_a_job_without_rounds_and_hides_its_size():
    rules = policy(privacy={"requireSecureAggregation": True})
    spec = site_job(plan_for(rounds=Rounds(count=0, quorum=1, deadline_s=60, grace_s=1)))
    assert not hasattr(admit(spec, rules, "image", None, NOW), "reason")
    key, job = Ed25519PrivateKey.generate(), view_site_job(resource("brain", spec))
    files = resources.token_secret(job, spec, rules, "", key, SETTINGS, NOW)["data"]
    assert job_token.verify(base64.b64decode(files["job-token"]), key.public_key(), NOW, "north").hides_training_cases


@pytest.mark.parametrize("how", ["deleted", "suspended", "failed"])
async def test_the_gateway_is_sent_the_end_of_a_private_job_once(how):
    plan = plan_for(training=Training(differential_privacy=DifferentialPrivacy(target_epsilon=8)))
    running = view_site_job(resource("brain", site_job(plan)))
    ended = {
        "deleted": None,
        "suspended": replace(running, spec=running.spec | {"suspend": True}),
        "failed": replace(running, status={"attempt": 1, "conditions": [{"type": "Failed", "status": "True"}]}),
    }[how]
    gateway = Gateway()
    trail = AuditTrail(gateway.send, lambda: NOW)
    for job, sent in ((running, 0), (ended, 1), (ended, 1)):
        trail.observe("brain", job)
        await trail.flush()
        assert [(each.event, each.facts) for each in gateway.events] == [
            ("ended", {"job_uid": plan.job.uid, "attempt": 1})
        ] * sent


@pytest.mark.parametrize("privacy", [{}, {"budget": {"epsilon": 8}}])
async def test_under_a_budget_for_filters_the_gateway_is_sent_the_end_of_any_job(privacy):
    gateway = Gateway()
    trail = AuditTrail(gateway.send, lambda: NOW)
    trail.observe_policy(offering(privacy=privacy))
    for job in (view_site_job(resource("brain", site_job())), None):
        trail.observe("brain", job)
    await trail.flush()

    assert any(each.event == "ended" for each in gateway.events) == bool(privacy)


async def test_the_end_of_a_job_waits_apart_from_the_events_that_release_0_6_can_read():
    secrets = Secrets()
    events = [SiteEvent(id="0" * 64, event="approved", facts={}), SiteEvent(id="1" * 64, event="ended", facts={})]
    await Backlog(secrets).store(events)

    assert [each["event"] for each in json.loads(zlib.decompress(secrets[BACKLOG]["events"]))] == ["approved"]
    assert await Backlog(secrets).load() == events
