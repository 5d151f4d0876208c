"""Which sites are members of the federation, and since when. Nothing here reads or writes anything.

A membership is the site's ServiceAccount: it is created when the site joins, and deleted when the site is revoked.
Tokens end with it, and aggregators refuse certificates that are older. So no list of revocations has to survive the
deletion of a site or the restore of a hub.
"""

from __future__ import annotations

from collections.abc import Iterable

from fedward_operator import naming
from fedward_operator.hub.cache import AccountView, HubCaches


def account_of(caches: HubCaches, site: str) -> AccountView | None:
    """Return the ServiceAccount of a site that has joined."""
    account = caches.accounts.get((naming.site_namespace(site), naming.MEMBER))
    return None if account is None or account.is_of_a_chart else account


def members_of(caches: HubCaches, sites: Iterable[str]) -> dict[str, int]:
    """Return those of the sites that are members, and when they joined, in Unix seconds."""
    since = {}
    for name in sites:
        site, account = caches.sites.get(("", name)), account_of(caches, name)
        if site is not None and not site.revoked and account is not None and account.may_belong_to(site):
            since[name] = account.joined
    return since


def revoked_of(caches: HubCaches, sites: Iterable[str], *, is_being_restored: bool) -> frozenset[str]:
    """Return those of a job's sites that were revoked or deleted."""

    def is_revoked(name: str) -> bool:
        if (site := caches.sites.get(("", name))) is not None:
            return site.revoked
        # A job may be restored before its sites. A heartbeat shows that the site has been in this cluster.
        heartbeat = caches.heartbeats.get((naming.site_namespace(name), naming.HEARTBEAT))
        return not is_being_restored or heartbeat is not None

    return frozenset(filter(is_revoked, sites))
