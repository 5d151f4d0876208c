"""Reconcile FederatedSites: show whether a site is connected and what it offers, and end a removed site's access."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime
from typing import cast

from fedward_operator import conditions, naming, reasons
from fedward_operator.api.site import FederatedSiteStatus
from fedward_operator.api.typed_dicts import FederatedSiteDict, FederatedSiteStatusDict
from fedward_operator.conditions import ConditionState
from fedward_operator.hub.cache import HEARTBEAT_TIMEOUT, Heartbeat, HubCaches, SiteView, view_site
from fedward_operator.hub.certificates import HubAuthority
from fedward_operator.hub.members import account_of
from fedward_operator.hub.settings import HubSettings
from fedward_operator.hub.version_skew import skew_of, update_notice
from fedward_operator.kube import kinds
from fedward_operator.kube.client import Client


def site_status(site: SiteView, heartbeat: Heartbeat | None, now: datetime) -> FederatedSiteStatusDict:
    if site.revoked:
        finding = ConditionState("Connected", False, reasons.REVOKED, "the site was removed from the federation")
    elif heartbeat is None:
        finding = ConditionState("Connected", False, reasons.NEVER_CONNECTED, "no heartbeat has been received yet")
    elif now - heartbeat.renewed_at > HEARTBEAT_TIMEOUT:
        finding = ConditionState("Connected", False, reasons.HEARTBEAT_MISSED, "heartbeats have stopped")
    else:
        finding = ConditionState("Connected", True, reasons.CONNECTED)
    findings = [finding]
    if skew := skew_of(site.name, heartbeat):
        findings.append(ConditionState("Compatible", False, reasons.VERSION_SKEW, skew.message))
    elif heartbeat is not None and heartbeat.offer.version:
        findings.append(ConditionState("Compatible", True, reasons.AS_EXPECTED))
    offer = heartbeat.offer.model_dump(by_alias=True) if heartbeat else {}
    document = offer | {
        "cases": offer.get("cases") or None,  # the API server may drop an empty map
        "lastSeen": conditions.show_time(heartbeat.renewed_at) if heartbeat and not finding.holds else None,
        "observedGeneration": site.generation,
        "conditions": conditions.join(site.status.get("conditions") or (), findings, site.generation, now),
    }
    return cast(FederatedSiteStatusDict, FederatedSiteStatus.model_validate(document).as_stored())


class FederatedSiteReconciler:
    """Reconciles FederatedSites."""

    def __init__(
        self,
        client: Client,
        caches: HubCaches,
        authority: HubAuthority,
        settings: HubSettings,
        availability_changed: Callable[[], None],
        now: Callable[[], datetime],
    ) -> None:
        """`availability_changed` is called when a site's connection, membership, version, data or devices change."""
        self._client, self._caches, self._authority, self._now = client, caches, authority, now
        self._settings = settings
        self._availability_changed = availability_changed
        self._available: dict[str, tuple[object, ...]] = {}

    async def reconcile(self, name: str) -> float | None:
        site, now = self._caches.sites.get(("", name)), self._now()
        account = account_of(self._caches, name)
        if site is None:
            is_deleted = self._available.pop(name, None) is not None
            if is_deleted:
                self._availability_changed()
            if is_deleted or account is not None:
                await self._end_access(name)
            return None
        heartbeat = self._caches.heartbeats.get((naming.site_namespace(name), naming.HEARTBEAT))
        is_connected = site.is_connected(heartbeat, now)
        skew = skew_of(name, heartbeat)
        offer = heartbeat.offer if heartbeat else FederatedSiteStatus()
        shared = (offer.version, offer.datasets, offer.devices, heartbeat.statistics) if heartbeat else None
        available = is_connected, site.revoked, account, shared
        if self._available.get(name) != available:
            self._available[name] = available
            self._availability_changed()
        if site.revoked:
            await self._end_access(name)
        elif account is not None and not account.owner:
            # Kubernetes then deletes the account with its site, even while this operator is down.
            owners = [kinds.FEDERATED_SITE.owner_reference(name, site.uid)]
            changes = {"metadata": {"uid": account.uid, "ownerReferences": owners}}
            await self._client.patch(kinds.SERVICE_ACCOUNT, naming.site_namespace(name), naming.MEMBER, changes)
        status = site_status(site, heartbeat, now)
        if status != site.status:
            await self._client.apply_status(kinds.FEDERATED_SITE, {"name": site.name, "uid": site.uid}, status)
        if heartbeat is None or not is_connected:
            return None
        await update_notice(self._client, self._caches, self._settings, name, skew)
        if self._authority.fingerprint not in ("", heartbeat.announced_ca):
            # The site then renews its certificate at once.
            annotations = {naming.AUTHORITY: self._authority.fingerprint}
            metadata = {"namespace": naming.site_namespace(name), "name": naming.HEARTBEAT, "annotations": annotations}
            await self._client.apply(kinds.LEASE, kinds.LEASE.manifest(metadata))
        return (heartbeat.renewed_at + HEARTBEAT_TIMEOUT - now).total_seconds() + 0.1

    async def _end_access(self, name: str) -> None:
        """Delete the ServiceAccounts of a revoked or deleted site, which makes their tokens invalid."""
        # Not from the cache, because the site may just have been invited again.
        found = await self._client.find(kinds.FEDERATED_SITE, None, name)
        if found is None or view_site(cast(FederatedSiteDict, found)).revoked:
            for account in naming.ACCOUNTS:
                await self._client.delete(kinds.SERVICE_ACCOUNT, naming.site_namespace(name), account)
