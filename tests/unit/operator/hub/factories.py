"""Builders for FederatedJobs and their objects, and a simulated job."""

from datetime import UTC, datetime, timedelta

from fedward_operator.api.job import FederatedJobSpec
from fedward_operator.conditions import find, needs_event
from fedward_operator.hub.cache import HubSiteJobView
from fedward_operator.hub.decide import decide
from fedward_operator.hub.observed import Observed
from fedward_operator.hub.status import build_status
from fedward_operator.pods import JobView, view_pod
from fedward_protocol.wire import federation_pb2 as pb

NOON = datetime(2026, 3, 1, 12, tzinfo=UTC)
UID = "5f6e7d8c-0000-4000-8000-000000000000"
KEY = ("research", "glioma")
SITES = ("east", "north", "south")
DIGEST = "d" * 64


def spec(**more):
    document = {
        "model": {"network": {"name": "SegResNet"}},
        "data": {"dataset": "brats"},
        "sites": {"names": list(SITES)},
        "rounds": {"count": 5, "quorum": 2},
        **more,
    }
    return FederatedJobSpec.model_validate(document)


def site_job(site, attempt=1, answered=None, state="Pending", reason="", message=""):
    return HubSiteJobView(
        namespace=f"fedward-site-{site}",
        name="glioma-2795c132",
        uid=f"uid of {site}'s",
        site=site,
        job=KEY,
        owner=UID,
        attempt=attempt,
        suspend=False,
        address="hub.example:443",
        deleting=False,
        answered=attempt if answered is None else answered,
        state=state,
        reason=reason,
        message=message,
        admitted=state not in ("Pending", "Refused") and reason != "ApprovalPending",
    )


def site_jobs(*others, attempt=1, state="Training"):
    found = {site: site_job(site, attempt, state=state) for site in SITES}
    return found | {each.site: each for each in others}


def aggregator(attempt=1, complete=False, failed=None):
    return JobView(
        namespace="research",
        name=f"glioma-aggregator-{attempt}",
        uid=f"uid of attempt {attempt}",
        owner=UID,
        job=KEY,
        attempt=attempt,
        complete=complete,
        failed=failed,
        deleting=False,
        basis="",
    )


def pod(phase="Running", attempt=1, **status):
    labels = {"fedward.io/job-uid": UID, "fedward.io/attempt": str(attempt)}
    metadata = {"name": f"glioma-aggregator-{attempt}-x7k2p", "uid": "p", "labels": labels}
    return view_pod({"metadata": metadata, "status": {"phase": phase, **status}})


def progress(state="Training", round_=2, attempt=1, *, failure=None, metrics=None, ended_early="", **states):
    means = {name: pb.MeanMetric(sum=70 * mean, count=70) for name, mean in (metrics or {}).items()}
    found = pb.JobStatus(state=state, round=round_, attempt=attempt, metrics=metrics, ended_early=ended_early)
    for name in SITES:
        state = states.get(name, "Training")
        reason = "SiteRevoked" if state == "Failed" else ""
        found.sites.add(name=name, state=state, round=round_, reason=reason, training_cases=70, metrics=means)
    if failure:
        found.failure.CopyFrom(pb.Refusal(reason=failure[0], message=failure[1]))
    return found


def connected(*without):
    return {site: site not in without for site in SITES}


def observed(status=None, now=NOON, **more):
    facts = {
        "spec": spec(),
        "generation": 1,
        "status": status or {},
        "sites": SITES,
        "connected": connected(),
        "now": now,
        "site_jobs": {},
        **more,
    }
    return Observed(**facts)


def condition_of(status, kind):
    """Return status and reason of a condition."""
    condition = next(each for each in status["conditions"] if each["type"] == kind)
    return condition["status"], condition["reason"]


def states(status):
    return {site["name"]: site["state"] for site in status["sites"]}


class SimulatedJob:
    """A job that is reconciled repeatedly, each time with its previous status."""

    def __init__(self):
        self.now, self.status, self.events = NOON, {}, []

    def after(self, seconds=0, **facts):
        """Reconcile some time later."""
        self.now += timedelta(seconds=seconds)
        self.seen = observed(self.status, self.now, **facts)
        self.decision = decide(self.seen)
        digest = None if self.seen.sites is None else DIGEST
        status = build_status(self.seen, self.decision, digest)
        before = self.status.get("conditions", ())
        changed = (each for each in status["conditions"] if needs_event(find(before, each["type"]), each))
        self.events += [(each["type"], each["reason"]) for each in changed]
        self.status = status
        return self

    def started(self):
        """Advance to the second round."""
        self.after(sites=None, unplanned=None)
        self.after(aggregator=aggregator(), site_jobs=site_jobs())
        return self.after(60, aggregator=aggregator(), pods=[pod()], site_jobs=site_jobs(), progress=progress())

    def condition(self, kind):
        return condition_of(self.status, kind)


RUNNING = {"aggregator": aggregator(), "pods": [pod()], "site_jobs": site_jobs(), "progress": progress()}
REFUSED = site_job("east", state="Refused", reason="DatasetUnknown", message="no brats here")
