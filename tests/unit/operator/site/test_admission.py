"""Admission rules of a SitePolicy."""

from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.operator.site.conftest import NOW, VOLUME, bare_policy, plan_for, policy, resource, site_job

from fedward_operator import naming
from fedward_operator.api.policy import Schedule
from fedward_operator.schedules import closes_in, next_opening
from fedward_operator.site.admission import (
    Admitted,
    Pending,
    Rejected,
    admit,
    approval_digest,
    is_approval_outdated,
)
from fedward_operator.site.views import view_site_job
from fedward_protocol.plan import Data, DifferentialPrivacy, Evaluation, Model, Rounds, ScoreNoise, Script, Training
from fedward_protocol.quantities import parse_quantity

INSTALLED = "example.org/trainer:1"
DIGEST = "@sha256:" + "1" * 64
PROGRAM = Model(script=Script(files={"train.py": "pass"}))


def private_plan(epsilon, **changes):
    training = Training(differential_privacy=DifferentialPrivacy(target_epsilon=epsilon))
    return plan_for(**{"training": training, "evaluation": Evaluation(noise=ScoreNoise(epsilon=epsilon))} | changes)


def verdict(job, rules, approval=None, now=NOW):
    return admit(job, rules, INSTALLED, approval, now)


def test_a_job_that_meets_all_rules_is_admitted_with_the_limits_as_defaults():
    admitted = verdict(site_job(), policy(limits={"cpu": "4", "memory": "8Gi", "ephemeralStorage": "1Gi"}))
    assert isinstance(admitted, Admitted)
    assert (admitted.image, admitted.gpus, admitted.seconds) == (INSTALLED, None, None)
    assert admitted.resources == {"cpu": "4", "memory": "8Gi", "ephemeral-storage": "1Gi"}


@pytest.mark.parametrize(
    ("requested", "rules", "given"),
    [
        ("urgent", {}, None),
        ("urgent", {"priorityClassName": "idle"}, "idle"),
        ("urgent", {"allowedPriorityClasses": []}, None),
        ("urgent", {"allowedPriorityClasses": ["urgent"]}, "urgent"),
        ("system-node-critical", {}, None),
        ("system-cluster-critical", {"allowedPriorityClasses": ["system-cluster-critical"]}, None),
    ],
)
def test_the_hospital_decides_about_the_priority_of_trainers(requested, rules, given):
    job = site_job(podTemplate={"priorityClassName": requested})
    assert verdict(job, policy(**rules)).priority_class_name == given


