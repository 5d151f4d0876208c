"""Helpers for all calls of the service: identify the caller, and refuse a call."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import grpc

from fedward_protocol.pki import Identity
from fedward_protocol.reasons import RefusedError
from fedward_protocol.rpc import abort, peer_identity
from fedward_server.job import Job

Context = grpc.aio.ServicerContext[Any, Any]

log = logging.getLogger(__name__)


@asynccontextmanager
async def refusing(job: Job, call: str, site: str, context: Context) -> AsyncIterator[None]:
    """End the call with the status of a RefusedError that the block raises."""
    try:
        yield
    except RefusedError as error:
        count_refusal(job, error, site, call)
        await abort(context, error)


def count_refusal(job: Job, error: RefusedError, site: str, call: str) -> None:
    """Log that the aggregator has refused a site's gRPC call, and count it for the metrics."""
    job.metrics.refused(site, error.reason)
    if site in job.plan.sites:
        job.connections.of(site).refusals += 1
    fields = {"call": call, "site": site[:63], "round": job.state.round}
    log.warning("refused", extra={**fields, "reason": error.reason.value, "detail": error.detail})


def hub_identity(job: Job) -> Identity:
    """Return the identity of the hub's operator."""
    return Identity(job.plan.federation, "hub")


def peer_name(context: Context) -> str:
    """Return the name in the caller's certificate, or "" if it has none."""
    try:
        return peer_identity(context).name
    except RefusedError:
        return ""
