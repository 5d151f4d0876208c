"""Options of the hub role."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any


@dataclass(frozen=True, slots=True)
class HubSettings:
    """Options of the hub role, named and described as on the command line."""

    federation: str
    address: str
    aggregator_image: str
    trainer_image: str
    storage_class: str | None = None
    storage: str = "20Gi"
    site_certificate_life: timedelta = timedelta(days=30)
    namespace: str = "fedward"
    scrapers: Sequence[Mapping[str, Any]] = ()
    tracker_image: str = ""
    tracking_egress: Sequence[Mapping[str, Any]] = ()
    pod_template: Mapping[str, Any] = field(default_factory=dict)
    fit_storage: bool = False
    verify_isolation: bool = False
