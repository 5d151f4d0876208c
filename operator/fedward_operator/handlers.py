"""The Kopf operator: it starts the controllers, and passes them the events of Fedward's own kinds.

Controllers instead of Kopf's change handlers, because a job also depends on pods, site heartbeats and its aggregator.
"""

from __future__ import annotations

import itertools
from typing import Any

import aiohttp
import kopf

from fedward_operator.kube.controller import Manager

GROUP, VERSION = "fedward.io", "v1alpha1"

hub, site = kopf.OperatorRegistry(), kopf.OperatorRegistry()


@kopf.on.startup(registry=hub)
@kopf.on.startup(registry=site)
async def start(settings: kopf.OperatorSettings, memo: kopf.Memo, **_: Any) -> None:
    """Configure Kopf, wait until this replica holds the leader-election Lease, and start informers and controllers."""
    settings.posting.enabled = False
    settings.scanning.disabled = True
    settings.networking.error_backoffs = itertools.repeat(2.0)  # for ever
    settings.watching.server_timeout = 290
    settings.watching.inactivity_timeout = 90
    settings.queueing.idle_timeout = 0.1
    await memo.manager.start()


@kopf.on.login(registry=hub)
@kopf.on.login(registry=site)
async def login(memo: kopf.Memo, **_: Any) -> kopf.AiohttpSession:
    """Give Kopf a session with the operator's credentials; Kopf calls this again when a token has expired."""
    client = memo.manager.client
    session = aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(ssl=client.ssl_context), headers=await client.authorization(), trust_env=True
    )
    return kopf.AiohttpSession(server=client.configuration.host, aiohttp_session=session)


@kopf.on.event(GROUP, VERSION, "federatedjobs", registry=hub)
@kopf.on.event(GROUP, VERSION, "federatedsites", registry=hub)
@kopf.on.event(GROUP, VERSION, "sitejobs", registry=site)
@kopf.on.event(GROUP, VERSION, "sitepolicies", registry=site)
async def update_cache(event: kopf.RawEvent, resource: kopf.Resource, memo: kopf.Memo, **_: Any) -> None:
    """Apply a watch event to the cache, which queues the object for its controller."""
    memo.manager.own_informers[resource.plural].update(event["type"], dict(event["object"]))


@kopf.on.cleanup(registry=hub)
@kopf.on.cleanup(registry=site)
async def stop(memo: kopf.Memo, **_: Any) -> None:
    await memo.manager.stop()


async def run(registry: kopf.OperatorRegistry, manager: Manager, namespace: str | None = None) -> None:
    """Run the operator until SIGTERM, in one namespace or in all.

    Raises:
        LeadershipLostError: another replica leads, or may by now.
    """
    await kopf.operator(
        registry=registry,
        memo=kopf.Memo(manager=manager),
        standalone=True,
        clusterwide=namespace is None,
        namespaces=[namespace] if namespace else [],
        stop_flag=manager.stopped,
    )
    if manager.failure is not None:
        raise manager.failure
