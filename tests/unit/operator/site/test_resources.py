"""Pods that read patient data: what they can reach, and what they get."""

import base64
from dataclasses import replace

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from pydantic import create_model
from tests.unit.operator.site.conftest import NOW, SETTINGS, VOLUME, plan_for, policy, resource, site_job

from fedward_operator import naming
from fedward_operator.api.job import SiteJobSpec
from fedward_operator.api.policy import Privacy
from fedward_operator.site import resources
from fedward_operator.site.admission import Admitted, admit, approval_digest
from fedward_operator.site.views import view_policy, view_site_job
from fedward_protocol.job_token import PatientBudget, verify
from fedward_protocol.plan import Model, Network

POLICY, JOB = policy(), site_job()
OWNER = view_site_job(resource("brain", JOB))
ADMITTED = Admitted(
    volume=POLICY.datasets[0].volume,
    image="example.org/trainer:1",
    resources={"cpu": "4", "memory": "16Gi"},
    gpus={"nvidia.com/gpu": 1},
    node_selector={"pool": "research"},
    runtime_class_name="nvidia",
)


def trainer(settings=SETTINGS, **changes):
    job = resources.trainer_job(OWNER, JOB, replace(ADMITTED, **changes), POLICY, "0" * 32, settings)
    return job["spec"]["template"]["spec"]


def inspection(settings=SETTINGS, **changes):
    spec = policy(**changes)
    owner = view_policy(resource("policy", spec))
    job = resources.inspection_job(owner, spec, spec.datasets[0], "0" * 32, settings)
    return job["spec"]["template"]["spec"]


def test_trainers_reach_only_the_gateway_and_inspections_nothing():
    spec = resources.network_policy(SETTINGS)["spec"]
    assert spec["podSelector"]["matchLabels"] == {"fedward.io/component": "trainer"}
    gateway = {"podSelector": {"matchLabels": {"fedward.io/component": "gateway"}}}
    assert spec["egress"] == [{"to": [gateway], "ports": [{"protocol": "TCP", "port": 8443}]}]
    assert (spec["ingress"], spec["policyTypes"]) == ([], ["Ingress", "Egress"])
    assert resources.inspection_network_policy(SETTINGS)["spec"]["egress"] == []


@pytest.mark.parametrize("pod", [trainer(), inspection()])
def test_pods_have_no_token_and_read_only_data(pod):
    (container,) = pod["containers"]
    (data,) = (each for each in container["volumeMounts"] if each["name"] == "data")
    assert (pod["automountServiceAccountToken"], data["readOnly"]) == (False, True)
    assert container["terminationMessagePolicy"] == "File", "a log may contain names of patients"


def test_a_trainers_job_and_pod_have_the_annotations_of_the_policy():
    annotations = {"cluster-autoscaler.kubernetes.io/safe-to-evict": "false"}
    job = resources.trainer_job(OWNER, JOB, ADMITTED, policy(trainerAnnotations=annotations), "0" * 32, SETTINGS)
    assert annotations.items() <= job["metadata"]["annotations"].items()
    assert annotations.items() <= job["spec"]["template"]["metadata"]["annotations"].items()


def test_pods_have_the_groups_that_may_read_their_dataset():
    read_by_group = {"name": "brats", "volume": VOLUME, "supplementalGroups": [5000]}
    for pod in (trainer(supplemental_groups=(5000,)), inspection(datasets=[read_by_group])):
        assert pod["securityContext"]["supplementalGroups"] == [5000]


def test_patient_data_stays_off_the_nodes_of_operator_and_gateway():
    settings = replace(SETTINGS, pod_template={"spec": {"nodeSelector": {"pool": "office"}}})
    assert (trainer(settings)["nodeSelector"], inspection(settings)["nodeSelector"]) == ({"pool": "research"}, {})


