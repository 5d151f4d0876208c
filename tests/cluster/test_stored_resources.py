"""Resources that an API server stored under the definitions of an earlier release."""

import json
from base64 import b64decode
from contextlib import contextmanager

import pytest
from hack.federation.commands import kubectl_of, run_kubectl
from hack.federation.operators import POLICY, ROOT, resource
from hack.kube.build import MISSING, binaries
from hack.kube.control_plane import ControlPlane
from hack.kube.waiting import PATIENCE_S, wait_until
from tests.cluster.manifests import SITE_JOB, changed
from tests.stored import frozen

from fedward_cli.cluster.kubectl import ClusterError
from fedward_operator.api.job import FederatedJobSpec
from fedward_operator.api.policy import SitePolicySpec
from fedward_operator.hub.backup import read_record, restored_status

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
DATASETS = {"datasets": POLICY["datasets"]}
OLD_POLICY = resource("SitePolicy", "north", "default", DATASETS | OLD_FIELDS)
TODAYS_JOB = changed(AUTOMATIC, {"metadata.name": "new", "spec.training.augmentation.translation": 0.1})
TODAYS_POLICY = resource("SitePolicy", "new", "default", POLICY | {"cpuFallback": True})
NOISY_SUBGROUPS = {"noise": {"epsilon": 8, "delta": 1e-6}, "subgroups": {"sex": ["female", "male"]}}
PART = changed(SITE_JOB, {"spec.resources.gpu.count": 1})


@contextmanager
def api_server(folder):
    if binaries() is None:
        pytest.skip(MISSING)
    plane = ControlPlane(binaries(), folder)
    try:
        plane.start()
        yield plane
    finally:
        plane.stop()


@pytest.fixture(scope="module")
def shared_plane(tmp_path_factory):
    with api_server(tmp_path_factory.mktemp("releases")) as plane:
        yield plane


@pytest.fixture
def empty_plane(shared_plane):
    """An API server without anything of Fedward, which the releases use in turn."""
    yield shared_plane
    run = kubectl_of(shared_plane)
    run(["delete", "crd", "--all"])
    run(["delete", "configmap,secret", "--all"])


def upgraded(plane, definitions, documents):
    """Store documents under earlier definitions, apply today's, and return kubectl for the API server."""
    run = kubectl_of(plane)
    for file in definitions:
        run(["apply", "--server-side", "-f", str(file)])
    run(["wait", "--for=condition=Established", "crd", "--all", f"--timeout={PATIENCE_S}s"])
    for document in documents:
        run(["apply", "-f", "-"], json.dumps(document))
    run(["apply", "--server-side", "-f", str(ROOT / "charts/common/files/crds")])
    new = {"apiVersion": "v1", "kind": "List", "items": [TODAYS_JOB, TODAYS_POLICY]}
    trial = ("apply", "--dry-run=server", "-f", "-")
    wait_until("today's definitions", lambda: run_kubectl(plane, *trial, manifest=json.dumps(new)).returncode == 0)
    return run


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    """kubectl for an API server with a policy and a SiteJob of early 0.1, a job of 0.1.0, and today's definitions."""
    first = frozen.restore("definitions", "0.0-early", tmp_path_factory.mktemp("definitions"))
    second = frozen.restore("definitions", "0.1.0", tmp_path_factory.mktemp("definitions"))
    definitions = (first / "sitepolicies.yaml", first / "sitejobs.yaml", second / "federatedjobs.yaml")
    with api_server(tmp_path_factory.mktemp("upgraded")) as plane:
        yield upgraded(plane, definitions, (OLD_POLICY, PART, JOB))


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


def test_an_automatic_job_gets_no_encoding_and_may_lose_the_one_that_earlier_releases_stored(run):
    job = changed(AUTOMATIC, {"metadata.name": "encoded"})
    exact = changed(job, {"spec.transport.encoding": "fp32"})
    run(["apply", "-f", "-"], json.dumps(exact))
    write_status(run, "fjob", "encoded", planDigest="a" * 64)
    replaced = json.loads(run(["replace", "-f", "-", "-o", "json"], json.dumps(job)))
    assert "encoding" not in replaced["spec"]["transport"]
    with pytest.raises(ClusterError, match="immutable"):
        run(["replace", "-f", "-"], json.dumps(changed(job, {"spec.transport.encoding": "int8"})))
    run(["replace", "-f", "-"], json.dumps(exact))  # as a dump of such a release does


def test_an_automatic_job_gets_no_algorithm_and_no_name_of_a_network(run):
    rule = {"secure": True, "serverMomentum": 0.6}
    network = {"args": {"logit_scale": 4}}
    job = changed(AUTOMATIC, {"metadata.name": "partial", "spec.aggregation": rule, "spec.model.network": network})

    stored = json.loads(run(["apply", "-f", "-", "-o", "json"], json.dumps(job)))["spec"]

    assert (stored["aggregation"], stored["model"]["network"]) == (rule, network)


