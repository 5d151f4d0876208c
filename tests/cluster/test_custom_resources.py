"""Validation of custom resources by a real API server."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
import yaml
from hack.federation.commands import run_kubectl
from tests.cluster.manifests import SITE_JOB, changed

from fedward_operator.api.job import FederatedJobSpec

pytestmark = pytest.mark.cluster

ROOT = Path(__file__).resolve().parents[2]
EXAMPLE = list(yaml.safe_load_all((ROOT / "examples/brain-tumour.yaml").read_text()))
JOB, SITE, POLICY = EXAMPLE[0], EXAMPLE[1], EXAMPLE[-1]
# PyYAML reads 2e-3 as text; for kubectl and YAML 1.2 it is a number.
JOB["spec"]["training"]["optimizer"]["lr"] = float(JOB["spec"]["training"]["optimizer"]["lr"])
FILE = {"claimName": "weights", "path": "swin/model.safetensors"}
DP = {"differentialPrivacy": {"targetEpsilon": 8}}
OTHERS_FILE = {**FILE, "claimName": "other-aggregator"}


@pytest.fixture
def apply(with_crds, namespace):
    """Return a function that applies a document to the hub with kubectl."""

    def apply(document):
        if document["kind"] != "FederatedSite":
            document = changed(document, {"metadata.namespace": namespace})
        return run_kubectl(with_crds[0], "apply", "-f", "-", manifest=json.dumps(document))

    return apply


def test_every_document_of_the_example_is_accepted_and_stored_unchanged(apply, kubectl, namespace):
    for document in EXAMPLE:
        done = apply(document)
        assert done.returncode == 0, done.stderr
    stored = json.loads(kubectl("get", "fjob", "brain-tumour", "-n", namespace, "-o", "json").stdout)
    assert stored["spec"]["rounds"]["grace"] == "30s"
    assert stored["spec"]["backoffLimit"] == 3
    expected = FederatedJobSpec.model_validate(JOB["spec"])
    assert FederatedJobSpec.model_validate(stored["spec"]) == expected


@pytest.mark.parametrize(
    ("document", "changes", "message"),
    [
        (JOB, {"metadata.name": "x" * 41}, "at most 40 characters"),
        (JOB, {"metadata.name": "1-tumour"}, "starts with a letter"),
        (JOB, {"metadata.name": "brain.tumour"}, "no dot"),
        (JOB, {"metadata.name": "gehirn-größe"}, "RFC 1123"),
        (JOB, {"spec.image": "an image"}, "spec.image"),
        (JOB, {"spec.model.bundle": {"configMap": "b"}}, 'exactly one of "network", "bundle" and "script"'),
        (JOB, {"spec.model": {}}, 'exactly one of "network", "bundle" and "script"'),
        (JOB, {"spec.model": {"script": {"entry": "/app/train.py"}}}, "name that image in spec.image, by digest"),
        (
            JOB,
            {"spec.model": {"script": {"configMap": "c", "processes": 4}}, "spec.resources": {"gpu": {"count": 2}}},
            "each process needs a GPU",
        ),
        (JOB, {"spec.training": {"differentialPrivacy": {}}}, 'exactly one of "noiseMultiplier"'),
        (
            JOB,
            {"spec.model": {"bundle": {"configMap": "b"}}, "spec.training": DP},
            "does not work with model.bundle",
        ),
        (JOB, {"spec.model.initial": {"file": "a"}}, '"file" is for fedward run'),
        (JOB, {"spec.model.initial": {"persistentVolumeClaim": FILE}}, "needs sha256"),
        (
            JOB,
            {"spec.model.initial": {"persistentVolumeClaim": OTHERS_FILE, "sha256": "a" * 64}},
            "is the volume of another job",
        ),
        (JOB, {"spec.sites.selector": {"matchLabels": {"a": "b"}}}, 'exactly one of "names" and "selector"'),
        (JOB, {"spec.sites.names": []}, "should have at least 1 items"),
        (JOB, {"spec.sites.names": ["North"]}, "spec.sites.names[0]"),
        (JOB, {"spec.rounds.count": -1}, "should be greater than or equal to 0"),
        (JOB, {"spec.rounds.count": None}, "rounds.count is required"),
        (JOB, {"spec.model": {"auto": {}, "bundle": {"configMap": "b"}}}, "does not go with bundle or script"),
        (POLICY, {"spec.schedule": {"windows": [{"end": "06:00"}]}}, "start is required"),
        (JOB, {"spec.rounds.quorum": "101%"}, "spec.rounds.quorum"),
        (JOB, {"spec.rounds.quorum": 0}, "spec.rounds.quorum"),
        (JOB, {"spec.rounds.deadline": "10"}, "spec.rounds.deadline"),
        (JOB, {"spec.rounds.dedline": "10m"}, 'unknown field "spec.rounds.dedline"'),
        (JOB, {"spec.aggregation": {"algorithm": "FedFoo"}}, "Unsupported value"),
        (JOB, {"spec.aggregation": {"algorithm": "FedAvg", "trim": 0.2}}, "trim goes with algorithm TrimmedMean"),
        (JOB, {"spec.aggregation": {"algorithm": "NormClippedMean"}}, "needs maxNorm"),
        (JOB, {"spec.aggregation": {"serverMomentum": 0.6}}, "serverMomentum goes with algorithm FedAvgM"),
        (JOB, {"spec.model": {"auto": {}}, "spec.aggregation": {"trim": 0.2}}, "trim goes with algorithm TrimmedMean"),
        (JOB, {"spec.tracking": {"mlflow": {"uri": "mlflow.example.org"}}}, "spec.tracking.mlflow.uri"),
        (
            JOB,
            {"spec.tracking": {"mlflow": {"uri": "https://me:secret@mlflow.example.org"}}},
            "contains a user name or a password",
        ),
        (JOB, {"spec.backoffLimit": -1}, "should be greater than or equal to 0"),
        (JOB, {"spec.suspend": "yes"}, "must be of type boolean"),
        (SITE, {"metadata.name": "s" * 41}, "at most 40 characters"),
        (POLICY, {"spec.datasets": []}, "should have at least 1 items"),
        (POLICY, {"spec.datasets": POLICY["spec"]["datasets"] * 2}, "Duplicate value"),
        (POLICY, {"spec.datasets.0.volume": {}}, 'exactly one of "hostPath" and "persistentVolumeClaim"'),
        (POLICY, {"spec.privacy.requiredFilters": [{"name": "shred"}]}, "Unsupported value"),
        (POLICY, {"spec.datasets.0.samePatientsAs": "nothing"}, "must name a dataset of this policy"),
        (POLICY, {"spec.datasets.0.format": "dicom"}, "Unsupported value"),
        (POLICY, {"spec.allowedImages": ["a b"]}, "spec.allowedImages[0]"),
        (POLICY, {"spec.gpus": {"count": 0}}, "spec.gpus.count"),
        (POLICY, {"spec.gpus": {"migProfile": "half"}}, "spec.gpus.migProfile"),
        (POLICY, {"spec.gpus": {"resource": "gpu"}}, "spec.gpus.resource"),
        (POLICY, {"spec.gpus": {"resource": "amd.com/gpu", "migProfile": "1g.10gb"}}, "migProfile goes with"),
        (POLICY, {"spec.concurrency": 0}, "spec.concurrency"),
        (POLICY, {"spec.schedule": {"windows": [{"start": "25:00", "end": "06:00"}]}}, "windows[0].start"),
        (POLICY, {"spec.approval": "maybe"}, "Unsupported value"),
    ],
)
def test_an_invalid_document_is_refused_with_the_field_and_the_rule(apply, document, changes, message):
    done = apply(changed(document, changes))
    assert done.returncode != 0
    assert message in done.stderr


def test_kubectl_explains_a_field(apply, kubectl):
    assert "Time after which a quorum can close a round" in kubectl("explain", "fjob.spec.rounds.deadline").stdout


def test_a_job_can_be_corrected_until_its_plan_is_made_and_only_suspended_afterwards(apply, kubectl, namespace):
    assert apply(JOB).returncode == 0
    assert apply(changed(JOB, {"spec.seed": 2})).returncode == 0
    set_status(kubectl, "fjob", "brain-tumour", namespace, planDigest="a" * 64)
    for path in ("spec.seed", "spec.rounds.count"):
        refused = apply(changed(JOB, {"spec.seed": 2, path: 9}))
        assert "spec is immutable once the job's plan is made, except suspend" in refused.stderr
    allowed = {"spec.suspend": True, "spec.activeDeadlineSeconds": 60, "spec.ttlSecondsAfterFinished": 60}
    assert apply(changed(JOB, {"spec.seed": 2, **allowed})).returncode == 0


def test_subgroups_are_stored_and_fixed_with_the_plan(apply, kubectl, namespace):
    subgroups = {"age band": ["under 60", "60 or older"]}
    assert apply(changed(JOB, {"spec.evaluation.subgroups": subgroups})).returncode == 0
    stored = json.loads(kubectl("get", "fjob", "brain-tumour", "-n", namespace, "-o", "json").stdout)
    assert stored["spec"]["evaluation"]["subgroups"] == subgroups
    set_status(kubectl, "fjob", "brain-tumour", namespace, planDigest="a" * 64)
    assert "spec is immutable" in apply(changed(JOB, {"spec.evaluation.subgroups": {"sex": ["male"]}})).stderr


def set_status(kubectl, kind, name, namespace, **status):
    where = ("-n", namespace, "--subresource=status", "--type=merge")
    done = kubectl("patch", kind, name, *where, "-p", json.dumps({"status": status}))
    assert done.returncode == 0, done.stderr


def test_a_site_job_can_be_suspended_or_restarted_but_not_changed(apply):
    assert apply(SITE_JOB).returncode == 0
    for changes in ({"spec.plan": "{ }"}, {"spec.image": "example.org/other:1"}, {"spec.dataset": "other"}):
        assert "spec is immutable except" in apply(changed(SITE_JOB, changes)).stderr, changes
    assert "must not decrease" in apply(changed(SITE_JOB, {"spec.attempt": 1})).stderr
    assert apply(changed(SITE_JOB, {"spec.attempt": 3, "spec.suspend": True})).returncode == 0


def condition(kind, status, reason, message=""):
    made = {"type": kind, "status": status, "reason": reason, "message": message}
    return {**made, "lastTransitionTime": "2026-03-01T12:00:00Z", "observedGeneration": 1}


STATUS = {
    "fjob": {
        "state": "WaitingForQuorum",
        "progress": "7/30",
        "participation": "2/3",
        "attempt": 1,
        "score": 0.681,
        "problem": "ImageNotAllowed",
        "conditions": [
            condition("Running", "True", "Training", "round 7 of 30"),
            condition("QuorumMet", "True", "EnoughSites"),
            condition("Degraded", "True", "ImageNotAllowed", "west: ImageNotAllowed"),
        ],
    },
    "fsite": {
        "version": "0.1.0",
        "gpus": 1,
        "datasets": ["brats"],
        "cases": {"brats": 115},
        "conditions": [condition("Connected", "True", "Connected")],
    },
    "sjob": {"state": "WaitingForTurn", "message": "another job runs"},
}


@pytest.mark.parametrize(
    ("kind", "document", "name"),
    [
        ("fjob", JOB, "glioma-segmentation-2026-q1"),
        ("fsite", SITE, "university-north"),
        ("sjob", SITE_JOB, "glioma-segmentation-2026-q1-00000000"),
    ],
)
def test_lists_fit_80_columns_and_wide_ones_120_but_for_the_message(apply, kubectl, namespace, kind, document, name):
    assert apply(changed(document, {"metadata.name": name})).returncode == 0
    set_status(kubectl, kind, name, namespace, **STATUS[kind])
    narrow = kubectl("get", kind, name, "-n", namespace).stdout.splitlines()
    wide = kubectl("get", kind, name, "-n", namespace, "-o", "wide").stdout.splitlines()
    usual = len(narrow[0].partition("   PROBLEM")[0]) if kind == "fjob" else None  # that column is mostly empty
    assert width([line[:usual] for line in narrow]) <= 80, narrow
    assert width(wide) <= 120, wide
    if kind == "fjob":
        columns = ["NAME", "STATE", "ROUND", "SITES", "SCORE", "AGE", "PROBLEM"]
        assert narrow[0].split() == columns
        assert narrow[1].split()[-1] == "ImageNotAllowed"
        assert wide[0].split() == [*columns, "QUORUM", "ATTEMPT", "MESSAGE"]


def width(table):
    """Return the width of a table without its message, and with an age of three characters whatever the time."""
    header, row = table
    age = re.match(r"\S+", row[header.index(" AGE") + 1 :]).group()
    whole = header.index("MESSAGE") if "MESSAGE" in header else max(len(line.rstrip()) for line in table)
    return whole - max(len(age) - 3, 0)
