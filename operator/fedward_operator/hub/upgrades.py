"""Carry a job with secure aggregation across an upgrade. This module does no I/O.

The aggregator and the gateways of different releases may have no common protocol for a sum. So such a job gets the
hub's aggregator at once, and waits without trainers until its sites have followed. It never sends plain updates.
"""

from __future__ import annotations

from fedward_autoconfig.spec.capabilities import Capabilities, Capability
from fedward_operator import reasons
from fedward_operator.api.job import quorum_of
from fedward_operator.hub.observed import Observed
from fedward_operator.pods import Problem
from fedward_protocol.plan.evaluation import training_sites
from fedward_protocol.reasons import Reason
from fedward_protocol.releases import RELEASE

_WITH_ROUNDS_LEFT = ("Waiting", "Training", "Aggregating")


def has_outdated_aggregator(seen: Observed) -> bool:
    """Return whether a hub of another release has started the aggregator of a job that still has sums to make."""
    if seen.aggregator is None or seen.progress is None or not seen.is_masked:
        return False
    return seen.aggregator.basis != str(RELEASE) and seen.progress.state in _WITH_ROUNDS_LEFT


def find_outdated_sites(seen: Observed) -> Problem | None:
    """Return the problem if the job waits for sites whose heartbeats show a release without the hub's secure sum.

    The aggregator has the same rule, but learns a site's release only from a running trainer.
    """
    if not seen.is_masked or not _has_rounds_left(seen):
        return None
    sites = training_sites(seen.sites or (), seen.spec.evaluation)
    outdated = [site for site in sites if _lacks_secure_sum(seen, site) and _may_train(seen, site)]
    if not outdated:
        return None
    are_offline = not any(seen.connected.get(site) for site in outdated)
    if are_offline and len(sites) - len(outdated) >= quorum_of(seen.spec.rounds, len(sites)):
        return None
    since = Capability.SECURE_SUM.value.since
    message = f"secure aggregation needs version {since} at each site; upgrade {', '.join(outdated)}"
    return Problem(Reason.UPGRADE_NEEDED.value, message[:2048])


def awaits_upgrade(seen: Observed) -> bool:
    """Return whether the job waits for an upgrade, according to the sites' heartbeats or to its aggregator."""
    is_reported = seen.obstacle is not None and seen.obstacle.reason == Reason.UPGRADE_NEEDED
    return is_reported or find_outdated_sites(seen) is not None


def _has_rounds_left(seen: Observed) -> bool:
    if seen.rounds == 0:
        return False
    if seen.progress is not None:
        return seen.progress.state in _WITH_ROUNDS_LEFT
    # A restart of the operator or the aggregator neither ends the wait, nor stops the trainers of a final evaluation.
    return seen.status.get("round", 0) < seen.rounds or seen.status.get("state") == Reason.UPGRADE_NEEDED


def _lacks_secure_sum(seen: Observed, site: str) -> bool:
    return Capabilities.of_sites([seen.versions.get(site, "")]).is_ruled_out(Capability.SECURE_SUM)


def _may_train(seen: Observed, site: str) -> bool:
    if site in seen.revoked or site in seen.skewed:
        return False
    part = seen.site_jobs.get(site)
    return part is None or (part.state not in ("Refused", reasons.FAILED) and part.reason != reasons.DECLINED)
