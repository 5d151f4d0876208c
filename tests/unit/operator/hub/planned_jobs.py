"""Build FederatedJobs, and resolve their plans."""

from tests.unit.operator.hub.factories import UID

from fedward_operator.api.job import FederatedJob
from fedward_operator.hub.planning import resolve

FEDERATION = "fedward.localhost"
SITES = {name: {} for name in ("central", "east", "north", "south", "west")}


def job(sites, rounds=None, **spec):
    document = {
        "apiVersion": "fedward.io/v1alpha1",
        "kind": "FederatedJob",
        "metadata": {"name": "glioma", "namespace": "research", "uid": UID},
        "spec": {
            "model": {"network": {"name": "SegResNet"}},
            "data": {"dataset": "brats"},
            "sites": sites if isinstance(sites, dict) else {"names": sites},
            "rounds": {"count": 3, **(rounds or {})},
            **spec,
        },
    }
    return FederatedJob.model_validate(document)


def shared_plan(colluding=1, noise=None, training=None, **changes):
    private = (noise or {"targetEpsilon": 3}) | ({"sharedNoise": {"colludingSites": colluding}} if colluding else {})
    spec = {
        "model": {"task": "classification", "network": {"name": "DINOv2", "pretrained": "facebook/dinov2-small"}},
        "data": {"dataset": "scans", "targets": [{"name": "diagnosis", "classes": ["benign", "malignant"]}]},
        "training": {"differentialPrivacy": private, "optimizer": {"lr": 1}, "patch": [224, 224]} | (training or {}),
        "aggregation": {"secure": True},
        "rounds": {"count": 64, "quorum": "100%"},
    }
    return resolve(job(list(SITES), **spec | changes), SITES, None, FEDERATION)
