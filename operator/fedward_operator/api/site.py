"""FederatedSite: a hospital that the hub's administrator invited."""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import ConfigDict, Field

from fedward_operator.api.common import ApiVersion, CamelCase, Conditions, Metadata, Resource, Timestamp
from fedward_protocol.datasets.inspection import LONGEST_REPORT, REPORT_PARTS, Count
from fedward_protocol.plan import Name

Warnings = Annotated[dict[CamelCase, Count], Field(max_length=64)]
FEWEST_CORES = 0.001
MOST_CORES = 4096


class PublishedDataset(Resource):
    """A dataset with `share: statistics`, as the site's heartbeat carries it."""

    model_config = ConfigDict(extra="ignore")  # the site may have a newer version

    statistics: str = Field(
        "", max_length=REPORT_PARTS * LONGEST_REPORT, description="Packed; empty while there are none"
    )
    warnings: Warnings = Field({}, description="Counts by code")
    min_cases: int = Field(0, ge=0, description="The policy's minCases for it")


class MeasuredCpu(Resource):
    """The CPU of a trainer."""

    cores: float = Field(
        ge=FEWEST_CORES, le=MOST_CORES, description="The node's cores; at the hub, the policy's limit if any"
    )
    step_seconds: float = Field(ge=1e-3, le=1e6, description="A step of the default plan on one core, as a class")
    mobile_net_seconds: float | None = Field(
        None, ge=1e-3, le=1e6, description="As much arithmetic in a MobileNet, as a class"
    )


class MeasuredGpu(Resource):
    """One GPU of a trainer."""

    memory_gibibytes: int = Field(ge=0, le=4096, description="Its memory, rounded")
    step_seconds: float | None = Field(None, ge=1e-3, le=1e6, description="A step of the default plan, as a class")


class Devices(Resource):
    """What a hospital has measured of its trainers' hardware, without any patient's data."""

    cpu: MeasuredCpu | None = Field(None, description="The CPU")
    gpu: MeasuredGpu | None = Field(None, description="The GPU")


class FederatedSiteSpec(Resource):
    """Specification of a FederatedSite."""

    display_name: str = Field("", max_length=128, description="Name of the hospital")
    approval: Literal["automatic", "manual"] = Field(
        "automatic", description="Whether the hub signs an invited site's certificate itself or waits for approval"
    )
    revoked: bool = Field(
        False, description="Remove the site from the federation: it loses access and gets no certificate"
    )


class FederatedSiteStatus(Resource):
    """Status of a FederatedSite."""

    observed_generation: int = Field(0, ge=0, description="Generation that this status describes")
    last_seen: Timestamp | None = Field(None, description="Last heartbeat of a site that is not connected")
    version: str = Field("", max_length=64, pattern="^[ -~]*$", description="Version of the site's operator")
    gpus: int = Field(0, ge=0, le=1024, description="GPUs that the site allocates to one trainer")
    devices: Devices | None = Field(None, description="Measured speed and memory; jobs assume them if left out")
    datasets: tuple[Name, ...] = Field((), max_length=64, description="Datasets that jobs can use")
    cases: dict[Annotated[str, Field(max_length=63)], Count] | None = Field(
        None, max_length=64, description="Cases per dataset, if the hospital publishes them"
    )
    certificate_expires: Timestamp | None = Field(
        None, description="Expiry of the site's certificate, which is renewed before"
    )
    conditions: Conditions = ()


class FederatedSite(Resource):
    """A hospital in the federation; jobs select sites by their labels."""

    api_version: ApiVersion
    kind: Literal["FederatedSite"] = Field(description="FederatedSite")
    metadata: Metadata = Field(description="Name and labels")
    spec: FederatedSiteSpec = Field(FederatedSiteSpec(), description="Specification")
