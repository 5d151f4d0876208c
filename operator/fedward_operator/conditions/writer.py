"""Write statuses with their Events, as `kubectl describe` shows them."""

from __future__ import annotations

import hashlib
import time
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, TypeVar

from fedward_operator import reasons
from fedward_operator.api.typed_dicts import (
    ConditionDict,
    FederatedJobStatusDict,
    SiteJobStatusDict,
    SitePolicyStatusDict,
)
from fedward_operator.conditions.values import find, show_time
from fedward_operator.kube.kinds import EVENT, SITE_POLICY, Kind

if TYPE_CHECKING:
    from fedward_operator.kube.client import Client
    from fedward_operator.kube.informer import Cache

_Status = TypeVar("_Status", FederatedJobStatusDict, SiteJobStatusDict, SitePolicyStatusDict)

_MAX_MESSAGE = 1024
_SETTLE_S = 0.4
"""How long the write of a status is delayed, to collect further changes."""
_BUSY_S = 15.0
_CHECK_AGAIN_S = 1.0

_REPORTED = ("Admitted", "Running", "Degraded", "Tracked")
_WARNINGS = (reasons.SETTINGS_DOUBTFUL, reasons.WARNINGS_FOUND)
"""The reasons of the warnings about a plan and about data, which are reported once."""
_EXPECTED = (
    reasons.COMPLETED,
    reasons.SUSPENDED,
    reasons.STARTING,
    reasons.WAITING_FOR_SITES,
    reasons.WAITING_FOR_RELEASE,
    reasons.WAITING_FOR_TURN,
    reasons.YIELDED,
    reasons.QUEUED,
)
_IN_A_ROUND = (reasons.TRAINING, reasons.AGGREGATING)
"""The reasons between which a job alternates in every round. Such a change creates no Event."""


def needs_event(before: ConditionDict | None, after: ConditionDict) -> bool:
    """Return whether a change of a condition is shown as an Event."""
    if after["reason"] in _WARNINGS:
        return before is None or before["reason"] != after["reason"]
    if after["type"] not in _REPORTED or after["status"] == "Unknown":
        return False
    if after["type"] == "Degraded":  # its message names the sites
        return after["status"] == "True" and (before is None or after["message"] != before["message"])
    if before is None or after["status"] != before["status"]:
        return True
    return after["reason"] != before["reason"] and not {after["reason"], before["reason"]} <= set(_IN_A_ROUND)


class StatusWriter:
    """Writes the statuses of one kind. It delays writes to merge changes, and while the controller is busy."""

    def __init__(
        self,
        client: Client,
        kind: Kind,
        cache: Cache[Any],
        is_busy: Callable[[], bool],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._client, self._kind, self._cache, self._is_busy, self._clock = client, kind, cache, is_busy, clock
        self._outdated_since: dict[str, float] = {}

    def is_busy(self) -> bool:
        """Return whether the controller has a backlog, so that writes that are not urgent should be delayed."""
        return self._is_busy()

    async def update(
        self, about: Mapping[str, str], before: _Status, after: _Status, *, at_once: bool = False
    ) -> float | None:
        """Write a changed status and its Events, or return the seconds for which the write is delayed.

        `about` has namespace, name and uid of the object. With `at_once` it does not wait for more changes.
        """
        if after != before:
            now = self._clock()
            since = self._outdated_since.setdefault(about["uid"], now)
            if self._is_busy() and now - since < _BUSY_S:
                return _CHECK_AGAIN_S
            if now - since < _SETTLE_S and not at_once:
                return since + _SETTLE_S - now
            await self.write(about, before, after)
        self._outdated_since.pop(about["uid"], None)
        return None

    async def write(self, about: Mapping[str, str], before: _Status, after: _Status) -> None:
        """Write a status and its Events now."""
        shown = set()
        for condition in after["conditions"]:
            if self._kind == SITE_POLICY and condition["reason"] in _WARNINGS:
                continue  # more people can read Events than a hospital's own counts of faulty cases
            old = find(before.get("conditions") or (), condition["type"])
            # A problem of the aggregator is the reason of both Running and Degraded.
            is_repeated = condition["type"] == "Degraded" and condition["reason"] in shown
            if needs_event(old, condition) and not is_repeated:
                shown.add(condition["reason"])
                await self._create_event(about, old, condition)
        if (written := await self._client.apply_status(self._kind, about, after)) is not None:
            self._cache.put(written)

    async def _create_event(self, about: Mapping[str, str], before: ConditionDict | None, after: ConditionDict) -> None:
        reason, message = after["reason"], after["message"] or after["reason"]
        is_normal = reason in _EXPECTED or (after["type"] != "Degraded" and after["status"] == "True")
        # After a crash between an Event and its status, the same name prevents a second Event.
        since = (before["lastTransitionTime"], before["reason"]) if before else ()
        digest = hashlib.sha256("\n".join((about["uid"], reason, message, *since)).encode()).hexdigest()[:16]
        time = show_time(datetime.now(UTC))
        manifest = EVENT.manifest(
            {"namespace": about["namespace"], "name": f"{about['name']}.{digest}"},
            involvedObject={"apiVersion": self._kind.api_version, "kind": self._kind.name, **about},
            type="Normal" if is_normal and reason not in _WARNINGS else "Warning",
            reason=reason,
            message=message[:_MAX_MESSAGE],
            source={"component": self._client.manager},
            reportingComponent=self._client.manager,
            reportingInstance=self._client.manager,
            firstTimestamp=time,
            lastTimestamp=time,
            count=1,
        )
        await self._client.create_if_missing(EVENT, manifest)
