"""The features that this release adds, and that a job therefore lacks while one of its sites runs the last release.

The configuration rules ask for a capability, and never compare versions themselves. A job's own image is taken to be
current.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum, unique
from typing import Any

from fedward_autoconfig.spec.fields import read_field
from fedward_protocol.releases import Release, release_of


@dataclass(frozen=True, slots=True)
class Requirement:
    """What a capability needs, and how a job asks for it.

    Attributes:
        since: The first release that has the capability.
        subject: The capability's name in a message, after "the job has".
        field: The path of the job's setting that needs the capability. The hub refuses it if a site is too old.
        is_used: Returns whether a value of `field`, which is not None, needs the capability.
        is_in_jobs: False if only plans have `field`, so that no user can set it.
    """

    since: Release
    subject: str
    field: str | None = None
    is_used: Callable[[Any], bool] = lambda _: True
    is_in_jobs: bool = True


@unique
class Capability(Enum):
    """The features of the release in development, each with a `Requirement` as its value.

    When plans get a new field, add a member whose `Requirement.field` is the path of that field. Delete all members
    after each release, because the next hub gives no job to a site that lacks them.
    """

    # An older site would empty a program's validation, and find a built-in job outside its approved study.
    FITTED_SPLITS = Requirement(Release(0, 14), "a fitted split without model.auto")
    LABEL_CHECK_OF_SILENT_SITES = Requirement(Release(0, 14), "sites that check its labels", "data.checkLabelsAt")
    NUMBERING_CLASH = Requirement(Release(0, 14), "numbers that clash", "numberingClash", is_in_jobs=False)
    NO_CHANNELS = Requirement(Release(0, 14), "no channels or labels", "lacksChannels", is_in_jobs=False)
    SUMMED_TESTS = Requirement(Release(0, 14), "a sum of the tests", "sumsTests", is_in_jobs=False)
    SMALL_TEST = Requirement(Release(0, 14), "a small test", "data.smallTest", is_used=bool)
    COMPONENT_SHARE = Requirement(Release(0, 14), "a rule for further components", "training.componentShare")
    UPRIGHT_SLICES = Requirement(Release(0, 14), "upright slices", "training.uprightSlices", is_used=bool)
    STEP_SHARES = Requirement(Release(0, 14), "fewer steps at some sites", "training.stepShares", is_used=bool)
    FURTHER_WINDOWS = Requirement(
        Release(0, 14),
        "several windows for a channel",
        "training.normalization",
        lambda channels: any(each.get("furtherWindows") for each in channels),
    )
    # Without a field, because a job waits for this one instead of being refused.
    SECURE_SUM = Requirement(Release(0, 14), "secure aggregation")


@dataclass(frozen=True, slots=True)
class Obstacle:
    """Why a job cannot count on a capability.

    Attributes:
        cause: Why the capability is missing or unknown, as a clause that can follow "because".
        remedy: What the user can do to get the capability.
        is_certain: False if the capability may be there. Rules then do not choose it, but the user may.
    """

    cause: str
    remedy: str
    is_certain: bool = True

    def __str__(self) -> str:
        return f"{self.cause}; {self.remedy}"


@dataclass(frozen=True, slots=True)
class Capabilities:
    """The features that a job can rely on.

    Attributes:
        releases: The releases of the job's sites, with None for a site that has not reported its version.
    """

    releases: frozenset[Release | None] = frozenset()

    @classmethod
    def of_sites(cls, versions: Iterable[str]) -> Capabilities:
        """Return the capabilities of sites with these versions; empty text stands for an unreported version."""
        return cls(frozenset(map(release_of, versions)))

    def __contains__(self, capability: Capability) -> bool:
        return self.obstacle_to(capability) is None

    def is_ruled_out(self, capability: Capability) -> bool:
        """Return whether a site is known to lack a capability. One that has not reported its version is not."""
        obstacle = self.obstacle_to(capability)
        return obstacle is not None and obstacle.is_certain

    def obstacle_to(self, capability: Capability) -> Obstacle | None:
        """Return why a job cannot rely on a capability, or None if it can."""
        needed: Release = capability.value.since
        oldest = min(filter(None, self.releases), default=needed)
        if oldest < needed:
            cause = f"a site has version {oldest}, and {needed} is needed"
            return Obstacle(cause, "upgrade older sites, or leave them out")
        if None in self.releases:
            remedy = "create the job again once all its sites are connected"
            return Obstacle("a site has not reported its version", remedy, is_certain=False)
        return None

    def conflicts(self, spec: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
        """Yield each field of a job that needs a feature which one of its sites is known to lack.

        `spec` is the job's spec as camelCase JSON. Each pair has the field's path, and a text with cause and remedy.
        """
        for capability in Capability:
            row: Requirement = capability.value
            obstacle = self.obstacle_to(capability)
            if row.field is None or not row.is_in_jobs or obstacle is None or not obstacle.is_certain:
                continue
            value = read_field(spec, row.field)
            if value is not None and row.is_used(value):
                yield row.field, f"the job or its initial model has {row.subject}, but {obstacle}"


ALL_CAPABILITIES = Capabilities()