@pytest.mark.parametrize(
    ("job", "rules", "reason"),
    [
        (site_job(planDigest="0" * 64), policy(), "PlanMismatch"),
        (site_job(plan_for(sites=("south",))), policy(), "PlanMismatch"),
        (site_job(plan_for(data=Data(dataset="other"))), policy(), "PlanMismatch"),
        (site_job(job={"namespace": "research", "name": "other", "uid": "0123456789"}), policy(), "PlanMismatch"),
        (site_job(plan="{}"), policy(), "PlanInvalid"),
        (site_job(), policy(datasets=[{"name": "x", "volume": VOLUME}]), "DatasetNotOffered"),
        (
            site_job(plan_for(data=Data(dataset="brats", format="nnunet"))),
            policy(datasets=[{"name": "brats", "volume": VOLUME, "format": "brats2023"}]),
            "DatasetFormatMismatch",
        ),
        (site_job(), policy(privacy={"patientBudget": {"epsilon": 8}}), "DifferentialPrivacyRequired"),
        (site_job(), policy(privacy={"requireSecureAggregation": True}), "SecureAggregationRequired"),
        (
            site_job(plan_for(training=Training(local_steps=2, batch_size=2))),
            policy(privacy={"minCases": 5}),
            "TooFewCases",
        ),
        (site_job(image="example.org/mine:1"), policy(), "ImageNotAllowed"),
        (site_job(resources={"gpu": {"count": 1}}), policy(), "GpuNotAllocated"),
        (site_job(plan_for(model=PROGRAM), resources={"gpu": {"count": 3}}), policy(gpus={"count": 2}), "TooManyGpus"),
        (site_job(resources={"cpu": "8"}), policy(limits={"cpu": "4000m"}), "LimitExceeded"),
        (site_job(resources={"memory": "1Gi"}), policy(limits={"memory": "1G"}), "LimitExceeded"),
    ],
)
def test_rejected_takes_precedence_over_pending(job, rules, reason):
    rejected = verdict(job, rules.model_copy(update={"approval": "manual"}))
    assert isinstance(rejected, Rejected)
    assert rejected.reason == reason


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({}, None),
        ({"evaluation": Evaluation()}, "ScoreNoiseRequired"),
        ({"evaluation": Evaluation(external_sites=("north",))}, "ScoreNoiseRequired"),
        ({"evaluation": Evaluation(), "model": PROGRAM}, None),
        ({"evaluation": Evaluation(external_sites=("north",)), "model": PROGRAM}, "ScoreNoiseRequired"),
    ],
)
def test_a_budget_for_patients_admits_no_job_that_needs_exact_scores_even_beside_exact_results(changes, reason):
    rules = policy(privacy={"patientBudget": {"epsilon": 8}, "exactResults": True})
    assert getattr(verdict(site_job(private_plan(8, **changes)), rules), "reason", None) == reason


@pytest.mark.parametrize(
    ("privacy", "is_new", "reason"),
    [
        ({}, True, "ProtectionNotChosen"),
        ({"evaluation": {"maxEpsilon": 8}, "budget": {"epsilon": 8}}, True, "ProtectionNotChosen"),
        ({"exactResults": True}, True, "ApprovalPending"),
        ({"patientBudget": {"epsilon": 8}}, True, "ApprovalPending"),
        ({}, False, "ApprovalPending"),
        ({"exactResults": False}, False, "ProtectionNotChosen"),
    ],
)
def test_by_default_a_job_waits_for_the_choice_of_a_protection_and_then_for_a_person(privacy, is_new, reason):
    pending = admit(site_job(private_plan(8)), bare_policy(privacy=privacy), INSTALLED, None, NOW, is_new=is_new)
    assert isinstance(pending, Pending)
    assert pending.reason == reason


@pytest.mark.parametrize(
    ("suffix", "is_new", "reason"),
    [
        (":latest", True, "ImageNotPinned"),
        (DIGEST, True, None),
        (f":latest{DIGEST}", True, None),
        (":latest", False, None),
    ],
)
def test_a_new_job_names_its_own_image_with_a_digest(suffix, is_new, reason):
    job = site_job(image=f"example.org/own{suffix}")
    found = admit(job, policy(allowedImages=["example.org/*"]), INSTALLED, None, NOW, is_new=is_new)
    assert getattr(found, "reason", None) == reason


@pytest.mark.parametrize("budget", [{"epsilon": 3}, {"epsilon": 8, "delta": 1e-6}])
def test_a_job_that_exceeds_the_whole_budget_is_rejected_unless_it_was_admitted_before(budget):
    job = site_job(private_plan(8))
    rules = policy(privacy={"patientBudget": budget})
    assert verdict(job, rules).reason == "BudgetTooSmall"
    assert isinstance(admit(job, rules, INSTALLED, None, NOW, is_new=False), Admitted)