@pytest.mark.parametrize("original", [JOB, AUTOMATIC], ids=["explicit", "automatic"])
def test_a_planned_job_may_lose_the_algorithm_that_earlier_releases_stored(run, original):
    name = f"secure-{original['metadata']['name']}"
    job = changed(original, {"metadata.name": name, "spec.aggregation.secure": True})
    run(["create", "-f", "-"], json.dumps(changed(job, {"spec.aggregation.algorithm": "FedAvg"})))
    write_status(run, "fjob", name, planDigest="a" * 64)

    run(["replace", "-f", "-"], json.dumps(job))

    for field, value in {"secure": None, "algorithm": "FedAdam" if original is JOB else "FedAvg"}.items():
        with pytest.raises(ClusterError, match="immutable"):
            run(["replace", "-f", "-"], json.dumps(changed(job, {f"spec.aggregation.{field}": value})))


def documents_of(release):
    """Return a job, a policy and a SiteJob, with the fields that a release has."""
    training = {"augmentation": {"rotation": 10}, "differentialPrivacy": {"targetEpsilon": 8}}
    job = changed(AUTOMATIC, {"metadata.name": "private", "spec.training": training, "spec.resources.gpu.count": 1})
    policy = resource("SitePolicy", "north", "default", DATASETS | {"privacy": {"minCases": 5}, "keepModels": 3})
    if release != "0.3.0":
        job = changed(job, {"spec.evaluation": NOISY_SUBGROUPS, "spec.data.testFraction": 0.2})
        policy = changed(policy, {"spec.privacy.evaluation": {"maxEpsilon": 8, "subgroups": ["sex"]}})
        job = changed(job, {"spec.training.predictionChecks": False, "spec.training.fitWindows": True})
    return job, policy, PART


@pytest.mark.parametrize("release", ["0.3.0", pytest.param("0.8.0", marks=pytest.mark.thorough), "0.12.0"])
def test_resources_of_a_release_keep_every_field(empty_plane, tmp_path, release):
    documents = documents_of(release)
    run = upgraded(empty_plane, [frozen.restore("definitions", release, tmp_path)], documents)

    job, policy, _ = documents
    spec = write_status(run, "fjob", "private", planDigest="a" * 64)
    assert spec["training"].items() >= job["spec"]["training"].items()
    assert spec.get("evaluation", {}).items() >= job["spec"].get("evaluation", {}).items()
    written = write_status(run, "spol", "north", running=1)
    stored = SitePolicySpec.model_validate(written)
    assert (stored.privacy.min_cases, stored.keep_models) == (5, 3)
    assert written["privacy"].get("evaluation", {}).items() >= policy["spec"]["privacy"].get("evaluation", {}).items()
    for command in (["apply"], ["replace"]):
        for document in documents:
            run([*command, "-f", "-"], json.dumps(document))
    with pytest.raises(ClusterError, match="immutable"):
        run(["replace", "-f", "-"], json.dumps(changed(job, {"spec.training.augmentation.translation": 0.1})))


@pytest.fixture
def new_hub(empty_plane):
    """kubectl for an API server that has nothing but today's definitions."""
    return upgraded(empty_plane, [ROOT / "charts/common/files/crds"], ())


def restore(run, file):
    """Apply a hub's backup, and check its authority and its site."""
    run(["apply", "--server-side", "--force-conflicts", "-f", str(file)])
    assert b64decode(json.loads(run(["get", "secret", "ca", "-o", "json"]))["data"]["tls.key"]) == b"its key"
    assert run(["get", "federatedsites", "-o", "name"]).split() == ["federatedsite.fedward.io/north"]


@pytest.mark.parametrize("release", frozen.samples("dump"))
def test_a_dump_restores_the_same_jobs(new_hub, tmp_path, release):
    """A new default in the definition of jobs would change the digest in their records, and they would start over."""
    run = new_hub
    restore(run, frozen.restore("dump", release, tmp_path) / "hub.json")

    restored = {}
    for name in ("stored", "automatic"):
        record = read_record(json.loads(run(["get", "fjob", name, "-o", "json"])))
        FederatedJobSpec.model_validate(write_status(run, "fjob", name, **restored_status(record)))
        restored[name] = json.loads(run(["get", "fjob", name, "-o", "json"]))["status"]

    running, completed = restored["stored"], restored["automatic"]
    assert (running["jobUid"], running["planDigest"], running["attempt"]) == ("the uid of stored", "d" * 64, 2)
    assert (completed["jobUid"], completed["attempt"], completed["metrics"]) == (
        "the uid of automatic",
        1,
        {"dice": 0.7},
    )
    assert "Completed" in [each["type"] for each in completed["conditions"]]
    assert running["model"]["round"] == completed["model"]["round"] == 1


@pytest.mark.parametrize("release", frozen.samples("backup"))
def test_a_backup_restores_its_unfinished_job_suspended(new_hub, tmp_path, release):
    restore(new_hub, frozen.restore("backup", release, tmp_path) / "hub.yaml")

    spec = FederatedJobSpec.model_validate(json.loads(new_hub(["get", "fjob", "stored", "-o", "json"]))["spec"])
    assert (spec.suspend, spec.rounds.count, spec.training.local_epochs) == (True, 3, 4)
    assert spec.model.network.args["init_filters"] == 8
