"""Keep trainers and inspections isolated."""

from __future__ import annotations

import asyncio
import logging

from fedward_operator.kube import kinds
from fedward_operator.kube.client import ApiError, Client, UnavailableError
from fedward_operator.site import resources
from fedward_operator.site.cache import SiteSettings

_log = logging.getLogger(__name__)


async def keep_network_policies(client: Client, settings: SiteSettings) -> None:
    """Restore the network policies of trainers and inspections every minute."""
    while True:
        for policy in (resources.network_policy(settings), resources.inspection_network_policy(settings)):
            try:
                await client.apply(kinds.NETWORK_POLICY, policy)
            except (ApiError, UnavailableError) as error:
                extra = {"name": policy["metadata"]["name"], "error": str(error)}
                _log.warning("cannot apply a network policy", extra=extra)
        await asyncio.sleep(60.0)