@pytest.mark.parametrize(("pattern", "image"), [("(.*)", None), (None, f"example.org/own{DIGEST}")])
def test_a_jobs_own_pattern_or_code_does_not_replace_the_hospitals_declaration_of_patients(pattern, image):
    job = site_job(private_plan(3, data=Data(dataset="brats", patient_pattern=pattern)), image=image)

    def under(privacy, **known):
        return admit(job, policy(privacy=privacy, allowedImages=["example.org/*"]), INSTALLED, None, NOW, **known)

    budget = {"patientBudget": {"epsilon": 3}}
    assert under(budget, undeclared={"brats"}).reason == "PatientsUndeclared"
    assert isinstance(under(budget, undeclared={"brats"}, is_new=False), Admitted)
    assert isinstance(under(budget, undeclared={"liver"}), Admitted)
    assert isinstance(under({}, undeclared={"brats"}), Admitted)


def test_a_round_may_train_on_as_many_cases_as_leave_together():
    rules = policy(privacy={"minCases": 6})
    assert isinstance(verdict(site_job(plan_for(training=Training(local_steps=3, batch_size=2))), rules), Admitted)
    evaluation = {"training": Training(local_steps=1), "rounds": Rounds(count=0, quorum=1, deadline_s=60, grace_s=1)}
    assert isinstance(verdict(site_job(plan_for(**evaluation)), rules), Admitted)


def test_jobs_wait_for_a_policy():
    assert verdict(site_job(), None).reason == "NoSitePolicy"


def test_an_approval_is_valid_for_all_attempts_of_the_same_job():
    assert approval_digest(site_job(attempt=7, suspend=True)) == approval_digest(site_job())


@pytest.mark.parametrize(
    "change",
    [
        {"image": "example.org/mine:1"},
        {"resources": {"memory": "1Gi"}},
        {"podTemplate": {"nodeSelector": {"a": "b"}}},
        {"planDigest": "0" * 64},
        {"dataset": "other"},
        {"job": {"namespace": "research", "name": "brain", "uid": "9876543210"}},
    ],
)
def test_another_job_needs_another_approval(change):
    assert approval_digest(site_job(**change)) != approval_digest(site_job())


@pytest.mark.parametrize(
    ("image", "patterns", "is_allowed"),
    [
        (INSTALLED, (), True),
        (f"example.org/a/b:1{DIGEST}", ("example.org/a/b:*",), True),
        (f"example.org/a/b{DIGEST}", ("example.org/*",), False),
        (f"example.org/a/b{DIGEST}", ("example.org/*/*",), True),
        (f"evil.org/example.org/a{DIGEST}", ("example.org/*",), False),
        (f"exampleXorg/a{DIGEST}", ("example.org/*",), False),
        ("example.org/a@sha256:" + "2" * 64, ("example.org/a@sha256:" + "1" * 64,), False),
    ],
)
def test_an_image_has_to_match_a_whole_pattern(image, patterns, is_allowed):
    assert isinstance(verdict(site_job(image=image), policy(allowedImages=list(patterns))), Admitted) is is_allowed


def test_the_policys_node_settings_take_precedence_over_the_jobs():
    toleration = {"key": "gpu", "operator": "Exists"}
    gpus = {"count": 2, "nodeSelector": {"pool": "research"}, "tolerations": [toleration], "runtimeClassName": "nvidia"}
    template = {"nodeSelector": {"pool": "clinic", "disk": "ssd"}, "tolerations": [toleration]}
    admitted = verdict(site_job(resources={"gpu": {"count": 1}}, podTemplate=template), policy(gpus=gpus))
    assert admitted.node_selector == {"pool": "research", "disk": "ssd"}
    assert (len(admitted.tolerations), admitted.runtime_class_name) == (1, "nvidia")


@pytest.mark.parametrize(
    ("gpus", "resource"),
    [
        ({}, "nvidia.com/gpu"),
        ({"migProfile": "1g.10gb"}, "nvidia.com/mig-1g.10gb"),
        ({"migProfile": "1g.24gb+me.all"}, "nvidia.com/mig-1g.24gb.me.all"),
        ({"resource": "nvidia.com/gpu.shared", "migProfile": "2g.20gb"}, "nvidia.com/mig-2g.20gb.shared"),
        ({"resource": "amd.com/gpu"}, "amd.com/gpu"),
        ({"resource": "gpu.intel.com/xe"}, "gpu.intel.com/xe"),
    ],
)
def test_gpus_are_requested_by_the_device_plugins_resource(gpus, resource):
    assert verdict(site_job(resources={"gpu": {"count": 1}}), policy(gpus=gpus)).gpus == {resource: 1}


