"""A hospital measures its devices when no trainer needs them, and offers classes that noise does not change."""

import json
from dataclasses import replace
from datetime import timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.operator.site.conftest import NOW, policy, resource, stored
from tests.unit.operator.site.inspections import job, pod, reconcile_policy

from fedward_operator.conditions import read_time
from fedward_operator.kube import kinds
from fedward_operator.site.devices import ObservedCheck, decide_check, offered_devices, speed_class

WITH_GPU = policy(gpus={})
CPU = {"cores": 16, "stepSeconds": 410, "mobileNetSeconds": 970}
T4 = {"memoryGibibytes": 15, "stepSeconds": 1.04}


def seen(rules=WITH_GPU, before=None, **changes):
    return replace(ObservedCheck(rules, "", before, jobs=(), pods=(), has_trainer=False, now=NOW), **changes)


def running(observed, report=""):
    return replace(observed, jobs=[job(observed.basis)], pods=[replace(pod(report), controller="j1")])


def checked(gpu=T4, before=None, rules=WITH_GPU):
    """Return the result of a check that reports this GPU, when the next one after `before` is due."""
    observed = seen(rules, before, now=read_time(before.checked_at) + timedelta(days=1) if before else NOW)
    return decide_check(running(observed, json.dumps({"cpu": CPU, "gpu": gpu}))).result


@given(st.floats(0.01, 5000), st.floats(0.01, 5000))
def test_a_class_is_near_its_time_whatever_the_earlier_class_was(seconds, earlier):
    assert speed_class(seconds) == pytest.approx(seconds, rel=0.17)
    assert speed_class(seconds, speed_class(earlier)) == pytest.approx(seconds, rel=0.22)


@given(st.floats(0.01, 5000), st.floats(0.96, 1.04))
def test_noise_changes_no_class_even_at_a_boundary(seconds, noise):
    first = speed_class(seconds)
    assert speed_class(noise * seconds, first) == first


def test_the_hub_receives_classes_and_the_policys_limit():
    offered = offered_devices(policy(gpus={}, limits={"cpu": "250m"}), checked())
    assert offered.as_stored() == {
        "cpu": {"cores": 0.25, "stepSeconds": 400, "mobileNetSeconds": 1000},
        "gpu": {"memoryGibibytes": 15, "stepSeconds": 1},
    }


@pytest.mark.parametrize(
    ("gpu", "step_s"),
    [
        (T4 | {"stepSeconds": 1.15}, 1),
        (T4 | {"stepSeconds": 0.51}, 0.5),
        (T4 | {"stepSeconds": None}, 1),
        ({"memoryGibibytes": 80, "stepSeconds": None}, None),
    ],
    ids=["noise", "faster", "busy", "another one, busy"],
)
def test_a_gpu_keeps_its_class_until_it_has_clearly_left_it(gpu, step_s):
    assert checked(gpu, before=checked()).measured.gpu.step_seconds == step_s


@pytest.mark.parametrize(("second_s", "step_s"), [(1.04, 1), (2.1, 2)], ids=["busy for a moment", "slower for good"])
def test_a_slower_class_needs_a_second_check_an_hour_later(second_s, step_s):
    doubted = checked(T4 | {"stepSeconds": 2.1}, before=checked())
    assert doubted.measured == checked().measured
    assert decide_check(seen(before=doubted, now=read_time(doubted.checked_at))).again_s == 3600

    assert checked(T4 | {"stepSeconds": second_s}, before=doubted).measured.gpu.step_seconds == step_s


@pytest.mark.parametrize(
    ("changes", "starts", "is_offered"),
    [
        ({}, False, True),
        ({"now": NOW + timedelta(days=1)}, True, True),
        ({"inspect": "again"}, True, True),
        ({"rules": policy(gpus={}, limits={"cpu": "1"})}, True, True),
        ({"rules": policy(gpus={"migProfile": "1g.5gb"})}, True, False),
        ({"rules": policy(gpus={}, nodeSelector={"pool": "old"})}, True, False),
    ],
)
def test_the_check_is_repeated_and_other_hardware_has_no_classes_until_then(changes, starts, is_offered):
    observed = seen(before=checked(), **changes)
    assert decide_check(observed).start == starts
    assert (offered_devices(observed.policy, observed.before) is not None) == is_offered


@pytest.mark.parametrize(
    "obstacle",
    [{"has_trainer": True}, {"rules": policy(gpus={}, schedule={"windows": [{"start": "01:00", "end": "02:00"}]})}],
    ids=["a trainer", "the schedule"],
)
def test_the_check_neither_takes_nor_keeps_a_gpu_that_is_meant_for_others(obstacle):
    waiting = seen(**obstacle)
    assert not decide_check(waiting).start
    assert len(decide_check(running(waiting)).delete) == 1


@pytest.mark.parametrize("report", ["", "no JSON", '{"cpu": {"cores": 1, "stepSeconds": 0}}'])
def test_a_failed_check_keeps_the_classes_and_is_tried_again_in_an_hour(report):
    observed = seen(before=checked(), inspect="again")
    ended = [job(observed.basis, ended="2026-03-04T12:00:00Z", failure=("BackoffLimitExceeded", "it failed"))]

    result = decide_check(replace(running(observed, report), jobs=ended)).result

    assert result.measured == checked().measured
    afterwards = decide_check(replace(observed, before=result, jobs=ended))
    assert (afterwards.again_s, afterwards.delete) == (3600, tuple(ended))


def test_a_gpu_that_never_takes_a_step_is_tried_once_more_and_then_daily():
    result = None
    delays_h = []
    for _ in range(3):
        result = checked(T4 | {"stepSeconds": None}, before=result)
        delays_h.append(decide_check(seen(before=result, now=read_time(result.checked_at))).again_s / 3600)
    assert delays_h == [1, 24, 24]


async def test_the_check_gets_one_gpu_and_no_scans_and_ends_when_a_trainer_comes(api, caches):
    rules = policy(gpus={"count": 4, "runtimeClassName": "nvidia"})
    caches.policies.put(resource("policy", rules))
    await reconcile_policy("policy", api, caches)
    (check,) = [each for _, _, each in api.writes if each["metadata"]["name"].startswith("device-check")]
    spec = check["spec"]["template"]["spec"]
    assert (spec["containers"][0]["resources"]["limits"], spec["runtimeClassName"]) == (
        {"nvidia.com/gpu": "1"},
        "nvidia",
    )
    assert all("emptyDir" in volume for volume in spec["volumes"])

    caches.trainers.put(stored({"metadata": {"namespace": "fedward", "name": "trainer"}}))
    caches.policies.put(resource("policy", rules))
    await reconcile_policy("policy", api, caches)
    assert ("delete", "Job", stored(check)["metadata"]["uid"]) in api.writes


async def test_a_refused_check_is_explained_in_the_policys_status(api, caches):
    api.refused = [kinds.JOB]
    caches.policies.put(resource("policy", policy()))
    await reconcile_policy("policy", api, caches)
    assert "denied" in api.status()[1]["devices"]["message"]