def test_the_hospitals_own_image_waits_for_network_policies_before_a_trainer_starts():
    (isolate,) = trainer(image="example.org/somebody/else:1")["initContainers"]
    assert isolate["env"] == [{"name": "FEDWARD_POD_IPS", "valueFrom": {"fieldRef": {"fieldPath": "status.podIPs"}}}]
    assert (isolate["image"], isolate["volumeMounts"]) == (SETTINGS.trainer_image, [])


@pytest.mark.parametrize(
    ("changes", "threads", "gpus", "shared_memory"),
    [
        ({}, "4", None, str(8 * 2**30)),
        ({"gpus": None, "resources": {"cpu": "2500m", "memory": "16Gi"}}, "3", "void", str(8 * 2**30)),
        ({"resources": {}}, None, None, "2Gi"),
    ],
)
def test_a_trainer_uses_no_more_than_it_was_given(changes, threads, gpus, shared_memory):
    pod = trainer(**changes)
    environment = {each["name"]: each["value"] for each in pod["containers"][0]["env"]}
    assert (environment.get("OMP_NUM_THREADS"), environment.get("NVIDIA_VISIBLE_DEVICES")) == (threads, gpus)
    assert {"name": "shared-memory", "emptyDir": {"medium": "Memory", "sizeLimit": shared_memory}} in pod["volumes"]


@pytest.mark.parametrize(
    ("changes", "requested", "limit"),
    [
        ({"resources": {}, "gpus": {"nvidia.com/gpu": 3}}, "6", None),
        ({"resources": {"cpu": "500m"}}, "500m", "500m"),
        ({"resources": {}, "gpus": None}, None, None),
    ],
)
def test_each_gpu_comes_with_cores_unless_job_or_policy_name_them(changes, requested, limit):
    found = trainer(**changes)["containers"][0]["resources"]
    assert (found["requests"].get("cpu"), found["limits"].get("cpu")) == (requested, limit)


def test_inspections_run_on_the_trainers_nodes_without_a_gpu():
    pod = inspection(gpus={"nodeSelector": {"pool": "research"}})
    assert pod["nodeSelector"] == {"pool": "research"}
    assert "nvidia.com/gpu" not in str(pod["containers"])
    assert [(each["key"], each["operator"]) for each in pod["tolerations"]] == [("nvidia.com/gpu", "Exists")]


@pytest.mark.parametrize(
    ("changes", "is_restarted"),
    [
        ({"gpus": {"nvidia.com/mig-1g.10gb": 1}}, True),
        ({"node_selector": {}}, True),
        ({"resources": {"cpu": "4", "memory": "32Gi"}}, True),
        ({"resources": {**ADMITTED.resources, "ephemeral-storage": "10Gi"}}, True),
        ({"supplemental_groups": (5000,)}, True),
        ({"image": "example.org/trainer:2"}, False),
        ({"seconds": 60.0}, False),
    ],
)
def test_a_trainer_is_restarted_when_its_resources_change(changes, is_restarted):
    before, after = (resources.basis_of(JOB, POLICY, each) for each in (ADMITTED, replace(ADMITTED, **changes)))
    assert (before != after) is is_restarted


def test_a_new_field_with_a_default_restarts_no_trainer_and_needs_no_new_approval():
    privacy = create_model("Newer", __base__=Privacy, added=(bool, False))()
    newer = create_model("NewerJob", __base__=SiteJobSpec, added=(bool, False)).model_validate(JOB.model_dump())
    rules = POLICY.model_copy(update={"privacy": privacy})
    assert resources.basis_of(newer, rules, ADMITTED) == resources.basis_of(JOB, POLICY, ADMITTED)
    assert approval_digest(newer) == approval_digest(JOB)