@pytest.mark.parametrize(("plan", "allocated", "reserved"), [({}, 4, 1), ({}, 1, 1), ({"model": PROGRAM}, 4, 4)])
def test_only_a_script_reserves_several_gpus(plan, allocated, reserved):
    job = site_job(plan_for(**plan), resources={"gpu": {"count": 4}})
    assert verdict(job, policy(gpus={"count": allocated})).gpus == {"nvidia.com/gpu": reserved}


def test_a_policy_without_gpus_can_fall_back_to_cpus():
    assert verdict(site_job(resources={"gpu": {"count": 1}}), policy(cpuFallback=True)).gpus is None


@given(st.integers(0, 10**6), st.integers(0, 10**6), st.sampled_from(["", "m", "k", "Ki", "M", "Mi", "Gi", "Ti"]))
def test_quantities_are_ordered(a, b, unit):
    assert (parse_quantity(f"{a}{unit}") < parse_quantity(f"{b}{unit}")) == (a < b)
    assert parse_quantity(f"{a}Ki") == parse_quantity(f"{a * 1024}")
    assert parse_quantity(f"{a * 1000}m") == parse_quantity(str(a))


def schedule(*windows, zone="UTC"):
    return Schedule.model_validate({"timeZone": zone, "windows": list(windows)})


@pytest.mark.parametrize(
    ("windows", "opens_h", "closes_s"),
    [
        ([{"start": "11:00", "end": "13:00"}], None, 3600),
        ([{"start": "18:00", "end": "06:00"}], 6, None),
        ([{"start": "22:00", "end": "13:00"}], None, 3600),
        ([{"days": ["Tue"], "start": "22:00", "end": "13:00"}], None, 3600),
        ([{"days": ["Wed"], "start": "22:00", "end": "13:00"}], 10, None),
        ([{"start": "11:00", "end": "13:00"}, {"start": "13:00", "end": "14:00"}], None, 7200),
        ([{"start": "00:00", "end": "00:00"}], None, None),
    ],
)
def test_trainers_run_within_windows(windows, opens_h, closes_s):
    found = verdict(site_job(), policy(schedule={"windows": windows}))
    if opens_h is None:
        assert found.seconds == closes_s
    else:
        assert (found.reason, found.seconds) == ("OutsideWindow", opens_h * 3600)


def test_windows_follow_the_hospitals_clock_when_it_changes():
    night = schedule({"start": "01:00", "end": "04:00"}, zone="Europe/London")
    assert closes_in(night, datetime(2026, 3, 29, 1, 0, tzinfo=UTC)) == 2 * 3600  # 01:00 becomes 02:00 in London
    sunday = schedule({"days": ["Sun"], "start": "02:00", "end": "03:00"}, zone="America/New_York")
    before = datetime(2026, 3, 8, 6, 0, tzinfo=UTC)  # 02:00 becomes 03:00 in New York, so this window is skipped
    assert next_opening(sunday, before) - before == timedelta(days=7)


TIMES = st.tuples(st.integers(0, 23), st.sampled_from([0, 15, 30, 45])).map(lambda t: f"{t[0]:02}:{t[1]:02}")
DAYS = st.lists(st.sampled_from(["Mon", "Wed", "Sun"]), unique=True)
WINDOWS = st.lists(st.fixed_dictionaries({"days": DAYS, "start": TIMES, "end": TIMES}), min_size=1, max_size=3)


