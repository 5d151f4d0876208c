"""The priority that the hub gives a job in a site's queue, called its turn, as an annotation of the SiteJob.

It also carries the job's progress and end. It is not in the spec, which a hospital approves.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum

from pydantic import ConfigDict, Field, ValidationError

from fedward_operator.api.common import Resource, Timestamp

ANNOTATION = "fedward.io/turn"


class Demand(StrEnum):
    """How urgently a job needs its trainer to run at a site. The site's queue orders jobs by this."""

    NONE = "none"
    """Too few sites have admitted the job, so no trainer may run."""
    STANDBY = "standby"
    """The job cannot advance with this trainer, so it runs only while the site has room that no other job needs."""
    NEEDED = "needed"
    FINISHING = "finishing"
    """The final evaluation is open. It ends at a deadline and cannot be repeated, so it comes first."""


class JobProgress(Resource):
    """How far a job is, for the hospital's staff. No decision depends on it."""

    model_config = ConfigDict(extra="ignore")  # the hub may have a newer version

    round: int = Field(ge=0, le=10**9, description="The open round, or 0 before the first")
    rounds: int = Field(ge=0, le=10**9, description="Total rounds")
    time: Timestamp = Field(description="When the hub wrote this")
    expected_end: Timestamp | None = Field(None, description="When the job will probably end")
    waits_for_gpu: bool = Field(False, description="Other programs hold the memory of this site's GPU")


class Turn(Resource):
    """The priority that the hub requests for a job in a site's queue. The hospital's policy takes precedence."""

    model_config = ConfigDict(extra="ignore")  # the hub may have a newer version

    demand: Demand = Field(Demand.NONE, description="How much the job needs the site's trainer")
    order: str = Field("", max_length=64, description="When the hub released the job; the same at all sites")
    disconnected: bool = Field(False, description="The trainer on an unreachable node has no session at the aggregator")
    progress: JobProgress | None = Field(None, description="Sent to the sites that have admitted the job")
    ended: bool = Field(False, description="The job has completed or failed, so the site has nothing left to do")

    @property
    def annotations(self) -> dict[str, str]:
        return {ANNOTATION: self.model_dump_json(by_alias=True, exclude_defaults=True)}


def read_turn(annotations: Mapping[str, str]) -> Turn | None:
    """Return the hub's queue priority from a SiteJob's annotations; None if it is missing or cannot be read."""
    try:
        return Turn.model_validate_json(annotations.get(ANNOTATION, ""))
    except ValidationError:
        return None