@pytest.mark.parametrize(("field", "value"), [("keepModels", 0), ("keepCaseScores", True)])
def test_what_a_site_keeps_restarts_the_trainer_with_a_token_that_contains_it(field, value):
    key = Ed25519PrivateKey.generate()
    rules = policy(**{field: value})
    secret = resources.token_secret(OWNER, JOB, rules, "0" * 32, key, SETTINGS, NOW)
    found = verify(base64.b64decode(secret["data"]["job-token"]), key.public_key(), NOW, SETTINGS.site)
    assert found.model_dump(by_alias=True)[field] == value
    assert resources.basis_of(JOB, rules, ADMITTED) != resources.basis_of(JOB, policy(), ADMITTED)


@pytest.mark.parametrize(("privacy", "is_noisy"), [({}, False), ({"patientBudget": {"epsilon": 8}}, True)])
def test_the_token_of_a_dataset_with_a_budget_forbids_exact_scores(privacy, is_noisy):
    key = Ed25519PrivateKey.generate()
    secret = resources.token_secret(OWNER, JOB, policy(privacy=privacy), "0" * 32, key, SETTINGS, NOW)
    found = verify(base64.b64decode(secret["data"]["job-token"]), key.public_key(), NOW, SETTINGS.site)
    assert found.noisy_scores is is_noisy


def test_the_token_contains_the_policys_privacy_rules():
    key, privacy = Ed25519PrivateKey.generate(), {"budget": {"epsilon": 2}, "patientBudget": {"epsilon": 8}}
    rules = policy(export={"metrics": ["casesPerSecond"], "crashPlace": True}, privacy=privacy)
    secret = resources.token_secret(OWNER, JOB, rules, "0" * 32, key, SETTINGS, NOW)
    token = next(content for name, content in secret["data"].items() if name != "plan.json")
    found = verify(base64.b64decode(token), key.public_key(), NOW, SETTINGS.site)
    assert (found.exports, found.crash_place, found.budget.epsilon) == (("casesPerSecond",), True, 2)
    assert found.patient_budget == PatientBudget(epsilon=8)


@pytest.mark.parametrize("name", ["brats", "d" * 63, "a" * 39 + "-" + "b" * 23])
def test_names_of_inspections_are_valid(name):
    found = naming.inspection_job(name, "0123456789abcdef" * 2)
    assert len(found) <= 63
    assert "--" not in found


ALL_DAY = {"windows": [{"start": "00:00", "end": "00:00"}]}
LASTING = {"FEDWARD_CACHE_FOLDER": "/state/cases"}
DEFAULT_CLAIM = {"FEDWARD_CACHE_BYTES": "2684354560", "FEDWARD_CACHE_OVERFLOW_FOLDER": "/tmp"}
LOCAL_HEAD = site_job(plan_for(model=Model(network=Network(), local=("head.*",))))
TWO_GPUS = site_job(resources={"gpu": {"count": 2}})


@pytest.mark.parametrize(
    ("job", "rules", "volume", "variables"),
    [
        (JOB, {}, "emptyDir", {}),
        (JOB, {"limits": {"ephemeralStorage": "10G"}}, "emptyDir", {"FEDWARD_CACHE_BYTES": "5000000000"}),
        (
            JOB,
            {"stateVolume": {"size": "2G"}},
            "persistentVolumeClaim",
            {"FEDWARD_CACHE_BYTES": "1000000000"},
        ),
        (JOB, {"schedule": ALL_DAY}, "persistentVolumeClaim", DEFAULT_CLAIM),
        (
            LOCAL_HEAD,
            {"limits": {"ephemeralStorage": "10G"}},
            "persistentVolumeClaim",
            DEFAULT_CLAIM | {"FEDWARD_CACHE_OVERFLOW_BYTES": "5000000000"},
        ),
        (LOCAL_HEAD, {}, "persistentVolumeClaim", DEFAULT_CLAIM),
        (JOB, {"schedule": ALL_DAY, "stateVolume": {"enabled": False}}, "emptyDir", {}),
        (TWO_GPUS, {"gpus": {"count": 4}}, "emptyDir", {"FEDWARD_GPUS": "1"}),
        (TWO_GPUS, {"gpus": {"count": 4}, "cpuFallback": True}, "emptyDir", {}),
    ],
)
def test_state_cache_and_gpus_of_a_trainer_follow_job_and_policy(job, rules, volume, variables):
    admitted = admit(job, policy(**rules), "image", None, NOW)
    pod = resources.trainer_job(OWNER, job, admitted, policy(**rules), "0" * 32, SETTINGS)["spec"]["template"]["spec"]
    assert volume in next(each for each in pod["volumes"] if each["name"] == "state")
    assert {
        each["name"]: each["value"] for each in pod["containers"][0]["env"] if "FEDWARD" in each["name"]
    } == variables | LASTING | {"FEDWARD_FRESH_PODS": "3"}