@given(WINDOWS, st.integers(0, 14 * 24 * 4))
def test_the_verdict_changes_at_the_announced_time(windows, quarters):
    rules = policy(schedule={"timeZone": "America/New_York", "windows": windows})
    now = NOW + quarters * timedelta(minutes=15)
    found = verdict(site_job(), rules, now=now)
    if found.seconds is None:
        return
    then = now + timedelta(seconds=found.seconds)
    assert type(verdict(site_job(), rules, now=then)) is not type(found)
    assert type(verdict(site_job(), rules, now=then - timedelta(seconds=1))) is type(found)
    assert isinstance(found, Pending | Admitted)


RESEARCH = {"key": "pool", "value": "research", "effect": "NoSchedule"}


@pytest.mark.parametrize(
    ("allowed", "requested", "reason"),
    [
        (None, RESEARCH, "TolerationNotAllowed"),
        ([RESEARCH], RESEARCH, None),
        ([{"key": "pool", "operator": "Exists"}], RESEARCH, None),
        ([], RESEARCH, "TolerationNotAllowed"),
        ([RESEARCH], RESEARCH | {"value": "clinic"}, "TolerationNotAllowed"),
        ([RESEARCH], RESEARCH | {"effect": None}, "TolerationNotAllowed"),
        ([RESEARCH], RESEARCH | {"operator": "Exists"}, "TolerationNotAllowed"),
        ([{"key": "pool", "operator": "Exists"}], {"operator": "Exists"}, "TolerationNotAllowed"),
    ],
)
def test_a_job_tolerates_only_the_taints_that_the_policy_allows(allowed, requested, reason):
    job = site_job(podTemplate={"tolerations": [requested]})
    assert getattr(admit(job, policy(allowedTolerations=allowed), "image", None, NOW), "reason", None) == reason


@pytest.mark.parametrize(
    ("regions", "changes", "most"),
    [(1, {}, 64), (31, {}, 65), (117, {}, 237), (117, {"model": Model(script=Script(files={"train.py": "pass"}))}, 64)],
)
def test_no_more_metrics_leave_than_the_built_in_task_needs(regions, changes, most):
    data = Data(dataset="brats", regions={f"organ{n}": (f"organ{n}",) for n in range(regions)})
    fits, exceeds = (plan_for(data=data, evaluation=Evaluation(max_metrics=n), **changes) for n in (most, most + 1))
    assert isinstance(verdict(site_job(fits), policy()), Admitted)
    assert verdict(site_job(exceeds), policy()).reason == "TooManyMetrics"


@pytest.mark.parametrize(
    ("job", "before", "now", "is_outdated"),
    [
        (site_job(image="example.org/own:1"), [], ["dns@1"], True),
        (site_job(plan_for(model=Model(script=Script(files={"train.py": "pass"})))), ["dns@1"], ["dns@2"], True),
        (site_job(image="example.org/own:1"), ["dns@1", "proxy@1"], ["dns@1"], False),
        (site_job(), [], ["dns@1"], False),
        (site_job(image="example.org/own:1"), None, ["dns@1"], False),  # as 0.5 recorded it
    ],
)
def test_an_approval_of_own_code_does_not_cover_a_network_policy_that_is_accepted_later(job, before, now, is_outdated):
    annotations = {naming.APPROVED: approval_digest(job), naming.APPROVER: "ann"}
    status = {"approval": {"user": "ann", "time": "2026-03-04T12:00:00Z"}}
    if before is not None:
        status["acceptedNetworkPolicies"] = before
    view = view_site_job(resource("brain", job, annotations=annotations) | {"status": status})
    assert is_approval_outdated(view, job, now) == is_outdated


@pytest.mark.parametrize("offered", [None, "brats2023", "unlabelled"])
def test_a_job_without_labels_can_read_a_dataset_of_any_layout(offered):
    job = site_job(plan_for(data=Data(dataset="brats", format="unlabelled")))
    assert isinstance(verdict(job, policy(datasets=[{"name": "brats", "volume": VOLUME, "format": offered}])), Admitted)
