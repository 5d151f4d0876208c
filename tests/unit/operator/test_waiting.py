"""Why a pod waits for a node or a volume."""

import re
from pathlib import Path

import pytest
import yaml
from tests.unit.operator.pod_statuses import condition, view

from fedward_operator.pods import with_events
from fedward_operator.site.mirror import status_for_hub
from fedward_operator.waiting import REASONS, Cause, PodEvent, cause_of, explain, scheduling_causes

CONTROL_PLANE = "1 node(s) had untolerated taint {node-role.kubernetes.io/control-plane: }"
NO_GPU = "1 Insufficient nvidia.com/gpu"
LABELS = "1 node(s) didn't match Pod's node affinity/selector"
ZONE = "1 node(s) didn't match PersistentVolume's node affinity"


@pytest.mark.parametrize(
    ("nodes", "groups", "causes"),
    [
        (2, [NO_GPU, CONTROL_PLANE], "GPU"),
        (2, [NO_GPU, "1 node(s) had untolerated taint(s)"], "GPU_OR_TAINT"),
        (2, [LABELS, "1 node(s) had untolerated taint(s)"], "SELECTOR TAINT"),
        (2, [NO_GPU, "1 node(s) had untolerated taint {sku: gpu}"], "TAINT GPU"),
        (1, [CONTROL_PLANE], "TAINT"),
        (2, [CONTROL_PLANE, LABELS], "SELECTOR"),
        (2, [NO_GPU, LABELS], "GPU"),
        (2, ["1 Insufficient cpu", "2 Insufficient memory", NO_GPU], "MEMORY"),
        (2, ["2 Insufficient cpu", "1 Insufficient memory", NO_GPU], "CPU"),
        (2, ["1 Insufficient memory", NO_GPU], "MEMORY"),
        (2, ["1 Insufficient memory", NO_GPU, CONTROL_PLANE], "GPU"),
        (2, [NO_GPU, ZONE], "ZONE GPU"),
        (2, [ZONE, "1 node(s) were unschedulable"], "MAINTENANCE ZONE"),
        (1, ["1 node(s) had untolerated taint {node.kubernetes.io/not-ready: }"], "MAINTENANCE"),
        (1, ["1 Too many pods"], "OTHER"),
        (3, ['persistentvolumeclaim "scans" not found'], "CLAIM"),
    ],
)
def test_the_cause_is_that_of_the_nodes_that_could_take_the_pod(nodes, groups, causes):
    preemption = f"preemption: 0/{nodes} nodes are available: {nodes} Preemption is not helpful for scheduling."
    message = f"0/{nodes} nodes are available: {', '.join(groups)}. no new claims to deallocate, {preemption}"
    assert [each.name for each in scheduling_causes(message)] == causes.split()


IN_USE = ("FailedAttachVolume", 'Multi-Attach error for volume "scans" Volume is already used by pod(s) one')
ATTACHED = ("SuccessfulAttachVolume", 'AttachVolume.Attach succeeded for volume "scans" ')
OTHER_ATTACHED = ("SuccessfulAttachVolume", 'AttachVolume.Attach succeeded for volume "state" ')
WRONG_PATH = ("FailedMount", 'MountVolume.SetUp failed for volume "scans" : mount failed: exit status 32')
NO_SECRET = ("FailedMount", 'MountVolume.SetUp failed for volume "job" : secret "token" not found')


def problem_after(*events, pod=None, reported="", count=1):
    history = [PodEvent(("", ""), *event, version, count) for version, event in enumerate(events, start=1)]
    return with_events(pod or view(), history[::-1], reported).problem


@pytest.mark.parametrize(
    ("events", "count", "cause"),
    [
        ([IN_USE, OTHER_ATTACHED], 1, Cause.ATTACHED_ELSEWHERE),
        ([IN_USE, ATTACHED], 1, None),
        ([IN_USE, ATTACHED, WRONG_PATH], 1, Cause.MOUNT),
        ([WRONG_PATH, ("Pulling", "")], 1, None),
        ([NO_SECRET], 1, None),
        ([NO_SECRET], 9, Cause.MOUNT),
    ],
)
def test_only_a_volumes_lasting_failure_is_a_problem(events, count, cause):
    problem = problem_after(*events, count=count)
    assert (problem and cause_of(problem.message)) is cause


def test_earlier_failures_do_not_count_once_the_volumes_are_mounted():
    assert problem_after(WRONG_PATH, pod=view(conditions=[condition("PodReadyToStartContainers", "True")])) is None


def test_a_disk_in_use_is_still_reported_when_its_event_has_expired():
    problem = problem_after(IN_USE)
    assert problem_after(reported=problem.message) == problem
    assert problem_after(ATTACHED, reported=problem.message) is None
    assert problem_after(pod=view("another"), reported=problem.message) is None


@pytest.mark.parametrize("cause", Cause)
def test_the_hub_receives_the_cause_without_the_clusters_words(cause):
    running = condition("Running", "False", cause.reason, explain([cause], "trainer", "pacs.internal"))
    sent = status_for_hub({"conditions": [running | {"lastTransitionTime": ""}]}, 1)
    assert cause_of(sent["message"]) is cause
    assert "pacs.internal" not in str(sent)


@pytest.mark.parametrize(("side", "alert"), [("hub", "FedwardPodWaiting"), ("site", "FedwardTrainerWaiting")])
def test_every_cause_raises_an_alert(side, alert):
    path = Path(__file__).parents[3] / f"charts/fedward-{side}/rules/fedward-{side}.yaml"
    (rule,) = (each for each in yaml.safe_load(path.read_text())["groups"][0]["rules"] if each.get("alert") == alert)
    (states,) = set(re.findall(r'state=~"(.*?)"', rule["expr"]))
    assert set(states.split("|")) >= REASONS
