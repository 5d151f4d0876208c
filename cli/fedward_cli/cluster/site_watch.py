"""Follow a job at a hospital, whose cluster has only the job's SiteJob."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from typing import Literal

from fedward_cli.cluster.approvals import SITE_JOBS, find_site_job, is_kept_study
from fedward_cli.cluster.kubectl import ClusterError, KindUnknownError, Kubectl, kubectl
from fedward_cli.cluster.watch import follow_job, poll
from fedward_cli.observation.progress import Progress
from fedward_operator import conditions, reasons
from fedward_operator.api.statuses import conditions_of, status_of_site_job
from fedward_operator.diagnosis import has_ended_at_hub, retry_command
from fedward_operator.manifests import Manifest
from fedward_protocol.findings import Finding
from fedward_protocol.reasons import Reason


def follow_at_hub_or_site(
    name: str,
    namespace: str | None,
    say: Callable[[str], None],
    run: Kubectl = kubectl,
    sleep: Callable[[float], None] = time.sleep,
) -> Iterator[Progress]:
    """Yield the progress of a FederatedJob or, if the namespace has none of this name, of the job's SiteJob.

    Raises:
        ClusterError: There is neither, a permission is missing, or the first request fails.
    """
    following = follow_job(name, namespace, say, run, sleep)
    try:
        first = next(following)
    except ClusterError as error:
        site_job = _find_instead(name, namespace, run, error)
        first = of_site_job(site_job)
        following = map(of_site_job, poll(SITE_JOBS, site_job["metadata"]["name"], namespace, say, run, sleep))
    yield first
    yield from following


def _find_instead(name: str, namespace: str | None, run: Kubectl, at_hub: ClusterError) -> Manifest:
    """Read a job's SiteJob, or raise the error that suits the kind of cluster."""
    try:
        found = find_site_job(name, namespace, run)
    except ClusterError as at_site:
        is_hospital = isinstance(at_hub.__cause__, KindUnknownError) and not isinstance(at_site, KindUnknownError)
        if is_hospital:
            raise
        raise at_hub from None
    if is_kept_study(found):
        raise ClusterError(f"the job {name} was deleted; fedward approve lists the approval of its study")
    return found


def of_site_job(site_job: Manifest) -> Progress:
    """Read the progress from a SiteJob's status."""
    status = status_of_site_job(site_job)
    current, _, rounds = status.get("progress", "0/0").partition("/")
    running = conditions.find(conditions_of(site_job), "Running") or {}
    is_busy = running.get("reason") == Reason.GPU_BUSY
    return Progress(
        name=site_job["spec"]["job"]["name"],
        namespace=site_job["metadata"]["namespace"],
        state=Reason.GPU_BUSY.value if is_busy else status.get("state", reasons.PENDING),
        message=status.get("message", ""),
        round=int(current),
        rounds=int(rounds),
        metric="",
        value=None,
        sites=(),
        outcome=_outcome(site_job),
        announcements=tuple(_announcements(site_job)),
        expected_end=conditions.read_time(status.get("expectedEnd")),
        is_at_site=True,
    )


def _outcome(site_job: Manifest) -> Literal["Completed", "Failed", "Stopped"] | None:
    if conditions.holds(conditions_of(site_job), "Completed"):
        return "Completed"
    if conditions.holds(conditions_of(site_job), "Failed"):
        return "Failed"
    is_suspended = status_of_site_job(site_job).get("state") == reasons.SUSPENDED
    return "Stopped" if is_suspended and has_ended_at_hub(site_job) else None


def _announcements(site_job: Manifest) -> Iterator[tuple[str, str]]:
    metadata = site_job["metadata"]
    running = conditions.find(conditions_of(site_job), "Running") or {}
    if running.get("reason") == reasons.APPROVAL_PENDING:
        yield reasons.APPROVAL_PENDING, f"to decide, run: fedward review {metadata['name']} -n {metadata['namespace']}"
    if shortage := status_of_site_job(site_job).get("disk", {}).get("shortage"):
        yield Reason.CACHE_TOO_SMALL.value, Finding(code=Reason.CACHE_TOO_SMALL, message=shortage).line()
    if command := retry_command(site_job):
        yield reasons.FAILED, f"once the cause is fixed, run: {command}"
