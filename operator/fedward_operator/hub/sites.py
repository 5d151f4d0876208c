"""Reconcile FederatedSites: their status shows whether a site is connected and what it offers."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime
from importlib.metadata import version
from typing import Any

from fedward_operator import conditions, naming, reasons
from fedward_operator.api.site import FederatedSiteStatus
from fedward_operator.conditions import Finding
from fedward_operator.hub.cache import HEARTBEAT_TIMEOUT, Heartbeat, HubCaches, SiteView
from fedward_operator.hub.certificates import HubAuthority
from fedward_operator.kube import kinds
from fedward_operator.kube.client import Client

_VERSION = version("fedward")


def site_status(site: SiteView, heartbeat: Heartbeat | None, now: datetime) -> dict[str, Any]:
    if site.revoked:
        finding = Finding("Connected", False, reasons.REVOKED, "the site was removed from the federation")
    elif heartbeat is None:
        finding = Finding("Connected", False, reasons.NEVER_CONNECTED, "no heartbeat has been received yet")
    elif now - heartbeat.renewed_at > HEARTBEAT_TIMEOUT:
        finding = Finding("Connected", False, reasons.HEARTBEAT_MISSED, "heartbeats have stopped")
    else:
        finding = Finding("Connected", True, reasons.CONNECTED)
    offer = heartbeat.offer.model_dump(by_alias=True) if heartbeat else {}
    document = offer | {
        "cases": offer.get("cases") or None,  # the API server may drop an empty map
        "lastSeen": conditions.show_time(heartbeat.renewed_at) if heartbeat and not finding.holds else None,
        "hubVersion": _VERSION,
        "observedGeneration": site.generation,
        "conditions": conditions.join(site.status.get("conditions") or (), [finding], site.generation, now),
    }
    return FederatedSiteStatus.model_validate(document).model_dump(mode="json", by_alias=True, exclude_none=True)


class FederatedSiteReconciler:
    """Reconciles FederatedSites."""

    def __init__(
        self,
        client: Client,
        caches: HubCaches,
        authority: HubAuthority,
        availability_changed: Callable[[], None],
        now: Callable[[], datetime],
    ) -> None:
        """`availability_changed` is called when a site's connection, revocation or statistics change."""
        self._client, self._caches, self._authority, self._now = client, caches, authority, now
        self._availability_changed = availability_changed
        self._available: dict[str, tuple[bool, bool, str]] = {}

    async def reconcile(self, name: str) -> float | None:
        site, now = self._caches.sites.get(("", name)), self._now()
        if site is None:
            if self._available.pop(name, None) is not None:
                self._availability_changed()
            return None
        heartbeat = self._caches.heartbeats.get((naming.site_namespace(name), naming.HEARTBEAT))
        is_connected = site.is_connected(heartbeat, now)
        available = is_connected, site.revoked, heartbeat.statistics if heartbeat else ""
        if self._available.get(name) != available:
            self._available[name] = available
            self._availability_changed()
        if site.revoked:
            # Tokens end with their account, so the site loses access at once.
            for account in (naming.MEMBER, naming.INVITATION):
                await self._client.delete(kinds.SERVICE_ACCOUNT, naming.site_namespace(name), account)
        status = site_status(site, heartbeat, now)
        if status != site.status:
            await self._client.apply_status(kinds.FEDERATED_SITE, {"name": site.name, "uid": site.uid}, status)
        if heartbeat is None or not is_connected:
            return None
        if self._authority.fingerprint not in ("", heartbeat.announced_ca):
            # The site then renews its certificate at once.
            annotations = {naming.AUTHORITY: self._authority.fingerprint}
            metadata = {"namespace": naming.site_namespace(name), "name": naming.HEARTBEAT, "annotations": annotations}
            await self._client.apply(kinds.LEASE, kinds.LEASE.manifest(metadata))
        return (heartbeat.renewed_at + HEARTBEAT_TIMEOUT - now).total_seconds() + 0.1