def test_local_tensors_need_a_state_volume():
    assert admit(LOCAL_HEAD, policy(stateVolume={"enabled": False}), "image", None, NOW).reason == "StateVolumeRequired"


def test_pods_that_read_one_claim_prefer_one_node():
    template = resources.trainer_job(OWNER, JOB, ADMITTED, POLICY, "0" * 32, SETTINGS)["spec"]["template"]
    (preference,) = inspection()["affinity"]["podAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"]
    assert (
        preference["podAffinityTerm"]["labelSelector"]["matchLabels"].items() <= template["metadata"]["labels"].items()
    )


def test_a_new_bandwidth_restarts_the_trainer_with_a_token_that_contains_it():
    key = Ed25519PrivateKey.generate()
    rules = policy(bandwidth={"uploadMbps": 20})
    assert resources.basis_of(JOB, rules, ADMITTED) != resources.basis_of(JOB, policy(), ADMITTED)
    secret = resources.token_secret(OWNER, JOB, rules, "0" * 32, key, SETTINGS, NOW)
    found = verify(base64.b64decode(secret["data"]["job-token"]), key.public_key(), NOW, SETTINGS.site)
    assert (found.bandwidth.upload_mbps, found.bandwidth.download_mbps) == (20, None)


NODES = {"nodeSelector": {"pool": "research"}, "tolerations": [{"key": "research", "operator": "Exists"}]}


@pytest.mark.parametrize(
    "rules", [{"gpus": NODES}, {"gpus": {}, **NODES}, {"gpus": None, "cpuFallback": True, **NODES}]
)
@pytest.mark.parametrize("gpus", [0, 1])
def test_trainers_with_and_without_a_gpu_are_placed_like_inspections(rules, gpus):
    job, spec = site_job(resources={"gpu": {"count": gpus}}), policy(**rules)
    manifest = resources.trainer_job(OWNER, job, admit(job, spec, "image", None, NOW), spec, "0" * 32, SETTINGS)
    taints = ["research"] if rules["gpus"] is None else ["research", "nvidia.com/gpu"]
    for pod in (manifest["spec"]["template"]["spec"], inspection(**rules)):
        assert (pod["nodeSelector"], [each["key"] for each in pod["tolerations"]]) == (NODES["nodeSelector"], taints)


@pytest.mark.parametrize(("limits", "requested", "limit"), [({}, "100m", "500m"), ({"cpu": "4"}, "4", "4")])
def test_the_device_check_keeps_a_cpu_limit_and_prefers_that_of_a_trainer(limits, requested, limit):
    of_inspections = {"requests": {"cpu": "100m"}, "limits": {"cpu": "500m", "memory": "8Gi"}}
    settings = replace(SETTINGS, pod_template={"spec": {"containers": [{"resources": of_inspections}]}})
    rules = policy(limits=limits)

    job = resources.device_check_job(view_policy(resource("policy", rules)), rules, "0" * 32, settings)

    given = job["spec"]["template"]["spec"]["containers"][0]["resources"]
    assert (given["requests"]["cpu"], given["limits"].get("cpu")) == (requested, limit)
    assert given["limits"]["memory"] == "8Gi"
    assert inspection(settings)["containers"][0]["resources"]["limits"]["cpu"] == "500m"
