"""The status of a SitePolicy: what the inspections have found in its datasets, and what the hub receives of that."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field, StringConstraints

from fedward_operator.api.common import (
    CamelCase,
    Conditions,
    Resource,
    Sentence,
    Timestamp,
    keyed_by,
)
from fedward_operator.api.site import Devices, Warnings
from fedward_protocol.datasets.inspection import Count, OptOutCheck, Problem
from fedward_protocol.datasets.split_sizes import DeclaredSplit
from fedward_protocol.datasets.statistics import DatasetSize, Statistics
from fedward_protocol.plan import Name


class SharedDataset(Resource):
    """Everything that the site's operator sends to the hub about a dataset."""

    name: Name = Field(description="Name of the dataset")
    cases: Count | None = Field(None, description="Number of cases")
    warnings: Warnings | None = Field(None, description="Counts of warnings and problems, if they reach minCases")
    statistics: Statistics | None = Field(None, description="The summary from which model.auto configures jobs")


MOST_EARLIER_STATISTICS = 32


class LastStatistics(Resource):
    """The statistics that were last renewed, and the state of the dataset at that time."""

    basis: str = Field(max_length=32, description="Digest of the volume, format and minCases")
    packed: str = Field(max_length=16_384, description="The statistics, compressed")
    patients: Count = Field(description="Usable patients")
    opted_out: Count = Field(description="Patients whom the opt-outs left out")
    held: bool = Field(description="Whether newer ones stay here, because too few patients have come or left since")
    warnings: Warnings | None = Field(None, description="The counts of warnings that were shared with them")
    min_cases: int | None = Field(None, ge=0, description="The minCases under which they were computed")
    volume: str | None = Field(None, max_length=32, description="Digest of the volume, which outlasts a renaming")
    renew_with: str | None = Field(
        None, max_length=32, description="The value of fedward.io/renew-statistics that sends the newer ones"
    )
    renewed_with: str | None = Field(None, max_length=32, description="The value that has sent these, if any")
    earlier: dict[str, Count] | None = Field(
        None, max_length=MOST_EARLIER_STATISTICS, description="Patients of the statistics before these, by digest"
    )


class DatasetContent(Resource):
    """Shows whether a patient, scan or label has changed since an earlier job."""

    digest: Annotated[
        str, StringConstraints(pattern=r"^[0-9a-f]{64}$"), Field(description="Digest of all cases, scans and labels")
    ]
    since: Timestamp = Field(description="Time of the first inspection that found this content")


class InspectedDataset(Resource):
    """Result of the inspection of a dataset."""

    name: Name = Field(description="Name of the dataset")
    basis: Annotated[
        str,
        StringConstraints(pattern=r"^[0-9a-f]{32}$"),
        Field(description="Digest of what was inspected: volume, format and request"),
    ]
    cases: Count | None = Field(None, description="Number of cases")
    patients: Count | None = Field(None, description="Patients of the usable cases")
    declares_patients: bool | None = Field(
        None, description="False if cases count as patients for lack of a declaration"
    )
    declared_split: DeclaredSplit | None = Field(None, description="Patients by the dataset's own split; never shared")
    labelled: Count | None = Field(None, description="Cases with a readable label map")
    complete: Count | None = Field(None, description="Cases without problems")
    problems: dict[Problem, Count] | None = Field(
        None, max_length=len(Problem), description="Number of cases by problem"
    )
    warnings: Warnings | None = Field(None, description="Counts by warning; fedward data check explains them")
    small_groups: tuple[CamelCase, ...] | None = Field(
        None, max_length=64, description="Warnings and problems that too few patients have or lack to be shared"
    )
    opt_outs: OptOutCheck | None = Field(None, description="How the opt-outs fit the cases; never shared")
    shared: SharedDataset | None = Field(None, description="Exactly what the hub receives; nothing if left out")
    last_statistics: LastStatistics | None = Field(None, description="What decides when statistics are renewed")
    inspected_at: Timestamp | None = Field(None, description="Time of the last inspection")
    reason: CamelCase | None = Field(None, description="Why there is no current result")
    message: Sentence | None = Field(None, description="The reason in a sentence")
    size: DatasetSize | None = Field(None, description="Size of a dataset that shares no statistics; never shared")
    content: DatasetContent | None = Field(None, description="Since when the cases are unchanged; never shared")


class DeviceCheck(Resource):
    """Result of the last measurement of the trainers' CPU and GPU."""

    basis: str = Field(max_length=32, description="Digest of the hardware, the limits and the request")
    hardware: str = Field(max_length=32, description="Digest of the settings that choose nodes and GPUs")
    checked_at: Timestamp = Field(description="Time of the last check")
    measured: Devices | None = Field(None, description="What the hub receives, with limits.cpu as the cores if set")
    was_slower: bool | None = Field(None, description="The last check was slower; the next one decides the classes")
    message: Sentence | None = Field(None, description="Why the last check is incomplete")
    failures: Count | None = Field(None, description="Incomplete checks in a row")


class SitePolicyStatus(Resource):
    """Status of the policy, its datasets and its jobs."""

    observed_generation: int = Field(0, ge=0, description="Generation that this status is about")
    running: int = Field(0, ge=0, description="Running trainers")
    waiting: int = Field(0, ge=0, description="Jobs that wait for a trainer to end, a window or an approval")
    datasets: tuple[InspectedDataset, ...] = Field(
        (),
        max_length=64,
        description="Results of the inspections, which run in pods without network access",
        json_schema_extra=keyed_by("name"),
    )
    devices: DeviceCheck | None = Field(None, description="The measured speed and memory of the trainers' hardware")
    inherits_rules: bool | None = Field(None, description="Always true: datasets inherit single rules")
    conditions: Conditions = ()
