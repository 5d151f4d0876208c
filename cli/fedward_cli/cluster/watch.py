"""Follow a FederatedJob through kubectl."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator

from fedward_cli.cluster.kubectl import JOBS, ClusterError, ForbiddenError, Kubectl, find, find_job, kubectl
from fedward_cli.observation.progress import Progress, SiteProgress
from fedward_cli.records.metrics import shown_overall
from fedward_operator import conditions
from fedward_operator.api.statuses import status_of_job
from fedward_operator.api.typed_dicts import FederatedJobStatusDict
from fedward_operator.diagnosis import printable
from fedward_operator.manifests import Manifest
from fedward_operator.reasons import GPU_NEEDED, SETTINGS_DOUBTFUL, WARNINGS_FOUND
from fedward_protocol.findings import SENTENCES, Finding
from fedward_protocol.manual import manual_command
from fedward_protocol.scores.presence import may_be_mixed

POLL_S = 2.0


def follow_job(
    name: str,
    namespace: str | None,
    say: Callable[[str], None],
    run: Kubectl = kubectl,
    sleep: Callable[[float], None] = time.sleep,
) -> Iterator[Progress]:
    """Yield the progress of a job in a cluster every two seconds; waits while the API server is unavailable.

    Raises:
        ClusterError: there is no such job, a permission is missing, or the first request fails.
    """
    yield of_job(find_job(name, namespace, run))
    yield from map(of_job, poll(JOBS, name, namespace, say, run, sleep))


def poll(
    kind: str,
    name: str,
    namespace: str | None,
    say: Callable[[str], None],
    run: Kubectl,
    sleep: Callable[[float], None],
) -> Iterator[Manifest]:
    """Read a FederatedJob or a SiteJob every two seconds, and raise a ClusterError once it is deleted or forbidden."""
    is_away = False
    while True:
        sleep(POLL_S)
        try:
            job = find(run, kind, name, namespace)
        except ForbiddenError:
            raise
        except ClusterError as error:
            if not is_away:
                say(f"the cluster is not responding; retrying: {error}")
            is_away = True
            continue
        if job is None:
            raise ClusterError(f"the job {name} was deleted")
        is_away = False
        yield printable(job)


def of_job(job: Manifest) -> Progress:
    """Read the progress from a FederatedJob's status."""
    spec, status = job["spec"], status_of_job(job)
    current = status.get("conditions") or ()
    metric, label = shown_overall((spec.get("evaluation") or {}).get("metric", ""), status.get("metrics") or {})
    model = spec.get("model") or {}
    is_built_in = not (model.get("script") or model.get("bundle"))
    reasons = (("Failed", "True"), ("Admitted", "False"), ("Running", "True"), ("Running", "False"))
    message = next(
        (
            found.get("message", "")
            for kind, value in reasons
            if (found := conditions.find(current, kind) or {}).get("status") == value
        ),
        "",
    )
    return Progress(
        name=job["metadata"]["name"],
        namespace=job["metadata"].get("namespace", ""),
        state=status.get("state", "Pending"),
        message=message,
        round=status.get("round", 0),
        rounds=status.get("rounds") or (spec.get("rounds") or {}).get("count", 0),
        metric=metric,
        label=label,
        is_mixed=is_built_in and may_be_mixed(metric, status.get("metrics") or {}),
        value=(status.get("metrics") or {}).get(metric),
        evaluated_round=status.get("evaluatedRound"),
        trains_alone=bool((spec.get("evaluation") or {}).get("trainAlone")),
        announcements=tuple(_announcements(status)),
        sites=tuple(
            SiteProgress(
                site["name"],
                site["state"],
                site.get("reason", ""),
                site.get("crash") or site.get("message", ""),
                (site.get("metrics") or {}).get(metric),
                round=site.get("round", 0),
                evaluated_round=site.get("evaluatedRound"),
                label_code=site.get("labelCheck", {}).get("reason", ""),
                label_message=site.get("labelCheck", {}).get("message", ""),
            )
            for site in status.get("sites") or ()
        ),
        outcome="Completed"
        if conditions.holds(current, "Completed")
        else "Failed"
        if conditions.holds(current, "Failed")
        else None,
    )


def _announcements(status: FederatedJobStatusDict) -> Iterator[tuple[str, str]]:
    if duration := status.get("duration"):
        yield "Measured" if duration["measured"] else "Estimated", f"expected duration: {duration['message']}"
    yield from hub_warnings(status)


def hub_warnings(status: FederatedJobStatusDict) -> Iterator[tuple[str, str]]:
    """Yield a key and the line of each warning about a job's settings, data, speed or updates."""
    for condition in status.get("conditions") or ():
        reason, message = condition["reason"], condition.get("message", "")
        has_unusual_updates = condition["type"] == "UpdatesDoubtful" and condition["status"] == "True"
        if reason in (SETTINGS_DOUBTFUL, GPU_NEEDED) or has_unusual_updates:
            # Two conditions can have the same reason.
            yield f"{condition['type']} {reason}", Finding(code=reason, message=message).line()
        elif reason == WARNINGS_FOUND:
            codes = [record["code"] for record in status.get("dataWarnings") or ()]
            meanings = [f"{code} means that {SENTENCES[code]}" for code in codes if code in SENTENCES]
            parts = [message, *meanings, f"`{manual_command('docs/reference/troubleshooting.md')}` says what to check"]
            yield reason, Finding(code=reason, message=f"the sites' data: {'; '.join(parts)}").line()
