"""Find the sites that are more than one release from the hub, and show that at their hospitals.

Such a site stays a member, but gets no job. Of all that the hub writes, a site of any release shows only SiteJobs. So
the notice is a SiteJob whose name says who has to upgrade, and whose plan is a sentence, which every site refuses.
"""

from __future__ import annotations

import hashlib

from fedward_operator import naming
from fedward_operator.api.typed_dicts import SiteJobSpecDict
from fedward_operator.hub.cache import Heartbeat, HubCaches
from fedward_operator.hub.settings import HubSettings
from fedward_operator.kube import kinds
from fedward_operator.kube.client import Client
from fedward_operator.manifests import Manifest
from fedward_protocol.releases import Skew, find_skew

_NO_JOB = ("", "")
"""The key under which the hub's cache holds the SiteJobs that have no FederatedJob's labels."""


def skew_of(site: str, heartbeat: Heartbeat | None) -> Skew | None:
    """Return why a site's version does not work with the hub's; None if it does, or if the site has reported none."""
    if heartbeat is None or not heartbeat.offer.version:
        return None
    return find_skew(heartbeat.offer.version, site, "the hub")


def skewed_sites(caches: HubCaches) -> dict[str, str]:
    """Return the cause and the remedy for each site that is not revoked, and gets no job because of its version."""
    skewed = {}
    for site in caches.sites.values():
        heartbeat = caches.heartbeats.get((naming.site_namespace(site.name), naming.HEARTBEAT))
        if not site.revoked and (skew := skew_of(site.name, heartbeat)):
            skewed[site.name] = skew.message
    return skewed


async def update_notice(client: Client, caches: HubCaches, settings: HubSettings, site: str, skew: Skew | None) -> None:
    """Create the SiteJob that shows `skew` at a hospital, and delete one that no longer applies."""
    wanted = _notice(site, skew, settings) if skew else None
    namespace = naming.site_namespace(site)
    notices = [
        each
        for each in caches.site_jobs.of(_NO_JOB)
        if each.namespace == namespace and each.owner.startswith(naming.VERSION_NOTICE)
    ]
    for each in notices:
        if wanted is None or each.owner != wanted["spec"]["job"]["uid"]:
            await client.delete(kinds.SITE_JOB, namespace, each.name, each.uid)
    # A spec is immutable, so the successor of a notice waits for the next heartbeat.
    if wanted is not None and not notices:
        await client.create_if_missing(kinds.SITE_JOB, wanted)


def _notice(site: str, skew: Skew, settings: HubSettings) -> Manifest:
    party = "this-site" if skew.is_peer_older else "the-hub"
    name = f"upgrade-{party}-to-{skew.needed.major}-{skew.needed.minor}"
    digest = hashlib.sha256(skew.message.encode()).hexdigest()
    spec: SiteJobSpecDict = {
        "job": {"namespace": settings.namespace, "name": name, "uid": f"{naming.VERSION_NOTICE}{digest[:16]}"},
        "site": site,
        "federation": settings.federation,
        "attempt": 1,
        "aggregator": {"address": settings.address, "serverName": "none"},
        "plan": skew.message,
        "planDigest": digest,
        "dataset": "none",
    }
    metadata = {"namespace": naming.site_namespace(site), "name": name, "labels": {naming.LABEL_SIDE: "hub"}}
    return kinds.SITE_JOB.manifest(metadata, spec=spec)
