"""Build a site's reconciler, and the objects that it observes."""

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from tests.unit.operator.site.conftest import NOW, SETTINGS, VOLUME, site_job, stored

from fedward_operator.api.policy import Volume
from fedward_operator.conditions import StatusWriter
from fedward_operator.kube.kinds import SITE_JOB
from fedward_operator.pods import JobView
from fedward_operator.site.admission import Admitted
from fedward_operator.site.decide import ObservedSiteJob, decide
from fedward_operator.site.reconciler import SiteJobReconciler
from fedward_operator.site.status import build_status

DIGEST = "a" * 64
JOB = JobView("n", "t", "u", "o", ("", ""), 2, complete=False, failed=None, deleting=False, basis="")
SEEN = ObservedSiteJob(
    spec=site_job(attempt=2),
    generation=4,
    status={},
    verdict=Admitted(Volume.model_validate(VOLUME), "image", seconds=60.0),
    is_selected=True,
    trainer=None,
    pods=(),
    not_created=None,
    refused=None,
    now=NOW,
)
COMPLETE = {"conditions": [{"type": "Complete", "status": "True"}]}


def status_of(seen):
    return build_status(seen, decide(seen), DIGEST, None)


def reconciler(api, caches):
    clock = iter(range(0, 10**6, 100)).__next__
    writer = StatusWriter(api, SITE_JOB, caches.site_jobs, lambda: False, clock)
    return SiteJobReconciler(api, caches, Ed25519PrivateKey.generate(), SETTINGS, lambda: NOW, writer)


def trainer(attempt, owner, **status):
    """Return a trainer's Job as the API server does; its policy has not changed."""
    labels = {"fedward.io/site-job": "brain", "fedward.io/attempt": str(attempt), "fedward.io/component": "trainer"}
    owners = [SITE_JOB.owner_reference("brain", owner)]
    metadata = {"namespace": "fedward", "name": f"brain-{attempt}", "labels": labels, "ownerReferences": owners}
    return {**stored({"metadata": metadata}), "status": status}
