"""Pods and Jobs as the operator reads them, and why a pod does not run."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.unit.operator.pod_statuses import EVICTION, condition, terminated, view

from fedward_operator.pods import diagnose, explain_refusal, view_job

BACK_OFF = 'Back-off pulling image "registry.example/trainer:2": ErrImagePull: not found'
NO_GPU = (
    "0/4 nodes are available: 1 node(s) had untolerated taint {node-role.kubernetes.io/control-plane: }, "
    "3 Insufficient nvidia.com/gpu. preemption: 0/4 nodes are available: 1 Preemption is not helpful for scheduling, "
    "3 No preemption victims found for incoming pod."
)
QUOTA = (
    'Error creating: pods "glioma-aggregator-1-x7k2p" is forbidden: exceeded quota: compute, '
    "requested: limits.memory=4Gi, used: limits.memory=30Gi, limited: limits.memory=32Gi"
)
NO_LIMIT = (
    'Error creating: pods "glioma-aggregator-1-x7k2p" is forbidden: failed quota: compute: '
    "must specify limits.cpu for: aggregator"
)
OPENSHIFT = (
    'Error creating: pods "glioma-aggregator-1-x7k2p" is forbidden: unable to validate against any security context '
    "constraint: [provider restricted-v2: .spec.securityContext.fsGroup: Invalid value: []int64{65532}]"
)
POD_SECURITY = (
    'Error creating: pods "glioma-aggregator-1-x7k2p" is forbidden: violates PodSecurity "restricted:latest": '
    'allowPrivilegeEscalation != false (container "sidecar" must set securityContext.allowPrivilegeEscalation=false)'
)


def waiting(reason, message=""):
    return {"state": {"waiting": {"reason": reason, "message": message}}}


RUNNING = {"state": {"running": {}}}


def status(*containers, phase="Pending", init=None, **more):
    return {"phase": phase, "containerStatuses": containers, "initContainerStatuses": [init] if init else None, **more}


def unschedulable(message):
    return {"phase": "Pending", "conditions": [condition("PodScheduled", "False", "Unschedulable", message)]}


def healthy(name="healthy", minute=0, **more):
    return view(name, minute=minute, **status(RUNNING, phase="Running"), **more)


def failed(name="failed", minute=0, code=1, reason="Error"):
    return view(name, minute=minute, **status(terminated(code, reason), phase="Failed"))


TRACEBACK = "Traceback (most recent call last):\n...\nValueError: 3 channels wanted, 4 found\n"
LOST = {"phase": "Running", "reason": "NodeLost", "message": "Node n1 is unresponsive"}
PROBLEMS = {
    "an image that does not exist": (status(waiting("ImagePullBackOff", BACK_OFF)), "ImagePullFailed", BACK_OFF),
    "an invalid image name": (status(waiting("InvalidImageName")), "ImagePullFailed", "InvalidImageName"),
    "an init container's image": (
        status(waiting("PodInitializing"), init=waiting("ImagePullBackOff", BACK_OFF)),
        "ImagePullFailed",
        BACK_OFF,
    ),
    "the second container's image": (
        status(waiting("ContainerCreating"), waiting("ImagePullBackOff", BACK_OFF)),
        "ImagePullFailed",
        BACK_OFF,
    ),
    "a crash loop": (status(waiting("CrashLoopBackOff", "back-off 40s"), phase="Running"), "CrashLoop", "back-off 40s"),
    "no secret": (status(waiting("CreateContainerConfigError", "no secret")), "ContainerCannotStart", "no secret"),
    "out of memory": (status(terminated(137, "OOMKilled"), phase="Failed"), "OutOfMemory", "memory than its limit"),
    "the last line of the termination message": (
        status(terminated(2, message=TRACEBACK), phase="Failed"),
        "ContainerFailed",
        "exit code 2: ValueError: 3 channels wanted, 4 found",
    ),
    "an init container that fails": (
        status(waiting("PodInitializing"), init=terminated(1, message="unknown network"), phase="Failed"),
        "ContainerFailed",
        "unknown network",
    ),
    "evicted by the kubelet": (
        status(terminated(137), phase="Failed", reason="Evicted", message="The node was low on resource: memory."),
        "Evicted",
        "low on resource: memory",
    ),
    "a drained node": (status(terminated(143), phase="Failed", conditions=[EVICTION]), "Evicted", "API: evicting"),
    "a node that does not respond": (status(RUNNING, **LOST), "NodeLost", "Node n1"),
    "an unknown phase": ({"phase": "Unknown"}, "NodeLost", "does not respond"),
    "no free GPU": (unschedulable(NO_GPU), "GpuUnschedulable", "3 Insufficient nvidia.com/gpu"),
    "no free memory": (
        unschedulable("3 Insufficient memory. preemption: no"),
        "InsufficientMemory",
        "Insufficient memory",
    ),
    "no huge pages": (unschedulable("1 Insufficient hugepages-2Mi, 1 Insufficient cpu."), "Unschedulable", "hugepages"),
    "an unbound claim": (unschedulable("unbound immediate PersistentVolumeClaims."), "VolumePending", "unbound"),
    "a volume elsewhere": (unschedulable("3 node(s) had volume node affinity conflict."), "VolumePending", "conflict"),
    "no reason": ({"phase": "Failed"}, "PodFailed", "failed"),
}


@pytest.mark.parametrize(("status", "reason", "message"), PROBLEMS.values(), ids=PROBLEMS)
def test_the_problem_of_a_pod(status, reason, message):
    found = diagnose([view(**status)], None)

    assert found.reason == reason
    assert message in found.message


@pytest.mark.parametrize("gpu", ["amd.com/gpu", "gpu.intel.com/xe", "nvidia.com/mig-1g.10gb.shared", "a.org/tesla-t4"])
def test_every_vendors_gpu_is_recognised(gpu):
    message = f"0/1 nodes are available: 1 Insufficient {gpu}, 1 Insufficient memory. no victims"
    assert diagnose([view(**unschedulable(message))], None).reason == "GpuUnschedulable"


CANCELLED = condition("DisruptionTarget", "False", "EvictionByEvictionAPI")
HEALTHY = {
    "just created": {},
    "being created": status(waiting("ContainerCreating")),
    "creating the first model": status(waiting("PodInitializing"), init=RUNNING),
    "running": status(RUNNING, init=terminated(0, "Completed"), phase="Running"),
    "a cancelled eviction": status(RUNNING, phase="Running", conditions=[CANCELLED]),
    "succeeded": status(terminated(0, "Completed"), phase="Succeeded"),
    "gated by a queue": {"conditions": [condition("PodScheduled", "False", "SchedulingGated")]},
}


@pytest.mark.parametrize("status", HEALTHY.values(), ids=HEALTHY)
def test_a_pod_that_runs_or_starts_has_no_problem(status):
    assert diagnose([view(**status)], None) is None


CURRENT = {
    "a healthy one after a failed one": ([failed(minute=0), healthy(minute=5)], None),
    "a healthy one before a failed one": ([healthy(minute=0), failed(minute=5)], None),
    "a starting one after a failed one": ([failed(minute=0), view("new", minute=5)], None),
    "the newer of two failed ones": ([failed("a"), failed("b", 5, 137, "OOMKilled")], "OutOfMemory"),
    "the newer one, whatever the reasons": ([failed("a", 0, 137, "OOMKilled"), failed("b", 5)], "ContainerFailed"),
    "a pending one rather than a deleted one": (
        [healthy("old", deleting=True), view("new", minute=5, **unschedulable(NO_GPU))],
        "GpuUnschedulable",
    ),
    "a running one rather than a deleted one": ([healthy("old", 5, deleting=True), healthy("new")], None),
}


@pytest.mark.parametrize(("pods", "reason"), CURRENT.values(), ids=CURRENT)
def test_the_current_one_of_several_pods_counts(pods, reason):
    for order in (pods, pods[::-1]):
        found = diagnose(order, None)
        assert (found and found.reason) == reason


@pytest.mark.parametrize(
    ("message", "reason"),
    [
        (QUOTA, "QuotaExceeded"),
        (NO_LIMIT, "QuotaExceeded"),
        ('pods "x" is forbidden: cpu max limit to request ratio per Container is 2, but ...', "QuotaExceeded"),
        (OPENSHIFT, "AdmissionRefused"),
        (POD_SECURITY, "AdmissionRefused"),
        ('admission webhook "policy.example" denied the request: no latest tags', "AdmissionRefused"),
        ("ValidatingAdmissionPolicy 'images' with binding 'all' denied request: not ours", "AdmissionRefused"),
        ('Error creating: serviceaccount "trainer" not found', "NotCreated"),
    ],
)
def test_a_pod_that_was_not_created_has_the_api_servers_message(message, reason):
    found = diagnose([], message)

    assert found == explain_refusal(message)
    assert (found.reason, found.message) == (reason, message)


def test_an_earlier_refusal_is_ignored_once_a_pod_exists():
    assert diagnose([healthy()], QUOTA) is None


PODS = st.lists(
    st.builds(
        lambda make, minute: make(f"pod-{minute}", minute),
        st.sampled_from([healthy, failed, lambda name, minute: view(name, minute=minute, **unschedulable(NO_GPU))]),
        st.integers(0, 59),
    ),
    unique_by=lambda pod: pod.name,
)


@given(PODS, st.randoms(use_true_random=False))
def test_the_order_of_pods_does_not_matter(pods, chance):
    shuffled = list(pods)
    chance.shuffle(shuffled)

    assert diagnose(pods, None) == diagnose(shuffled, None)


FAILING = condition("FailureTarget", "True", "PodFailurePolicy", "exit code 3")


@pytest.mark.parametrize(
    ("conditions", "complete", "failed"),
    [
        ([], False, None),
        ([condition("Complete", "True", "CompletionsReached")], True, None),
        ([condition("SuccessCriteriaMet", "True", "CompletionsReached")], True, None),
        ([condition("Complete", "False")], False, None),
        ([condition("Failed", "False", "x")], False, None),
        ([condition("Suspended", "True", "JobSuspended")], False, None),
        ([FAILING], False, ("PodFailurePolicy", "exit code 3")),
        (
            [FAILING, condition("Failed", "True", "BackoffLimitExceeded", "often")],
            False,
            ("BackoffLimitExceeded", "often"),
        ),
    ],
)
def test_the_outcome_of_a_job(conditions, complete, failed):
    metadata = {"name": "glioma-aggregator-4", "namespace": "research", "uid": "j4"}
    found = view_job({"metadata": metadata, "status": {"conditions": conditions}})

    assert (found.complete, found.failed) == (complete, failed)
