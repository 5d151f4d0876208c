"""Resources that an API server stored under the definitions of an earlier release."""

import json

import pytest
from hack.federation.commands import kubectl_of, run_kubectl
from hack.federation.operators import POLICY, ROOT, resource
from hack.kube.build import MISSING, binaries
from hack.kube.control_plane import ControlPlane
from hack.kube.waiting import PATIENCE_S, wait_until
from tests import releases
from tests.cluster.test_custom_resources import SITE_JOB, changed

from fedward_cli.cluster.kubectl import ClusterError
from fedward_operator.api.job import FederatedJobSpec
from fedward_operator.api.policy import SitePolicySpec

pytestmark = pytest.mark.cluster

SPEC = {
    "model": {"network": {"args": {"init_filters": 8}}},
    "data": {"dataset": "brats"},
    "sites": {"names": ["north"]},
    "rounds": {"count": 3},
    "training": {"localEpochs": 4},
}
JOB = resource("FederatedJob", "stored", "default", SPEC)
AUTOMATIC = resource("FederatedJob", "automatic", "default", SPEC | {"model": {"auto": {}}})
OLD_FIELDS = {
    "privacy": {"floor": [{"name": "normClip", "maxNorm": 50}]},
    "schedule": {"windows": [{"begins": "19:00", "ends": "07:00"}]},
    "export": {"metrics": ["gpuUtilisation", "casesPerSecond"]},
}
OLD_POLICY = resource("SitePolicy", "north", "default", POLICY | OLD_FIELDS)
PART = changed(SITE_JOB, {"spec.resources.gpu.count": 1})


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    """kubectl for an API server with a policy and a SiteJob of 91788e6, a job of 6f818f8, and today's definitions."""
    if binaries() is None:
        pytest.skip(MISSING)
    first = releases.unpacked("91788e6") / "operator/crds"
    second = releases.unpacked("6f818f8") / "charts/common/files/crds"
    plane = ControlPlane(binaries(), tmp_path_factory.mktemp("upgraded"))
    try:
        plane.start()
        run = kubectl_of(plane)
        for file in (first / "sitepolicies.yaml", first / "sitejobs.yaml", second / "federatedjobs.yaml"):
            run(["apply", "--server-side", "-f", str(file)])
        run(["wait", "--for=condition=Established", "crd", "--all", f"--timeout={PATIENCE_S}s"])
        for document in (OLD_POLICY, PART, JOB):
            run(["apply", "-f", "-"], json.dumps(document))
        run(["apply", "--server-side", "-f", str(ROOT / "charts/common/files/crds")])
        new = {
            "apiVersion": "v1",
            "kind": "List",
            "items": [AUTOMATIC, changed(OLD_POLICY, {"spec.cpuFallback": True})],
        }
        trial = ("apply", "--dry-run=server", "-f", "-")
        wait_until("today's definitions", lambda: run_kubectl(plane, *trial, manifest=json.dumps(new)).returncode == 0)
        yield run
    finally:
        plane.stop()


def write_status(run, kind, name, **status):
    """Write a status, with which the API server stores the whole object again; return its spec."""
    patch = json.dumps({"status": status})
    return json.loads(run(["patch", kind, name, "--subresource=status", "--type=merge", "-p", patch, "-o", "json"]))[
        "spec"
    ]


def test_a_stored_policy_keeps_its_filters_and_its_schedule(run):
    policy = SitePolicySpec.model_validate(write_status(run, "spol", "north", running=1))
    assert [(each.name, each.max_norm) for each in policy.privacy.required_filters] == [("normClip", 50)]
    assert [(each.start, each.end) for each in policy.schedule.windows] == [("19:00", "07:00")]
    run(["replace", "-f", "-"], json.dumps(OLD_POLICY))


def test_a_stored_site_job_can_be_suspended_without_its_deprecated_field(run):
    run(["replace", "-f", "-"], json.dumps(changed(PART, {"spec.suspend": True})))
    with pytest.raises(ClusterError, match="immutable"):
        run(["replace", "-f", "-"], json.dumps(changed(PART, {"spec.resources.gpu.count": 2})))


def test_a_planned_job_keeps_its_meaning_and_can_be_applied_again_but_not_changed(run):
    before = write_status(run, "fjob", "stored", planDigest="a" * 64)
    assert before["training"]["patch"] == [128, 128, 128]
    for command in (["apply"], ["apply", "--server-side"], ["replace"]):
        after = json.loads(run([*command, "-f", "-", "-o", "json"], json.dumps(JOB)))["spec"]
        assert FederatedJobSpec.model_validate(after) == FederatedJobSpec.model_validate(before)
    changes = {
        "training.localEpochs": None,
        "training.optimizer.lr": 0.1,
        "model.network.args.init_filters": 16,
        "model.auto": {},
        "aggregation.secure": True,
        "aggregation.algorithm": "Median",
    }
    for path, value in changes.items():
        with pytest.raises(ClusterError, match="immutable"):
            run(["replace", "-f", "-"], json.dumps(changed(JOB, {f"spec.{path}": value})))


def test_setting_a_default_changes_an_automatic_job(run):
    run(["apply", "-f", "-"], json.dumps(AUTOMATIC))
    assert "aggregation" not in write_status(run, "fjob", "automatic", planDigest="a" * 64)
    with pytest.raises(ClusterError, match="immutable"):
        run(["apply", "-f", "-"], json.dumps(changed(AUTOMATIC, {"spec.training.batchSize": 1})))
